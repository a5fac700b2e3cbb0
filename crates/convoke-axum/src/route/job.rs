//! The route that serves the state of an enqueued command.

use std::{
    fmt,
    marker::PhantomData,
    sync::{Arc, LazyLock},
    time::UNIX_EPOCH,
};

use axum::{
    extract::{FromRef, FromRequestParts, RawPathParams, Request},
    handler::Handler,
    response::{IntoResponse, Response},
};
use convoke_core::{
    BoxFuture, Command, Mediator,
    backend::transport::{Envelope, LogLimit},
    job::{JobError, JobErrorKind, JobState},
};
use http::{HeaderValue, StatusCode, header::CACHE_CONTROL};
use serde::Serialize;
use tracing::{error, warn};

use super::{
    Caller, ObservedRequest,
    reply::ReplyFormat,
    request::{accepted, is_key_of_a_caller, is_key_of_an_authenticated, key_of},
};
use crate::{ProblemDetails, RequestMediator, redact::redacted};

/// Requests that met an outage.
static UNAVAILABLE: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// An axum handler that serves the state of a job. Create it with [`job`], and pass it to `get(..)`.
pub struct JobRoute<C> {
    caller: Option<Caller>,
    command: PhantomData<fn() -> C>,
}

/// Creates a route that serves the state of an enqueued command. The last parameter of its path is the job's key.
///
/// Point the `Location` of an [`enqueue`](crate::enqueue) route at it with
/// [`job_location`](crate::Route::job_location). The node needs the stores of the service that handles the command.
///
/// The response is an object whose `state` is one of these:
///
/// | `state` | Other members |
/// |---|---|
/// | `running`, `retrying` | |
/// | `waiting` | `events`, `until_unix_ms`, `cancelled` |
/// | `done` | `reply`, or `reply_omitted` if the reply was too large to store |
/// | `failed` | `cancelled`. The job was dead-lettered or rejected. The cause is not disclosed. |
///
/// A job that has not started yet is unknown, so it gets a 404 with `Retry-After`.
///
/// ```
/// # use convoke::{Command, Mediator};
/// # use serde::{Deserialize, Serialize};
/// use axum::{Router, routing::{get, post}};
/// use convoke_axum::{enqueue, job};
///
/// #[derive(Debug, Clone, Serialize, Deserialize, Command)]
/// #[command(name = "exports.run.v1", reply = String, idempotent)]
/// struct Export { month: u8 }
///
/// let router: Router<Mediator> = Router::new()
///     .route("/exports", post(enqueue::<Export>().job_location("/exports")))
///     .route("/exports/{key}", get(job::<Export>()));
/// ```
#[doc(alias = "status", alias = "poll")]
pub fn job<C: Command>() -> JobRoute<C> {
    JobRoute { caller: None, command: PhantomData }
}

#[derive(Serialize)]
#[serde(tag = "state", rename_all = "lowercase")]
enum ServedState<R> {
    Running,
    Retrying,
    Waiting {
        events: Vec<String>,
        until_unix_ms: u64,
        cancelled: bool,
    },
    Done {
        reply: R,
    },
    #[serde(rename = "done")]
    DoneWithoutReply {
        reply_omitted: bool,
    },
    Failed {
        cancelled: bool,
    },
}

impl<C: Command> JobRoute<C> {
    /// Lets each client see only its own jobs. Pass the same function as to the `enqueue` route's
    /// [`caller`](crate::Route::caller).
    ///
    /// Without this, the route serves no job that was enqueued with a `caller`, and every other job to any client that
    /// knows its key.
    #[must_use]
    pub fn caller(mut self, name: impl Fn(&Request) -> String + Send + Sync + 'static) -> Self {
        self.caller = Some(Arc::new(name));
        self
    }

