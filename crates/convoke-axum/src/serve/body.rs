use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};

use axum::BoxError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep, sleep};

use super::activity::{BodyWaitsFor, OpenBody, OpenRequest};
use super::eviction::BodyMemory;
use super::limits::RequestLimits;

/// Bytes that are progress. A client that sends a body byte by byte may be closed for others.
const PROGRESS_BYTES: u64 = 1024;

/// Why a request body was cut. Set once, read by the service when the handler has answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyCut {
    /// More bytes than allowed.
    TooLong,
    /// The whole body was not there in time.
    TooSlow,
    /// Too many others are arriving.
    NoMemory,
}

impl fmt::Display for BodyCut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BodyCut::TooLong => "request body too long",
            BodyCut::TooSlow => "request body too slow",
            BodyCut::NoMemory => "no memory for the request body",
        })
    }
}

impl std::error::Error for BodyCut {}

/// A request's body with a limit on its bytes, on the time it takes as a whole, and on the memory that the pieces of
/// all bodies have.
pub(super) struct RequestBody {
    incoming: Incoming,
    limits: RequestLimits,
    /// Bytes that were read.
    bytes: u64,
    /// Bytes that were read when the time began for the last time.
    bytes_at_progress: u64,
    /// Starts when the body is first read: until then the client may have to wait for us.
    deadline: Option<Pin<Box<Sleep>>>,
    cut: Arc<OnceLock<BodyCut>>,
    ended: bool,
    open: OpenBody,
    memory: BodyMemory,
    /// A piece that arrived and waits for memory.
    waiting: Option<BoxFuture<'static, Bytes>>,
    /// Bytes since the last progress.
    since_progress: u64,
    /// The result of the last look: only changes are told.
    waits_for: Option<BodyWaitsFor>,
}

impl RequestBody {
    pub(super) fn new(incoming: Incoming, limits: RequestLimits, memory: BodyMemory, open: OpenBody) -> Self {
        let ended = incoming.is_end_stream();
        let cut = Arc::new(OnceLock::new());
        Self {
            incoming,
            limits,
            bytes: 0,
            bytes_at_progress: 0,
            deadline: None,
            cut,
            ended,
            open,
            memory,
            waiting: None,
            since_progress: 0,
            waits_for: None,
        }
    }

    /// Says whether, and why, the body was cut.
    pub(super) fn cut(&self) -> Arc<OnceLock<BodyCut>> {
        Arc::clone(&self.cut)
    }

    fn give_up(&mut self, cut: BodyCut) -> BoxError {
        // Only the first reason counts, and there is only one: nothing is read after it.
        let _ = self.cut.set(cut);
        cut.into()
    }

    /// Lets the time of an upload begin anew when enough of it has come.
    fn note_progress(&mut self) {
        let Some(progress_bytes) = self.limits.progress_bytes() else { return };
        if self.ended || self.bytes - self.bytes_at_progress >= progress_bytes {
            self.bytes_at_progress = self.bytes;
            self.limits.progressed();
            if let Some(deadline) = &mut self.deadline {
                deadline.as_mut().reset(Instant::now() + self.limits.body_timeout());
            }
        }
    }

    /// The next piece, when there is memory for it.
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.waiting.is_none() {
            let Some(frame) = ready!(Pin::new(&mut self.incoming).poll_frame(cx)) else {
                self.ended = true;
                return Poll::Ready(None);
            };
            let frame = frame?;
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            self.bytes += bytes as u64;
            if self.bytes > self.limits.body_bytes_max() {
                return Poll::Ready(Some(Err(self.give_up(BodyCut::TooLong))));
            }
            self.since_progress += bytes as u64;
            self.ended = self.incoming.is_end_stream();
            let data = match frame.into_data() {
                // A body that is whole is its handler's.
                Ok(data) if !self.ended => data,
                frame => return Poll::Ready(Some(Ok(frame.map_or_else(|frame| frame, Frame::data)))),
            };
            if let Some(copy) = self.memory.try_copy(&data) {
                return Poll::Ready(Some(Ok(Frame::data(copy))));
            }
            let Some(waiting) = self.memory.copy_later(data) else {
                return Poll::Ready(Some(Err(self.give_up(BodyCut::NoMemory))));
            };
            self.waiting = Some(waiting);
        }
        let waiting = self.waiting.as_mut().expect("it was looked at above");
        let copy = ready!(waiting.as_mut().poll(cx));
        self.waiting = None;
        Poll::Ready(Some(Ok(Frame::data(copy))))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if this.ended || this.cut.get().is_some() {
            return Poll::Ready(None);
        }
        if this.deadline.is_none() && this.incoming.size_hint().lower() > this.limits.body_bytes_max() {
            return Poll::Ready(Some(Err(this.give_up(BodyCut::TooLong))));
        }
        // The deadline is asked first: a byte per second is always ready in time for the next one.
        let deadline = this.deadline.get_or_insert_with(|| Box::pin(sleep(this.limits.body_timeout())));
        if deadline.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Some(Err(this.give_up(BodyCut::TooSlow))));
        }
        let piece = this.poll_piece(cx);
        if piece.is_ready() {
            this.note_progress();
        }
        let waits_for = match (&piece, &this.waiting) {
            (Poll::Ready(_), _) => None,
            (Poll::Pending, None) => Some(BodyWaitsFor::Client),
            (Poll::Pending, Some(_)) => Some(BodyWaitsFor::Memory),
        };
        if waits_for != this.waits_for {
            this.waits_for = waits_for;
            let progress = this.since_progress >= PROGRESS_BYTES;
            if progress {
                this.since_progress = 0;
            }
            this.open.waits_for(waits_for, progress);
        }
        piece
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        // A small body arrives with its head. Discarding it keeps the connection open.
        let next = Pin::new(&mut self.incoming).poll_frame(&mut Context::from_waker(Waker::noop()));
        if !matches!(next, Poll::Ready(None)) && !self.incoming.is_end_stream() {
            self.open.left_unread();
        }
    }
}

/// A response's body. Its connection is busy until hyper has taken the last of it.
pub(super) struct ResponseBody {
    body: axum::body::Body,
    /// Ready when a body without an end is to end.
    until: Option<BoxFuture<'static, ()>>,
    _open: OpenRequest,
}

impl ResponseBody {
    pub(super) fn new(body: axum::body::Body, open: OpenRequest) -> Self {
        Self { body, until: None, _open: open }
    }

    /// Ends the body then, wherever it is.
    pub(super) fn until(mut self, end: impl Future<Output = ()> + Send + 'static) -> Self {
        self.until = Some(Box::pin(end));
        self
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if let Some(until) = &mut this.until
            && until.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(None);
        }
        Pin::new(&mut this.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
