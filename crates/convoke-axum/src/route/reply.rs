//! Outcomes as responses.

use std::any::TypeId;
use std::fmt::Display;
use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use convoke_core::{
    Executed, Message, Problem, SendError,
    backend::transport::{Envelope, LogLimit},
    codec::Codec,
    request::Replied,
};
use http::header::{CONTENT_TYPE, LOCATION, VARY};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;
use tracing::{debug, error, warn};

use crate::ProblemDetails;
use crate::redact::redacted;

const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// A function that gives the address of the resource that a reply is about.
type Locate<T> = dyn Fn(&T) -> String + Send + Sync;

/// The form in which a route answers replies.
pub(super) struct ReplyFormat<T> {
    pub(super) status: Option<StatusCode>,
    pub(super) location: Option<Arc<Locate<T>>>,
    pub(super) headers: Vec<(HeaderName, HeaderValue)>,
}

impl<T> Default for ReplyFormat<T> {
    fn default() -> Self {
        Self { status: None, location: None, headers: Vec::new() }
    }
}

impl<T> Clone for ReplyFormat<T> {
    fn clone(&self) -> Self {
        let Self { status, location, headers } = self;
        Self { status: *status, location: location.clone(), headers: headers.clone() }
    }
}

/// What became of a request's message.
pub(super) struct RouteOutcome<T> {
    reply: Result<T, ProblemDetails>,
    /// True if an earlier run under the same key made the reply.
    replayed: bool,
}

type Outcome<M> = Result<Replied<<M as Message>::Reply>, Replied<SendError<<M as Message>::Error>>>;

impl<T: Serialize + 'static> RouteOutcome<T> {
    /// The outcome of the call whose message had this ID.
    pub(super) fn of<M>(outcome: Outcome<M>, id: &dyn Display) -> Self
    where
        M: Message<Reply = T>,
        M::Error: Problem,
    {
        let replayed = match &outcome {
            Ok(replied) => replied.replayed,
            Err(failed) => failed.replayed,
        };
        let reply = outcome.map(|replied| replied.value).map_err(|failed| {
            match &failed.value {
                // The node that ran the handler has logged it as an error.
                SendError::Faulted(fault) => {
                    debug!(name = M::NAME, %id, fault = %redacted(fault), "a request failed")
                }
                other => note(M::NAME, id, other),
            }
            ProblemDetails::from(&failed.value).logged_as(id)
        });
        Self { reply, replayed }
    }

    /// An outcome that no earlier run made.
    pub(super) fn not_replayed<E: Problem>(name: &str, outcome: Result<T, SendError<E>>) -> Self {
        let reply = outcome.map_err(|failed| {
            let id = Envelope::default().id();
            note(name, &id, &failed);
            ProblemDetails::from(&failed).logged_as(&id)
        });
        Self { reply, replayed: false }
    }

    pub(super) fn answer(self, replies: &ReplyFormat<T>, name: &str, codec: Codec) -> Response {
        let mut response = match self.reply {
            Ok(reply) => replies.answer(&reply, name, codec),
            Err(problem) => problem.into_response(),
        };
        if self.replayed {
            response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
        }
        response
    }
}

/// Requests that met an outage.
static UNAVAILABLE: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// Logs what the caller is not told.
fn note<E>(name: &str, id: &dyn Display, failed: &SendError<E>) {
    match failed {
        SendError::Faulted(fault) => error!(name, %id, fault = %redacted(fault), "a request failed"),
        SendError::Unavailable(what) => {
            if let Some(requests) = UNAVAILABLE.count() {
                warn!(name, %id, what = %redacted(what), requests, "rejected requests because the service is unavailable");
            }
        }
        _ => {}
    }
}

impl<T: Serialize + 'static> ReplyFormat<T> {
    /// The status of a reply.
    pub(super) fn status(&self) -> StatusCode {
        self.status.unwrap_or(match &self.location {
            Some(_) => StatusCode::CREATED,
            None if is_empty::<T>() => StatusCode::NO_CONTENT,
            None => StatusCode::OK,
        })
    }

    pub(super) fn answer(&self, reply: &T, name: &str, codec: Codec) -> Response {
        let mut response =
            if is_empty::<T>() { Ok(Response::new(Body::empty())) } else { written(reply, codec) }
                .unwrap_or_else(|error| {
                    error!(name, %error, "failed to encode a reply");
                    let problem = "the request was executed, but its reply could not be encoded";
                    let problem = ProblemDetails::new(StatusCode::INTERNAL_SERVER_ERROR, problem);
                    problem.code("faulted").executed(Executed::Yes).into_response()
                });
        if response.status() != StatusCode::OK {
            return response;
        }
        *response.status_mut() = self.status();
        if let Some(location) = &self.location {
            match HeaderValue::try_from(location(reply)) {
                Ok(location) => _ = response.headers_mut().insert(LOCATION, location),
                // The resource is there, so this is no reason to answer that something went wrong.
                Err(error) => error!(name, %error, "the location is not a valid header value"),
            }
        }
        response.headers_mut().extend(self.headers.iter().cloned());
        response
    }
}

/// Returns `true` if a reply of this type says nothing.
fn is_empty<T: 'static>() -> bool {
    TypeId::of::<T>() == TypeId::of::<()>()
}

fn written<T: Serialize>(reply: &T, codec: Codec) -> Result<Response, convoke_core::codec::CodecError> {
    let mut response = Response::new(Body::from(codec.encode(reply)?));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(codec.content_type()));
    headers.insert(VARY, HeaderValue::from_static("accept"));
    Ok(response)
}
