use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{FromRef, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use convoke_core::{DeliveryError, Executed, Mediator, backend::coordinator::frame};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{ForwardSecret, PATH, guard};
use crate::{GuardError, ProblemDetails};

/// The longest time that the body of a forwarded request may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Forwarded requests at once. Others are answered 503, and tried again.
const REQUESTS_MAX: usize = 1024;
/// The longest time that a request may take: the node ends it at the deadline that is in it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves `POST /convoke/forward`, which receives the requests that followers forward to the leader.
///
/// Add it on every node whose app has an [`HttpForwarder`](super::HttpForwarder).
///
/// - Requests are authenticated by the shared secret and carry no other token, so merge these routes after
///   your authentication layers.
/// - Serve them at the HTTP address that the cluster advertises for this node. Use TLS if the nodes are on
///   different machines.
/// - The server's body limit, such as [`ServeConfig::body_bytes_max`](crate::ServeConfig), must be 16 KiB
///   larger than your largest message.
///
/// ```
/// # use axum::{Router, routing::get};
/// # use convoke::Mediator;
/// use convoke_axum::{bearer, forward_routes};
/// # let orders: Router<Mediator> = Router::new().route("/orders", get(|| async {}));
/// let secret = "0f1e2d3c4b5a69788796a5b4c3d2e1f0"; // the output of `openssl rand -hex 32`
/// let router = orders.layer(bearer(["s3cret"])?).merge(forward_routes(secret)?);
/// # Ok::<(), convoke_axum::GuardError>(())
/// ```
///
/// # Errors
/// Returns an error unless the secret consists of at least 32 visible ASCII characters.
pub fn forward_routes<S>(secret: impl ForwardSecret) -> Result<Router<S>, GuardError>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let places = Arc::new(Semaphore::new(REQUESTS_MAX));
    let handler = move |State(mediator): State<Mediator>, request: Request| async move {
        let Ok(_place) = places.try_acquire() else {
            let detail = "too many requests were forwarded to this node";
            return Err(refusal(StatusCode::SERVICE_UNAVAILABLE, detail).retry_after(1));
        };
        answer(&mediator, request.into_body()).await
    };
    Ok(Router::new().route(PATH, post(handler)).route_layer(guard(secret.token())?))
}

async fn answer(mediator: &Mediator, body: Body) -> Result<Response, ProblemDetails> {
    let body = read(body, frame::bytes_max(&mediator.limits())).await?;
    let handled = timeout(ANSWER_TIMEOUT, mediator.handle_forwarded(&body)).await;
    let answer = handled.unwrap_or_else(|_| {
        frame::answer(convoke_core::backend::transport::Response::Failed(DeliveryError::TimedOut))
    });
    Ok(([(CONTENT_TYPE, "application/msgpack")], answer).into_response())
}

async fn read(body: Body, bytes_max: usize) -> Result<Bytes, ProblemDetails> {
    match timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(refusal(StatusCode::PAYLOAD_TOO_LARGE, "the request exceeds this node's size limit"))
        }
        Ok(Err(_)) => Err(refusal(StatusCode::BAD_REQUEST, "the body ended early")),
        Err(_) => Err(refusal(StatusCode::REQUEST_TIMEOUT, "timed out reading the request body")),
    }
}

fn refusal(status: StatusCode, detail: &str) -> ProblemDetails {
    ProblemDetails::new(status, detail).executed(Executed::No)
}
