use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request};
use axum::response::{IntoResponse, Response};
use convoke_core::{Executed, Mediator};
use futures_util::FutureExt;
use http::header::{CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH};
use http::{HeaderValue, StatusCode};
use hyper::body::{Body as _, Incoming};
use tokio::time::{error::Elapsed, timeout_at};
use tower::{Layer, ServiceExt};

use super::activity::OpenRequest;
use super::body::{BodyCut, RequestBody, ResponseBody};
use super::config::ServeConfig;
use super::event_streams::{StreamPlaces, files_max, invite_to_reconnect, is_of_event_source};
use super::eviction::BodyMemory;
use super::limits::RequestLimits;
use super::place::ConnectionPlace;
use crate::ProblemDetails;
use crate::event_stream::is_event_stream;
use crate::health::{LIVE_PATH, READY_PATH};

/// How long a client waits before it asks again for a stream that had no place.
const FULL_RETRY_SECONDS: u64 = 5;

/// Marks the requests of a server that listens on loopback or on the admin port.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PrivatePort;

/// Answers requests: the router behind the limits every request has.
#[derive(Clone)]
pub(super) struct RequestAnswerer {
    router: Router,
    request_timeout: Duration,
    body_timeout: Duration,
    body_bytes_max: u64,
    body_memory: BodyMemory,
    port: Option<PrivatePort>,
    streams: Arc<StreamPlaces>,
}

impl RequestAnswerer {
    pub(super) fn new(
        router: Router,
        config: &ServeConfig,
        body_memory: BodyMemory,
        port: Option<PrivatePort>,
    ) -> Self {
        Self {
            // Its handlers become services now, and not once more for each request.
            router: router.with_state(()),
            request_timeout: config.request_timeout,
            body_timeout: config.body_timeout,
            body_bytes_max: config.body_bytes_max,
            body_memory,
            port,
            streams: StreamPlaces::new(config, files_max()),
        }
    }

    /// Answers one request. `open` keeps the connection busy until the response has been taken. Beyond the limit on
    /// connections, only whether the node lives and is ready can be asked.
    pub(super) async fn answer(
        self,
        request: http::Request<Incoming>,
        peer: SocketAddr,
        health_only: bool,
        open: OpenRequest,
        place: &ConnectionPlace,
    ) -> http::Response<ResponseBody> {
        let is_of_event_source = is_of_event_source(&request);
        let (mut response, tenant) = {
            let responding = pin!(self.respond(request, peer, health_only, &open));
            Mediator::with_live_tenant(responding).await
        };
        if is_event_stream(response.headers()) {
            if let Some(stream_place) = self.streams.take(tenant) {
                open.left_place();
                place.exchange_for(stream_place);
            } else {
                let detail = "too many event streams are open on this node, try again later";
                let problem = ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail)
                    .retry_after(FULL_RETRY_SECONDS);
                let (refusal, body) = problem.into_response().into_parts();
                // The route's other headers stay, such as those of CORS.
                response.headers_mut().remove(CONTENT_LENGTH);
                response.headers_mut().remove(CONTENT_ENCODING);
                response.headers_mut().extend(refusal.headers);
                (*response.status_mut(), *response.body_mut()) = (refusal.status, body);
            }
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if is_of_event_source {
            invite_to_reconnect(&mut response, peer.port());
        }
        // hyper closes the connection after an unread body, but does not announce that.
        if open.answered() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response.map(|body| ResponseBody::new(body, open))
    }

    async fn respond(
        &self,
        request: http::Request<Incoming>,
        peer: SocketAddr,
        health_only: bool,
        open: &OpenRequest,
    ) -> Response {
        let (parts, incoming) = request.into_parts();
        if health_only && ![LIVE_PATH, READY_PATH].contains(&parts.uri.path()) {
            if !incoming.is_end_stream() {
                open.body().left_unread();
            }
            let detail = "all connections of this server are busy, try again later";
            let problem = ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail);
            problem.executed(Executed::No).retry_after(1).into_response()
        } else if incoming.is_end_stream() {
            self.handle(Request::from_parts(parts, Body::empty()), peer, &self.limits()).await
        } else {
            let limits = self.limits();
            let body = RequestBody::new(incoming, limits.clone(), self.body_memory.clone(), open.body());
            let cut = body.cut();
            let response = self.handle(Request::from_parts(parts, Body::new(body)), peer, &limits).await;
            // Whatever the handler made of the error: the truth about the body goes first.
            OnceLock::get(&cut).map_or(response, |cut| refuse(*cut, &limits))
        }
    }

    fn limits(&self) -> RequestLimits {
        RequestLimits::new(self.body_bytes_max, self.body_timeout, self.request_timeout)
    }

    async fn handle(&self, mut request: Request, peer: SocketAddr, limits: &RequestLimits) -> Response {
        request.extensions_mut().insert(ConnectInfo(peer));
        request.extensions_mut().insert(limits.clone());
        if let Some(port) = self.port {
            request.extensions_mut().insert(port);
        }
        // axum's own 2 MB default would sit below a larger limit set here; limits set on routes still hold.
        let service = DefaultBodyLimit::disable().layer(self.router.clone());
        let handling = AssertUnwindSafe(async { service.oneshot(request).await }).catch_unwind();
        match in_time(handling, limits).await {
            Ok(Ok(Ok(response))) => response,
            Ok(Ok(Err(never))) => match never {},
            Ok(Err(_panic)) => {
                tracing::error!(%peer, "a handler panicked");
                let text = "the server failed to handle the request";
                unfinished(StatusCode::INTERNAL_SERVER_ERROR, text.to_owned())
            }
            Err(_elapsed) => {
                let timeout = limits.request_timeout();
                tracing::warn!(%peer, ?timeout, "a handler timed out and was cancelled");
                let detail = format!("timed out after {timeout:?}; the request may have been executed");
                unfinished(StatusCode::GATEWAY_TIMEOUT, detail)
            }
        }
    }
}

/// Waits for the answer until its time is over. An upload prolongs that while it makes progress.
async fn in_time<T>(handling: impl Future<Output = T>, limits: &RequestLimits) -> Result<T, Elapsed> {
    let mut handling = pin!(handling);
    loop {
        let by = limits.answer_by();
        match timeout_at(by, handling.as_mut()).await {
            Err(_) if limits.answer_by() > by => {}
            done => return done,
        }
    }
}

fn refuse(cut: BodyCut, limits: &RequestLimits) -> Response {
    match cut {
        BodyCut::TooLong => {
            let detail = format!("the body exceeds the limit of {} bytes", limits.body_bytes_max());
            unread(StatusCode::PAYLOAD_TOO_LARGE, detail)
        }
        BodyCut::TooSlow => {
            let what = if limits.progress_bytes().is_some() { "make progress" } else { "arrive" };
            let detail = format!("the body did not {what} within {:?}", limits.body_timeout());
            unread(StatusCode::REQUEST_TIMEOUT, detail)
        }
        BodyCut::NoMemory => {
            let detail = "too many request bodies are arriving, try again later";
            unread(StatusCode::SERVICE_UNAVAILABLE, detail.to_owned())
        }
    }
}

/// For a handler that was stopped or broke: what it did by then, nobody knows.
fn unfinished(status: StatusCode, detail: String) -> Response {
    ProblemDetails::new(status, detail).executed(Executed::Unknown).into_response()
}

/// For a request whose body was not read to its end: nothing can follow on its connection.
fn unread(status: StatusCode, detail: String) -> Response {
    ProblemDetails::new(status, detail).header(CONNECTION, HeaderValue::from_static("close")).into_response()
}
