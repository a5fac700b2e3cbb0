use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    hash::{BuildHasherDefault, Hasher},
    mem,
    sync::atomic::{AtomicU32, Ordering},
};

use async_nats::Message;
use convoke_core::backend::{
    sync::Mutex,
    transport::{TransportError, TransportErrorKind},
};
use tokio::sync::{Notify, oneshot};
use uuid::Uuid;

use super::batch::OutgoingRequest;
use crate::wire::token::CallId;

/// So many requests that nobody wants sent any more are kept, and one for each call that waits.
const UNWANTED_MAX: usize = 64;

/// Most requests that are taken at once. While the connection has no room they are put back, so they are few.
const TAKEN_MAX: usize = 128;

/// The calls that wait for an answer, and those of them that are not sent yet.
#[derive(Debug, Default)]
pub(super) struct PendingCalls {
    next: AtomicU32,
    state: Mutex<PendingCallsState>,
    unsent: Notify,
}

#[derive(Debug, Default)]
struct PendingCallsState {
    waiting: HashMap<u32, PendingCall, BuildHasherDefault<ByNumber>>,
    unsent: VecDeque<(u32, OutgoingRequest)>,
}

impl PendingCallsState {
    /// While no request can be sent, those whose calls gave up must not heap up.
    fn forget_unwanted(&mut self) {
        let Self { waiting, unsent } = self;
        if unsent.len() > 2 * waiting.len() + UNWANTED_MAX {
            unsent.retain(|(number, _)| waiting.contains_key(number));
        }
    }
}

#[derive(Debug)]
struct PendingCall {
    answer: oneshot::Sender<Answer>,
    /// The writer has its request: it may be on the wire.
    taken: bool,
    message_id: Option<Uuid>,
}

/// The answer to a call; or why it was not sent.
pub(super) type Answer = Result<Message, TransportError>;

/// A call that waits. It is forgotten when this is dropped, and not sent any more.
pub(super) struct WaitingCall<'a> {
    calls: &'a PendingCalls,
    number: u32,
    /// True if the call was answered, and forgotten with that.
    answered: bool,
}

impl WaitingCall<'_> {
    /// Notes that the answer came: nothing is left to forget.
    pub(super) fn answered(mut self) {
        self.answered = true;
    }

    /// Gives up; whether it may have been sent.
    pub(super) fn give_up(mut self) -> bool {
        self.answered = true;
        self.calls.state.lock().waiting.remove(&self.number).is_none_or(|call| call.taken)
    }
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.calls.state.lock().waiting.remove(&self.number);
        }
    }
}

impl PendingCalls {
    /// A number that no call has which waits now.
    pub(super) fn number(&self) -> u32 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Knows the call from here on, and has its request sent; `None` without a connection.
    ///
    /// A call that waits alone is sent at once by `send`, which returns whether it could: no other one could go with it.
    ///
    /// The connection is looked at under the lock that [`fail`](Self::fail) takes: one that breaks later fails the call.
    pub(super) fn begin(
        &self,
        number: u32,
        request: OutgoingRequest,
        connected: impl FnOnce() -> bool,
        send: impl FnOnce(&OutgoingRequest) -> bool,
    ) -> Option<(WaitingCall<'_>, oneshot::Receiver<Answer>)> {
        let (answer, answered) = oneshot::channel();
        let first = {
            let mut state = self.state.lock();
            if !connected() {
                return None;
            }
            let taken = state.waiting.is_empty() && state.unsent.is_empty() && send(&request);
            state.waiting.insert(number, PendingCall { answer, taken, message_id: request.message_id });
            if !taken {
                state.forget_unwanted();
                state.unsent.push_back((number, request));
            }
            !taken && state.unsent.len() == 1
        };
        if first {
            self.unsent.notify_one();
        }
        Some((WaitingCall { calls: self, number, answered: false }, answered))
    }

