use std::any::TypeId;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRef, Request};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use convoke_core::{
    BoxFuture, Command, Mediator, Message, Never, Problem, Query,
    backend::transport::Envelope,
    codec::FINGERPRINT_HEADER,
    request::{Call, Enqueued},
};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

use crate::RequestMediator;

mod content;
mod field;
mod job;
mod observed;
mod operation;
mod parts;
mod reply;
mod request;
mod source;

pub use content::Content;
pub use job::{JobRoute, job};
pub(crate) use operation::{MessagePlace, RouteOperation};
pub use parts::{Extractors, FromParts, Make};
pub use source::{FromBody, FromQuery, Source};

use observed::ObservedRequest;
use reply::{ReplyFormat, RouteOutcome};
use request::{accepted, bad_key, idempotency_key, is_key_of_an_authenticated, key_of, path_segment};

/// An axum handler that sends a message. Pass it to `post(..)` or `get(..)`.
///
/// The router's state must be the [`Mediator`], or a type that contains it (`Mediator: FromRef<S>`).
///
/// The response has status 200, or 204 if the reply is `()`. Its body is JSON, or MessagePack if the client
/// requests that in `Accept`. Rejections and errors become [`ProblemDetails`](crate::ProblemDetails). A
/// `traceparent` header is propagated. To set other headers on the message, use a
/// [`MessageHeader`](crate::MessageHeader) layer.
///
/// # Idempotency keys
///
/// The `Idempotency-Key` header sets the key of an idempotent command. A stored response has the header
/// `Idempotent-Replayed: true`. On any other command the key is rejected, because it would have no effect.
/// All clients share one key space unless you separate them with [`authenticate`](crate::authenticate()), with
/// [`caller`](Self::caller), or by
/// [tenant](convoke_core::App::tenant).
pub struct Route<M: Message, F, R = <M as Message>::Reply> {
    source: F,
    dispatch: Dispatch<M, R>,
    timeout: Option<Duration>,
    caller: Option<Caller>,
    replies: ReplyFormat<R>,
}

/// Dispatches a message, with the key of the request and the longest time that it may take.
type Dispatch<M, R> =
    for<'a> fn(&'a Mediator, M, Option<RequestKey>, Option<Duration>) -> BoxFuture<'a, RouteOutcome<R>>;

/// The idempotency key of a request.
struct RequestKey {
    /// The key under which the command is claimed, which is specific to the caller if the route has one.
    key: String,
    /// The key as the client knows it.
    given: String,
    /// Identifies the request if its command has a default that differs in a retry, such as the current time.
    fingerprint: Option<u128>,
}

/// The result of enqueueing a command over HTTP.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Accepted<C> {
    /// The stored job, which becomes the response body.
    #[serde(flatten)]
    pub job: Enqueued,
    /// The key that the [`job`] route takes: the `Idempotency-Key`, or else a generated UUID.
    pub key: String,
    /// The command, for building a `Location` header.
    #[serde(skip)]
    pub command: C,
}

/// Tells who sent a request.
type Caller = Arc<dyn Fn(&Request) -> String + Send + Sync>;

/// Creates a route that sends the request body as a command. The body is JSON or MessagePack, depending on
/// its content type.
pub fn command<C>() -> Route<C, FromBody>
where
    C: Command,
    C::Error: Problem,
{
    Route::new(FromBody, |mediator, command, key, timeout| ask(mediator.send(command), key, timeout))
}

/// Creates a route that parses the query string as a query and runs it.
pub fn query<Q>() -> Route<Q, FromQuery>
where
    Q: Query,
    Q::Error: Problem,
{
    Route::new(FromQuery, |mediator, query, key, timeout| ask(mediator.query(query), key, timeout))
}

/// Creates a route that builds a command with a function of up to four axum extractors.
///
/// The last extractor may read the body. Use [`Content`] to read it within the node's limits.
///
/// ```
/// # use convoke::{Command, Mediator};
/// # use serde::{Deserialize, Serialize};
/// use axum::{Router, extract::Path, routing::put};
/// use convoke_axum::{Content, command_with};
///
/// # #[derive(Debug, Clone, Serialize, Deserialize, Command)]
/// # #[command(name = "items.rename.v1")]
/// # struct RenameItem { id: u64, name: String }
/// #[derive(serde::Deserialize)]
/// struct NewName { name: String }
///
/// let router: Router<Mediator> = Router::new().route(
///     "/items/{id}/name",
///     put(command_with(|Path(id): Path<u64>, Content(new): Content<NewName>| RenameItem { id, name: new.name })),
/// );
/// ```
pub fn command_with<F, A>(make: F) -> Route<F::Message, FromParts<F, A>>
where
    F: Make<A>,
    F::Message: Command,
    <F::Message as Message>::Error: Problem,
{
    Route::new(FromParts::new(make), |mediator, command, key, timeout| {
        ask(mediator.send(command), key, timeout)
    })
}

