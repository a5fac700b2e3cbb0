//! The layer that says who is calling.
use std::{
    convert::Infallible,
    fmt, mem,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    body::{Body, Bytes, HttpBody},
    extract::Request,
    response::{IntoResponse, Response},
};
use convoke_core::{BoxFuture, Caller, Executed};
use futures_util::StreamExt;
use http::{HeaderValue, StatusCode, header::VARY, request::Parts};
use http_body_util::BodyExt;
use hyper::body::Frame;
use tower::{Layer, Service};

use crate::{ProblemDetails, event_stream::is_event_stream};

/// The longest time that a verification may take.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two verifications of the caller of an open event stream.
const VERIFY_STREAMS_EVERY: Duration = Duration::from_secs(60);

/// A layer that gives each request a [`Caller`]. Create it with [`authenticate`].
#[derive(Clone)]
pub struct Authenticate(Arc<Verify>);

type Verify = dyn Fn(Parts) -> BoxFuture<'static, Result<Caller, ProblemDetails>> + Send + Sync;

/// Creates a layer that asks your function who sent each request. Convoke verifies no token itself.
///
/// Behind it, each [`Mediator`](convoke_core::Mediator) acts for that caller, also your own routes' `State<Mediator>`: messages
/// have the caller and its tenant, and idempotency keys and jobs are the caller's own. A spawned task keeps the caller only if
/// you clone the mediator itself for it, and not an `Arc` around it. Routes can also take `Extension<Caller>`.
///
/// While a response with server-sent events is open, the function is called again every minute with the same request. The
/// stream ends unless it returns the same caller with the same roles.
///
/// An error becomes the response, and so does a 503 if the function takes more than 10 seconds.
///
/// ```
/// # use convoke::{Command, Mediator};
/// # #[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
/// # #[command(name = "orders.place.v1")]
/// # struct PlaceOrder;
/// # async fn user_of_session(_: &[u8]) -> Option<String> { None }
/// use axum::{Router, http::request::Parts, routing::post};
/// use convoke::{Caller, Denied};
/// use convoke_axum::{authenticate, command};
///
/// async fn verify(request: Parts) -> Result<Caller, Denied> {
///     let session = request.headers.get("authorization").map_or(&[][..], |value| value.as_bytes());
///     user_of_session(session).await.map(Caller::new).ok_or_else(|| Denied::unauthenticated("sign in first"))
/// }
///
/// let router: Router<Mediator> =
///     Router::new().route("/orders", post(command::<PlaceOrder>())).route_layer(authenticate(verify));
/// ```
#[doc(alias = "jwt", alias = "login", alias = "authentication")]
pub fn authenticate<F, E>(verify: impl Fn(Parts) -> F + Send + Sync + 'static) -> Authenticate
where
    F: Future<Output = Result<Caller, E>> + Send + 'static,
    E: Into<ProblemDetails>,
{
    Authenticate(Arc::new(move |request| {
        let verified = tokio::time::timeout(VERIFY_TIMEOUT, verify(request));
        Box::pin(async move { verified.await.map_err(|_| too_slow())?.map_err(Into::into) })
    }))
}

/// Completes when the request no longer proves this caller, as after its token has expired.
async fn until_refused(verify: Arc<Verify>, request: Parts, caller: Caller) {
    loop {
        tokio::time::sleep(VERIFY_STREAMS_EVERY).await;
        if !verify(request.clone()).await.is_ok_and(|now| now == caller) {
            return;
        }
    }
}

fn too_slow() -> ProblemDetails {
    let problem = ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, "the caller was not verified in time");
    problem.code("unavailable").executed(Executed::No).retry_after(1)
}

impl<S> Layer<S> for Authenticate {
    type Service = Authenticated<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Authenticated { inner, layer: self.clone() }
    }
}

impl fmt::Debug for Authenticate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authenticate")
    }
}

/// A service wrapped in [`Authenticate`]. `Router::route_layer` creates it.
#[derive(Debug, Clone)]
pub struct Authenticated<S> {
    inner: S,
    layer: Authenticate,
}

impl<S> Service<Request> for Authenticated<S>
where
    S: Service<Request, Response = Response, Error = Infallible, Future: Send> + Clone + Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let (unready, Authenticate(verify)) = (self.inner.clone(), self.layer.clone());
        let mut inner = mem::replace(&mut self.inner, unready);
        let (mut parts, body) = request.into_parts();
        Box::pin(async move {
            let caller = match verify(parts.clone()).await {
                Ok(caller) => caller,
                Err(problem) => return Ok(problem.into_response()),
            };
            let refused = until_refused(verify, parts.clone(), caller.clone());
            parts.extensions.insert(caller.clone());
            let mut response = caller
                .clone()
                .serve(async move { inner.call(Request::from_parts(parts, body)).await })
                .await?;
            if response.body().size_hint().exact().is_none() {
                response = response.map(|body| Body::new(CallersBody { body, caller }));
            }
            // The same URL has another answer for each caller.
            response.headers_mut().append(VARY, HeaderValue::from_static("authorization, cookie"));
            if is_event_stream(response.headers()) {
                response =
                    response.map(|body| Body::from_stream(body.into_data_stream().take_until(refused)));
            }
            Ok(response)
        })
    }
}

/// A streamed body runs the route's code after the route has returned. That code acts for the caller too.
struct CallersBody {
    body: Body,
    caller: Caller,
}

impl HttpBody for CallersBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, caller } = self.get_mut();
        pin!(caller.clone().serve(body.frame())).poll(cx)
    }
}
