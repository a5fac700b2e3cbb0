use convoke_core::backend::sync::Mutex;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

/// The time for which a connection that has just come is not closed for others: its first request may be on the way.
const NEW_FOR: Duration = Duration::from_millis(100);

/// The activity of one connection, so that each phase has its own deadline, and the one that has waited for its client
/// for longest can be closed when others need its place.
///
/// hyper has one timer for waiting and for reading a head alike. A client may wait for its next request much
/// longer than it may take over one, so the wire reports bytes here and the service reports requests.
#[derive(Debug)]
pub(super) struct ConnectionActivity {
    header_timeout: Duration,
    keep_alive_idle: Duration,
    began: Instant,
    state: Mutex<ActivityState>,
}

#[derive(Debug)]
struct ActivityState {
    phase: ConnectionPhase,
    since: Instant,
    /// Request bodies and responses that are still open.
    open: u32,
    /// Responses that are complete but may not have been written to the end.
    unflushed: usize,
    /// Requests that were answered to the end.
    completed: usize,
    /// The last request's body was dropped before its end.
    unread: bool,
    /// The last progress, or when the present wait for the client began.
    progress_at: Instant,
    /// A handler has not answered yet.
    handling: bool,
    /// Why a request's body does not go on.
    body_waits_for: Option<BodyWaitsFor>,
    /// The client takes nothing of what is written.
    write_stalls: bool,
    /// Others need the place.
    closing: bool,
    /// The connection is no longer served here: it has ended, was upgraded, or has left its place for that of a stream.
    ended: bool,
    /// The connection's task.
    waker: Option<Waker>,
}

/// The reason why the reader of a request's body waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyWaitsFor {
    /// The next piece.
    Client,
    /// Memory for the piece that has come.
    Memory,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionPhase {
    /// Nothing has come yet.
    New,
    /// A request's head has begun to arrive.
    Head,
    /// A request is being read, handled or answered.
    Busy,
    /// Between two requests.
    Idle,
}

impl ConnectionActivity {
    pub(super) fn new(header_timeout: Duration, keep_alive_idle: Duration) -> Arc<Self> {
        let now = Instant::now();
        let state = ActivityState {
            phase: ConnectionPhase::New,
            since: now,
            open: 0,
            unflushed: 0,
            completed: 0,
            unread: false,
            progress_at: now,
            handling: false,
            body_waits_for: None,
            write_stalls: false,
            closing: false,
            ended: false,
            waker: None,
        };
        Arc::new(Self { header_timeout, keep_alive_idle, began: now, state: Mutex::new(state) })
    }

    /// Bytes came in: if nothing was under way, a head has begun. The rest of a head is no progress: a client that sends it
    /// byte by byte would never be closed for others.
    pub(super) fn bytes_arrived(&self) {
        let mut state = self.state.lock();
        match state.phase {
            // The first head's time runs from the beginning: silence is no better than half a head.
            ConnectionPhase::New => state.phase = ConnectionPhase::Head,
            ConnectionPhase::Idle => {
                state.phase = ConnectionPhase::Head;
                state.since = Instant::now();
                state.progress_at = state.since;
            }
            ConnectionPhase::Head | ConnectionPhase::Busy => {}
        }
    }

    /// A request's head is complete. The connection is busy until the guard, and that of the request's body,
    /// are gone and all is written.
    pub(super) fn request(self: &Arc<Self>) -> OpenRequest {
        let mut state = self.state.lock();
        state.unread = false;
        state.phase = ConnectionPhase::Busy;
        state.handling = true;
        state.progress_at = Instant::now();
        state.open += 1;
        OpenRequest(Arc::clone(self))
    }

    /// The client begins or ends to take nothing of what is written.
    pub(super) fn write_stalls(&self, stalls: bool) {
        let mut state = self.state.lock();
        (state.write_stalls, state.progress_at) = (stalls, Instant::now());
        state.tell_if_closing();
    }

    /// Returns `true` if the connection has just come.
    pub(super) fn is_new(&self) -> bool {
        self.began.elapsed() < NEW_FOR
    }

    /// Since when nothing but the client could go on. `None` while a handler runs that does not wait for the rest of its
    /// request, and when the connection ends anyhow.
    pub(super) fn waits_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        (state.waits() && !state.closing && !state.ended).then_some(state.progress_at)
    }

    /// Returns `true` if the client has left the connection in the middle of a body.
    pub(super) fn is_in_a_body(&self) -> bool {
        self.state.lock().body_waits_for == Some(BodyWaitsFor::Client)
    }

    /// Others need the place: the connection ends as soon as no handler runs.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.closing = true;
        state.tell();
    }

    /// Ready when the connection is to be closed for others.
    pub(super) fn poll_closed(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.closing && state.waits() {
            return Poll::Ready(());
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// The connection is no longer served here.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        (state.ended, state.waker) = (true, None);
    }

    /// Everything that was there to write has been written.
    pub(super) fn flushed(&self) {
        let mut state = self.state.lock();
        state.completed += std::mem::take(&mut state.unflushed);
        state.rest();
    }

    pub(super) fn phase(&self) -> ConnectionPhase {
        self.state.lock().phase
    }

    pub(super) fn completed(&self) -> usize {
        self.state.lock().completed
    }

    /// The time at which the connection has been in its phase for too long.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let state = self.state.lock();
        match state.phase {
            ConnectionPhase::New | ConnectionPhase::Head => Some(state.since + self.header_timeout),
            ConnectionPhase::Busy => None,
            ConnectionPhase::Idle => Some(state.since + self.keep_alive_idle),
        }
    }

    /// Returns `true` if the peer may still be sending what nobody will read: a plain close would then reset the
    /// connection and could destroy the answer on its way.
    pub(super) fn peer_may_be_sending(&self) -> bool {
        let state = self.state.lock();
        state.unread || state.phase == ConnectionPhase::Head
    }
}