/// Creates a route that builds a query with a function of up to four axum extractors.
pub fn query_with<F, A>(make: F) -> Route<F::Message, FromParts<F, A>>
where
    F: Make<A>,
    F::Message: Query,
    <F::Message as Message>::Error: Problem,
{
    Route::new(FromParts::new(make), |mediator, query, key, timeout| ask(mediator.query(query), key, timeout))
}

/// Creates a route that enqueues the request body as a command and responds with 202. The command runs even
/// if this node dies.
///
/// A command that fails or is rejected is dead-lettered, so an untrusted client could fill the dead-letter
/// store and evict older entries. Protect the route with [`bearer`](crate::bearer) or
/// [`rate_limit`](crate::rate_limit).
///
/// ```
/// # use convoke::{Command, Mediator};
/// # use serde::{Deserialize, Serialize};
/// use axum::{Router, routing::post};
/// use convoke_axum::enqueue;
///
/// #[derive(Debug, Clone, Serialize, Deserialize, Command)]
/// #[command(name = "checkouts.run.v1", idempotent)]
/// struct RunCheckout { cart: String }
///
/// let run = enqueue::<RunCheckout>().location(|accepted| format!("/checkouts/{}", accepted.command.cart));
/// let router: Router<Mediator> = Router::new().route("/checkouts", post(run));
/// ```
pub fn enqueue<C: Command>() -> Route<C, FromBody, Accepted<C>> {
    Route::new(FromBody, store).status(StatusCode::ACCEPTED)
}

/// Like [`enqueue`], but builds the command from extractors, as [`command_with`] does. It responds with 202.
pub fn enqueue_with<F, A>(make: F) -> Route<F::Message, FromParts<F, A>, Accepted<F::Message>>
where
    F: Make<A>,
    F::Message: Command,
{
    Route::new(FromParts::new(make), store).status(StatusCode::ACCEPTED)
}

fn ask<M>(
    mut call: Call<'_, M>,
    key: Option<RequestKey>,
    timeout: Option<Duration>,
) -> BoxFuture<'_, RouteOutcome<M::Reply>>
where
    M: Message,
    M::Error: Problem,
{
    if let Some(timeout) = timeout {
        call = call.timeout(timeout);
    }
    if let Some(RequestKey { key, fingerprint, .. }) = key {
        call = call.idempotency_key(key);
        if let Some(fingerprint) = fingerprint {
            call = call.header(FINGERPRINT_HEADER, format!("{fingerprint:x}"));
        }
    }
    let id = Envelope::default().id();
    Box::pin(async move { RouteOutcome::of::<M>(call.detailed_with_id(Some(id)).await, &id) })
}

fn store<C: Command>(
    mediator: &Mediator,
    command: C,
    key: Option<RequestKey>,
    timeout: Option<Duration>,
) -> BoxFuture<'_, RouteOutcome<Accepted<C>>> {
    let mut storing = mediator.enqueue(command.clone());
    if let Some(timeout) = timeout {
        storing = storing.timeout(timeout);
    }
    let mut known_as = None;
    if let Some(RequestKey { key, given, fingerprint }) = key {
        known_as = Some(given);
        storing = storing.idempotency_key(key);
        if let Some(fingerprint) = fingerprint {
            storing = storing.header(FINGERPRINT_HEADER, format!("{fingerprint:x}"));
        }
    }
    Box::pin(async move {
        let stored = storing.await.map(|job| Accepted {
            job,
            key: known_as.unwrap_or_else(|| job.id.to_string()),
            command,
        });
        RouteOutcome::not_replayed(C::NAME, stored)
    })
}

impl<C: Command, F> Route<C, F, Accepted<C>> {
    /// Adds a `Location` header that points to the job's state: this path, a slash and the percent-encoded key.
    ///
    /// Serve that location with [`job`].
    #[must_use]
    pub fn job_location(self, path: impl Into<String>) -> Self {
        let path = path.into();
        self.location(move |accepted| {
            format!("{}/{}", path.trim_end_matches('/'), path_segment(&accepted.key))
        })
    }
}