    async fn answer(self, request: Request, mediator: Mediator) -> Result<Response, ProblemDetails> {
        let (caller, codec) = (self.caller.map(|name| name(&request)), accepted(request.headers()));
        let key = path_key::<C>(request).await?;
        let key = match caller {
            Some(caller) => key_of(&caller, &key),
            None if is_key_of_a_caller(&key) => return Err(unknown()),
            None if is_key_of_an_authenticated(&key) && mediator.caller().is_none() => return Err(unknown()),
            None => key,
        };
        let state = match mediator.job::<C>(key).state().await.map_err(|error| problem(C::NAME, &error))? {
            JobState::Unknown => return Err(unknown()),
            JobState::Retrying => ServedState::Retrying,
            JobState::Waiting { waits, until, is_cancelled, .. } => {
                let until = until.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
                let mut events: Vec<_> = waits.into_iter().map(|wait| wait.event).collect();
                events.dedup();
                ServedState::Waiting {
                    events,
                    until_unix_ms: until.try_into().unwrap_or(u64::MAX),
                    cancelled: is_cancelled,
                }
            }
            JobState::GaveUp { is_cancelled, .. } => ServedState::Failed { cancelled: is_cancelled },
            JobState::Done(Ok(reply)) => ServedState::Done { reply },
            JobState::DoneWithoutReply => ServedState::DoneWithoutReply { reply_omitted: true },
            JobState::Done(Err(_)) => ServedState::Failed { cancelled: false },
            _ => ServedState::Running,
        };
        Ok(ReplyFormat::default().answer(&state, C::NAME, codec))
    }
}

/// The last parameter of the path, decoded.
async fn path_key<C: Command>(request: Request) -> Result<String, ProblemDetails> {
    let (mut parts, _) = request.into_parts();
    let parameters = RawPathParams::from_request_parts(&mut parts, &())
        .await
        .map_err(|error| bad_key(&error.body_text()))?;
    let Some((_, key)) = parameters.iter().last() else {
        error!(
            name = C::NAME,
            "a job route has no key; end its path with a parameter, such as `/jobs/{{key}}`"
        );
        return Err(ProblemDetails::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the route has no parameter for the key",
        ));
    };
    Envelope::check_key(key).map_err(bad_key)?;
    Ok(key.to_owned())
}

fn bad_key(cause: &str) -> ProblemDetails {
    ProblemDetails::new(StatusCode::BAD_REQUEST, format!("invalid job key: {cause}")).code("job-key")
}

/// Another caller's job gets the same response as one that does not exist.
fn unknown() -> ProblemDetails {
    let detail =
        "no job with this key is known: it has not started yet, its record has expired, or it never existed";
    ProblemDetails::new(StatusCode::NOT_FOUND, detail).code("unknown-job").retry_after(1)
}

fn problem(name: &str, error: &JobError) -> ProblemDetails {
    let cause = error.to_string();
    match error.kind() {
        JobErrorKind::InvalidKey => bad_key("it is too long"),
        JobErrorKind::InvalidTenant => {
            ProblemDetails::new(StatusCode::BAD_REQUEST, "the tenant is missing or not valid").code("invalid")
        }
        JobErrorKind::Unavailable => {
            if let Some(requests) = UNAVAILABLE.count() {
                warn!(name, cause = %redacted(&cause), requests, "failed to read the state of a job");
            }
            let problem =
                ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, "the job's store is unavailable");
            problem.code("unavailable").retry_after(1)
        }
        _ => {
            error!(name, cause = %redacted(&cause), "failed to read the state of a job");
            ProblemDetails::new(StatusCode::INTERNAL_SERVER_ERROR, "failed to read the state of the job")
                .code("faulted")
        }
    }
}

impl<C, S> Handler<JobRoute<C>, S> for JobRoute<C>
where
    C: Command,
    Mediator: FromRef<S>,
    S: Clone + Send + Sync + 'static,
{
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: S) -> Self::Future {
        let RequestMediator(mediator) = RequestMediator::of(Mediator::from_ref(&state), request.extensions());
        Box::pin(async move {
            let mut observed = ObservedRequest::begin(&request, mediator.node());
            let mut response = self.answer(request, mediator).await.into_response();
            // The same URL means another job for each caller, and the state changes.
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            observed.answered(response.status());
            response
        })
    }
}

impl<C> Clone for JobRoute<C> {
    fn clone(&self) -> Self {
        Self { caller: self.caller.clone(), command: PhantomData }
    }
}

impl<C: Command> fmt::Debug for JobRoute<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobRoute").field("message", &C::NAME).finish_non_exhaustive()
    }
}