impl ActivityState {
    /// Returns `true` if nothing but the client could go on.
    fn waits(&self) -> bool {
        match self.phase {
            ConnectionPhase::New | ConnectionPhase::Head | ConnectionPhase::Idle => true,
            ConnectionPhase::Busy => self.body_waits_for.is_some() || (self.write_stalls && !self.handling),
        }
    }

    /// Has the connection's task look again: what changed may have been told by another one.
    fn tell(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn tell_if_closing(&mut self) {
        if self.closing {
            self.tell();
        }
    }

    /// Ends the busy phase, if nothing is left of it.
    fn rest(&mut self) {
        if self.phase == ConnectionPhase::Busy && self.open == 0 && self.unflushed == 0 {
            self.phase = ConnectionPhase::Idle;
            self.since = Instant::now();
            self.progress_at = self.since;
        }
    }
}

/// Held while a request is handled and its response is taken.
#[derive(Debug)]
pub(super) struct OpenRequest(Arc<ConnectionActivity>);

impl OpenRequest {
    /// Another guard, for the request's body: a handler may read it beyond its own answer.
    pub(super) fn body(&self) -> OpenBody {
        self.0.state.lock().open += 1;
        OpenBody(Arc::clone(&self.0))
    }

    /// The connection no longer has a place that closing it would free.
    pub(super) fn left_place(&self) {
        self.0.state.lock().ended = true;
    }

    /// The handler has answered; its response may go on for long. Returns `true` if the request's body was dropped before
    /// its end, or still may be.
    pub(super) fn answered(&self) -> bool {
        let mut state = self.0.state.lock();
        state.handling = false;
        state.tell_if_closing();
        state.unread || state.open > 1
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.open -= 1;
        // hyper has the last of the response now, and always flushes next.
        state.unflushed += 1;
    }
}

/// Held while a request's body may be read.
#[derive(Debug)]
pub(super) struct OpenBody(Arc<ConnectionActivity>);

impl OpenBody {
    /// The body begins or ends to wait, and whether it has made progress since it last did.
    pub(super) fn waits_for(&self, what: Option<BodyWaitsFor>, progress: bool) {
        let mut state = self.0.state.lock();
        state.body_waits_for = what;
        if progress {
            state.progress_at = Instant::now();
        }
        state.tell_if_closing();
    }

    /// The body is dropped before its end.
    pub(super) fn left_unread(&self) {
        self.0.state.lock().unread = true;
    }
}

impl Drop for OpenBody {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.open -= 1;
        state.body_waits_for = None;
        state.rest();
        if state.phase == ConnectionPhase::Idle {
            state.tell(); // a handler read on after its answer
        }
    }
}

#[cfg(test)]
impl ConnectionActivity {
    pub(super) fn is_closing(&self) -> bool {
        self.state.lock().closing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn activity() -> Arc<ConnectionActivity> {
        ConnectionActivity::new(Duration::from_secs(5), Duration::from_secs(60))
    }

    #[test]
    fn a_connection_is_busy_until_body_and_response_are_gone_and_all_is_written() {
        let activity = activity();
        assert_eq!(activity.phase(), ConnectionPhase::New);
        let response = activity.request();
        let body = response.body();
        activity.flushed();
        drop(response);
        assert_eq!(
            (activity.phase(), activity.completed(), activity.deadline()),
            (ConnectionPhase::Busy, 0, None)
        );
        activity.flushed();
        assert_eq!((activity.phase(), activity.completed()), (ConnectionPhase::Busy, 1));
        drop(body);
        assert_eq!((activity.phase(), activity.completed()), (ConnectionPhase::Idle, 1));
    }

    #[test]
    fn only_a_connection_without_a_running_handler_waits_for_its_client() {
        let activity = activity();
        let waits = || activity.waits_since().is_some();
        assert!(waits(), "silent");
        let response = activity.request();
        let body = response.body();
        assert!(!waits(), "handled");
        body.waits_for(Some(BodyWaitsFor::Client), true);
        assert!(waits(), "in the middle of a body");
        drop(body);
        activity.write_stalls(true);
        assert!(!waits(), "handled, while an earlier answer is not taken");
        response.answered();
        assert!(waits(), "its answer is not taken");
        activity.write_stalls(false);
        assert!(!waits(), "answered on");
        drop(response);
        activity.flushed();
        assert!(waits(), "idle");
    }

    #[test]
    fn the_first_byte_after_a_pause_starts_the_shorter_deadline() {
        let activity = activity();
        drop(activity.request());
        activity.flushed();
        let idle = activity.deadline().expect("idle has a deadline");
        activity.bytes_arrived();
        let head = activity.deadline().expect("a head has a deadline");
        assert!(head < idle);
        activity.bytes_arrived();
        assert_eq!(activity.deadline(), Some(head), "later bytes do not prolong it");
    }
}
