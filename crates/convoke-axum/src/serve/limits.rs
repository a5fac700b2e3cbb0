use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::Request;
use convoke_core::backend::sync::Mutex;
use tokio::time::Instant;
use tower::{Layer, Service};

/// Bytes that count as progress of an upload.
const PROGRESS_BYTES: u64 = 64 * 1024;
/// The longest time without progress, unless [`UploadLimits::stall_timeout`] says otherwise.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A layer that replaces the server's body limits for a route that accepts large uploads.
///
/// An upload can take any amount of time as long as it makes progress. In each
/// [`stall_timeout`](Self::stall_timeout), the client must send 64 KiB or the rest of the body. Progress also
/// restarts the handler's timeout.
///
/// ```
/// use axum::{Router, body::Body, routing::post};
/// use convoke_axum::UploadLimits;
///
/// let upload = post(async |body: Body| { /* read it piece by piece */ });
/// let router: Router = Router::new().route("/files", upload.layer(UploadLimits::new(5_000_000_000)));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadLimits {
    bytes_max: u64,
    stall_timeout: Duration,
}

impl UploadLimits {
    /// Allows bodies of up to `bytes_max` bytes.
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        Self { bytes_max, stall_timeout: STALL_TIMEOUT }
    }

    /// Sets the longest time without progress. Default: 30 s.
    #[must_use]
    pub fn stall_timeout(mut self, timeout: Duration) -> Self {
        self.stall_timeout = timeout;
        self
    }
}

impl<S> Layer<S> for UploadLimits {
    type Service = UploadService<S>;

    fn layer(&self, inner: S) -> UploadService<S> {
        UploadService { inner, limits: *self }
    }
}

/// A service wrapped in [`UploadLimits`].
#[derive(Debug, Clone)]
pub struct UploadService<S> {
    inner: S,
    limits: UploadLimits,
}

impl<S: Service<Request>> Service<Request> for UploadService<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> S::Future {
        if let Some(limits) = request.extensions().get::<RequestLimits>() {
            // The outermost of several layers counts.
            let _ = limits.0.upload.set(self.limits);
        }
        self.inner.call(request)
    }
}

/// The limits of one request: those of the server, until its route has others.
#[derive(Debug, Clone)]
pub(super) struct RequestLimits(Arc<LimitsInner>);

#[derive(Debug)]
struct LimitsInner {
    body_bytes_max: u64,
    body_timeout: Duration,
    request_timeout: Duration,
    upload: OnceLock<UploadLimits>,
    progress_at: Mutex<Instant>,
}

impl RequestLimits {
    pub(super) fn new(body_bytes_max: u64, body_timeout: Duration, request_timeout: Duration) -> Self {
        let (upload, progress_at) = (OnceLock::new(), Mutex::new(Instant::now()));
        Self(Arc::new(LimitsInner { body_bytes_max, body_timeout, request_timeout, upload, progress_at }))
    }

    pub(super) fn body_bytes_max(&self) -> u64 {
        self.0.upload.get().map_or(self.0.body_bytes_max, |upload| upload.bytes_max)
    }

    /// The time that the body has, as a whole or until it makes progress.
    pub(super) fn body_timeout(&self) -> Duration {
        self.0.upload.get().map_or(self.0.body_timeout, |upload| upload.stall_timeout)
    }

    /// Bytes after which the time of the body begins anew. `None`: it never does.
    pub(super) fn progress_bytes(&self) -> Option<u64> {
        self.0.upload.get().map(|_| PROGRESS_BYTES)
    }

    /// The body of an upload made progress, or ended.
    pub(super) fn progressed(&self) {
        if self.0.upload.get().is_some() {
            *self.0.progress_at.lock() = Instant::now();
        }
    }

    /// The time by which the answer must have begun. A body that stalls ends before.
    pub(super) fn answer_by(&self) -> Instant {
        let stall = self.0.upload.get().map_or(Duration::ZERO, |upload| upload.stall_timeout);
        *self.0.progress_at.lock() + stall + self.0.request_timeout
    }

    pub(super) fn request_timeout(&self) -> Duration {
        self.0.request_timeout
    }
}