impl<M: Message, F, R: Serialize + 'static> Route<M, F, R> {
    fn new(source: F, dispatch: Dispatch<M, R>) -> Self {
        Self { source, dispatch, timeout: None, caller: None, replies: ReplyFormat::default() }
    }

    /// Sets the time to wait for the outcome. Default: the node's `request_timeout`.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Gives each client a separate idempotency key space.
    ///
    /// Without this, a client that sends another client's key receives the other client's response.
    ///
    /// The function returns a name that stays the same when a client retries, such as the user that an
    /// authentication layer stored in the request's extensions. Anonymous requests can share the empty name.
    /// The key is prefixed with a hash of the name, which uses 33 of its 255 characters. An enqueued command without a
    /// key gets a generated one, so that its [`job`] route can tell whose it is.
    ///
    /// ```
    /// # use axum::{Router, extract::Request, routing::post};
    /// # use convoke::{Command, Mediator};
    /// # use convoke_axum::command;
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Debug, Clone, Serialize, Deserialize, Command)]
    /// # #[command(name = "orders.place.v1", idempotent)]
    /// # struct PlaceOrder;
    /// #[derive(Clone)]
    /// struct User(String);
    ///
    /// fn user(request: &Request) -> String {
    ///     request.extensions().get::<User>().map(|user| user.0.clone()).unwrap_or_default()
    /// }
    ///
    /// let router: Router<Mediator> = Router::new().route("/orders", post(command::<PlaceOrder>().caller(user)));
    /// ```
    #[must_use]
    pub fn caller(mut self, name: impl Fn(&Request) -> String + Send + Sync + 'static) -> Self {
        self.caller = Some(Arc::new(name));
        self
    }

    /// Sets the success status. By default it is 202 for an enqueued command, 201 with a
    /// [`location`](Self::location), 204 for `()`, and 200 otherwise.
    #[must_use]
    pub fn status(mut self, status: StatusCode) -> Self {
        self.replies.status = Some(status);
        self
    }

    /// Adds a `Location` header built from the reply, such as `/orders/17`. The status becomes 201, or stays
    /// 202 for an enqueued command.
    #[must_use]
    pub fn location(mut self, location: impl Fn(&R) -> String + Send + Sync + 'static) -> Self {
        self.replies.location = Some(Arc::new(location));
        self
    }

    /// Adds a header to every reply.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.replies.headers.push((name, value));
        self
    }

    /// The facts that an OpenAPI document tells of the route.
    pub(crate) fn operation(&self) -> RouteOperation
    where
        F: 'static,
    {
        RouteOperation {
            message: M::NAME,
            place: MessagePlace::of::<F>(),
            is_idempotent: M::IDEMPOTENT,
            is_refusable: TypeId::of::<M::Error>() != TypeId::of::<Never>(),
            status: self.replies.status(),
            has_location: self.replies.location.is_some(),
            is_stored: Self::enqueues(),
        }
    }

    fn enqueues() -> bool {
        TypeId::of::<R>() == TypeId::of::<Accepted<M>>()
    }

    async fn answer<S, Via>(self, request: Request, state: S) -> Result<Response, Box<Response>>
    where
        F: Source<M, S, Via>,
        Mediator: FromRef<S>,
    {
        let RequestMediator(mediator) = RequestMediator::of(Mediator::from_ref(&state), request.extensions());
        let caller = self.caller.as_ref().map(|name| name(&request));
        let key = idempotency_key::<M>(request.headers(), caller.as_deref());
        let key = key.map_err(|refused| Box::new(refused.into_response()))?;
        if key.as_deref().is_some_and(is_key_of_an_authenticated)
            && caller.is_none()
            && mediator.caller().is_none()
        {
            return Err(Box::new(bad_key("keys of the form `~tenant:id:key` are reserved").into_response()));
        }
        let (accepts, limits) = (accepted(request.headers()), mediator.limits());
        let request_key = |given: String, fingerprint| {
            let key = caller.as_deref().map_or_else(|| given.clone(), |caller| key_of(caller, &given));
            RequestKey { key, given, fingerprint }
        };
        let (message, key) = match key {
            None => {
                let generated =
                    (caller.is_some() && Self::enqueues()).then(|| Envelope::default().id().to_string());
                (
                    self.source.message(request, &state, &limits).await?,
                    generated.map(|key| request_key(key, None)),
                )
            }
            Some(key) => {
                let (message, fingerprint) =
                    self.source.message_and_fingerprint(request, &state, &limits).await?;
                (message, Some(request_key(key, fingerprint)))
            }
        };
        let outcome = (self.dispatch)(&mediator, message, key, self.timeout).await;
        Ok(outcome.answer(&self.replies, M::NAME, accepts))
    }
}

impl<M, F, R, S, Via> Handler<Via, S> for Route<M, F, R>
where
    M: Message,
    R: Serialize + Send + 'static,
    F: Source<M, S, Via>,
    Mediator: FromRef<S>,
    S: Clone + Send + Sync + 'static,
{
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: S) -> Self::Future {
        Box::pin(async move {
            let mut observed = ObservedRequest::begin(&request, Mediator::from_ref(&state).node());
            let answer = self.answer(request, state);
            let answered = match &observed.span {
                Some(span) => span.around(answer).await,
                None => answer.await,
            };
            let response = answered.unwrap_or_else(|refused| refused.into_response());
            observed.answered(response.status());
            response
        })
    }
}

impl<M: Message, F: Clone, R> Clone for Route<M, F, R> {
    fn clone(&self) -> Self {
        let Self { source, dispatch, timeout, caller, replies } = self;
        let (source, caller, replies) = (source.clone(), caller.clone(), replies.clone());
        Self { source, dispatch: *dispatch, timeout: *timeout, caller, replies }
    }
}

impl<M: Message, F, R> fmt::Debug for Route<M, F, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route")
            .field("message", &M::NAME)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