    pub(super) fn waiting(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Returns when a request is there; whether other calls wait too.
    pub(super) async fn unsent(&self) -> bool {
        self.unsent.notified().await;
        self.waiting() > 1
    }

    /// Exchanges `requests` for the next ones, without those whose calls gave up. `false`: none was there.
    pub(super) fn take(&self, requests: &mut Vec<(u32, OutgoingRequest)>) -> bool {
        requests.clear();
        let mut state = self.state.lock();
        let PendingCallsState { waiting, unsent } = &mut *state;
        let next = unsent.drain(..unsent.len().min(TAKEN_MAX));
        let any = next.len() > 0;
        let wanted = |(number, _): &_| waiting.get_mut(number).map(|call| call.taken = true).is_some();
        requests.extend(next.filter(wanted));
        any
    }

    /// Takes requests back that were taken and are not sent.
    pub(super) fn put_back(&self, requests: impl DoubleEndedIterator<Item = (u32, OutgoingRequest)>) {
        let mut state = self.state.lock();
        let PendingCallsState { waiting, unsent } = &mut *state;
        for (number, request) in requests.rev() {
            if let Some(call) = waiting.get_mut(&number) {
                call.taken = false;
            }
            unsent.push_front((number, request));
        }
        if !unsent.is_empty() {
            self.unsent.notify_one();
        }
    }

    /// Tells the call what became of it, unless it gave up.
    pub(super) fn answer(&self, number: u32, answer: Answer) {
        let call = self.state.lock().waiting.remove(&number);
        if let Some(call) = call {
            drop(call.answer.send(answer)); // nobody waits any more: it gave up meanwhile
        }
    }

    /// Hands a reply of a batch to its call, if the batch names the id of the call's request.
    pub(super) fn answer_from_batch(&self, id: CallId, reply: Message) {
        let call = match self.state.lock().waiting.entry(id.number) {
            Entry::Occupied(call) if call.get().message_id == Some(id.message_id) => call.remove(),
            _ => return,
        };
        drop(call.answer.send(Ok(reply))); // it may have given up meanwhile
    }

    /// Returns `true` if a call waits for a handler's reply, as opposed to the server's.
    pub(super) fn awaits_handlers(&self) -> bool {
        self.state.lock().waiting.values().any(|call| call.message_id.is_some())
    }

    /// Fails the calls in flight, which are lost: each of them sees its sender go. What was not sent yet is told so.
    pub(super) fn fail(&self) {
        self.fail_unless(|_| false);
    }

    /// Like [`fail`](Self::fail), but keeps the calls that reached a handler. After an orderly move to another server,
    /// their replies arrive on the new connection.
    pub(super) fn fail_all_but_handlers(&self) {
        self.fail_unless(|call| call.message_id.is_some());
    }

    fn fail_unless(&self, kept: fn(&PendingCall) -> bool) {
        let mut state = self.state.lock();
        for (number, _) in mem::take(&mut state.unsent) {
            if let Some(call) = state.waiting.remove(&number) {
                drop(call.answer.send(Err(TransportErrorKind::Unavailable.into())));
            }
        }
        state.waiting.retain(|_, call| kept(call));
    }
}

/// Hashes the numbers of calls: nobody else chooses them.
#[derive(Default)]
struct ByNumber(u64);

impl Hasher for ByNumber {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u32(u32::from(*byte)));
    }

    fn write_u32(&mut self, number: u32) {
        self.0 = (self.0 ^ u64::from(number)).wrapping_mul(0xf135_7aea_2e62_a9c5);
    }

    fn finish(&self) -> u64 {
        self.0.rotate_left(26)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn request() -> OutgoingRequest {
        OutgoingRequest {
            subject: "x".into(),
            reply: None,
            headers: None,
            payload: Bytes::new(),
            message_id: None,
        }
    }

    fn begin(calls: &PendingCalls) -> (WaitingCall<'_>, oneshot::Receiver<Answer>) {
        calls.begin(calls.number(), request(), || true, |_| false).expect("there is a connection")
    }

    fn taken(calls: &PendingCalls) -> Vec<(u32, OutgoingRequest)> {
        let mut requests = Vec::new();
        calls.take(&mut requests);
        requests
    }

    fn numbers(requests: &[(u32, OutgoingRequest)]) -> Vec<u32> {
        requests.iter().map(|(number, _)| *number).collect()
    }

    #[test]
    fn what_gives_up_before_it_is_sent_is_never_sent_and_knows_it() {
        let calls = PendingCalls::default();
        let [first, second, third, fourth] = std::array::from_fn(|_| begin(&calls).0);
        assert!(!first.give_up(), "nobody took its request");
        drop(second);
        let requests = taken(&calls);
        assert_eq!(numbers(&requests), [2, 3]);
        assert!(third.give_up(), "it may be on the wire");
        calls.put_back(requests.into_iter().skip(1));
        assert!(!fourth.give_up(), "it was put back");
        assert_eq!((taken(&calls).len(), calls.waiting()), (0, 0));
    }

    #[test]
    fn a_call_that_waits_alone_is_sent_at_once_and_others_together() {
        let calls = PendingCalls::default();
        let send = |calls| PendingCalls::begin(calls, calls.number(), request(), || true, |_| true);
        let (alone, _answered) = send(&calls).expect("there is a connection");
        let _second = send(&calls);
        let _third = send(&calls);
        assert_eq!(numbers(&taken(&calls)), [1, 2]);
        assert!(alone.give_up(), "it may be on the wire");
    }

    #[test]
    fn what_was_put_back_goes_before_what_came_later() {
        let calls = PendingCalls::default();
        let _early: Vec<_> = (0..3).map(|_| begin(&calls)).collect();
        let requests = taken(&calls);
        let _late = begin(&calls);
        calls.put_back(requests.into_iter().skip(1));
        assert_eq!(numbers(&taken(&calls)), [1, 2, 3]);
    }

    #[test]
    fn letters_of_those_who_gave_up_do_not_heap_up_while_none_can_be_sent() {
        let calls = PendingCalls::default();
        let _patient = begin(&calls);
        for _ in 0..100 * UNWANTED_MAX {
            drop(begin(&calls));
            assert!(calls.state.lock().unsent.len() <= UNWANTED_MAX + 6, "twice those that wait, and some");
        }
        assert_eq!(numbers(&taken(&calls)), [0]);
    }

    #[test]
    fn a_break_tells_who_was_not_sent_from_who_may_have_been() {
        let calls = PendingCalls::default();
        let (_sent, mut unknown) = begin(&calls);
        drop(taken(&calls));
        let (_unsent, mut refused) = begin(&calls);
        calls.fail();
        assert!(unknown.try_recv().is_err(), "its sender is gone");
        let error = refused.try_recv().expect("it is told").expect_err("it was not sent");
        assert_eq!(error.kind(), TransportErrorKind::Unavailable);
        assert_eq!(calls.waiting(), 0);
    }

    #[test]
    fn without_a_connection_nothing_is_sent_when_there_is_one_again() {
        let calls = PendingCalls::default();
        assert!(calls.begin(calls.number(), request(), || false, |_| true).is_none());
        assert_eq!((taken(&calls).len(), calls.waiting()), (0, 0));
    }

    #[tokio::test]
    async fn the_writer_learns_whether_others_wait() {
        let calls = PendingCalls::default();
        let alone = begin(&calls);
        assert!(!calls.unsent().await);
        let _another = begin(&calls);
        assert_eq!(taken(&calls).len(), 2, "whoever takes them needs no second call");
        drop(alone);
        let _third = begin(&calls);
        assert!(calls.unsent().await);
    }
}
