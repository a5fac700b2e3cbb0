//! Tracks whether a handler is paused or failing on this node. Only a pause holds its messages back (ADR 45).
//!
//! - `state` has the pause, the failing messages, and the successes that count against them.
//! - `failure_count` decides on one message's next delay and its dead letter.
//! - `orders` selects the messages that an operator has ended.
//! - `problems` describes the handler for health.
mod failure_count;
mod orders;
mod problems;
mod state;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use tokio::{
    sync::{Notify, Semaphore},
    time::Instant,
};

use crate::{
    base::sync::Mutex,
    message::{error::DeliveryError, error_texts::IS_PAUSED},
    runtime::node::NodeInner,
};
pub(crate) use failure_count::{FailureCount, RetryRule};
pub(crate) use orders::{MessageNames, OperatorOrder};
pub(crate) use problems::handler_problems;
use state::CircuitState;
pub(crate) use state::{FailingMessage, FailureLine};

/// The condition of one handler on one node. While all is well, a message only touches its atomics.
#[derive(Debug)]
pub(crate) struct HandlerCircuit {
    is_paused: AtomicBool,
    /// False while `state` has nothing that concerns a message.
    is_engaged: AtomicBool,
    /// The stored messages that this node has received for the handler and not finished.
    unfinished: AtomicU64,
    /// Retries may take half of the handler's slots, so that those which hang leave room for first attempts.
    pub(crate) retry_slots: Semaphore,
    /// Signals a change of the pause or the orders.
    changed: Notify,
    state: Mutex<CircuitState>,
}

/// What holds a handler's work back on this node.
#[derive(Debug, Clone, Default)]
pub(crate) struct CircuitStatus {
    /// The operator's reason, which may be empty.
    pub(crate) paused: Option<Arc<str>>,
    /// The start of the outage, while no attempt succeeds.
    pub(crate) failing_since: Option<SystemTime>,
    /// The unfinished messages on this node. The broker may have more.
    pub(crate) waiting: u64,
    pub(crate) last_error: Option<String>,
}

impl HandlerCircuit {
    pub(crate) fn new(slots: usize) -> Self {
        Self {
            is_paused: false.into(),
            is_engaged: false.into(),
            unfinished: 0.into(),
            retry_slots: Semaphore::new((slots / 2).clamp(1, Semaphore::MAX_PERMITS)),
            changed: Notify::new(),
            state: Mutex::default(),
        }
    }

    /// Pauses the handler for this reason, or resumes it. Running attempts finish.
    pub(crate) fn set_paused(&self, reason: Option<Arc<str>>) {
        self.change(|state| state.set_paused(reason));
        self.changed.notify_waiters();
    }

    /// Makes stored messages wait as in a pause, while requests are still admitted.
    pub(crate) fn set_held(&self, is_held: bool) {
        self.change(|state| state.is_held = is_held);
        self.changed.notify_waiters();
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Acquire)
    }

    pub(crate) fn status(&self) -> CircuitStatus {
        self.change(|_| {});
        let state = self.state.lock();
        CircuitStatus {
            paused: state.paused.as_ref().map(|(reason, _)| reason.clone()),
            failing_since: state.failing_since(),
            // Failing jobs may have gone back to their queue.
            waiting: self.unfinished.load(Ordering::Relaxed).max(state.failing.len() as u64),
            last_error: state.last_failed().map(|message| message.error.clone()),
        }
    }

    /// Rejects a request while the handler is paused.
    pub(crate) fn admit_request(&self, handler: &str) -> Result<(), DeliveryError> {
        if self.is_paused() { Err(paused(handler)) } else { Ok(()) }
    }

    /// Returns `true` while stored messages must wait.
    #[inline]
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_engaged() && self.state.lock().is_stopped()
    }

    /// Waits until a message that was `stored` then may start, or until the node stops.
    pub(crate) async fn resumed(&self, node: &NodeInner, handler: &str, stored: Option<SystemTime>) {
        self.change(|state| state.oldest_paused = state.oldest_paused.into_iter().chain(stored).min());
        tokio::select! {
            biased;
            () = self.until(|| !self.is_stopped()) => {}
            () = node.backoff_pause(handler, Duration::MAX) => {}
        }
    }

    /// Waits for a condition that depends on the pause or the orders.
    pub(crate) async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified(); // before the check, so that no change is missed
            if holds() {
                return;
            }
            changed.await;
        }
    }

    /// Makes the circuit's clock include the time that a test skips.
    pub(crate) fn follow_clock(&self, node: &NodeInner) {
        if let Some(clock) = node.transport.test_clock() {
            self.state.lock().test_clock.get_or_insert_with(|| clock.clone());
        }
    }

    /// The time on a clock that stops while the handler is paused.
    pub(crate) fn clock(&self) -> Instant {
        self.state.lock().clock()
    }

    pub(crate) fn message_received(&self) {
        self.unfinished.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn message_finished(&self) {
        self.unfinished.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn is_engaged(&self) -> bool {
        self.is_engaged.load(Ordering::Acquire)
    }

    /// Changes the state, and the flags that summarize it.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut CircuitState) -> T) -> T {
        let mut state = self.state.lock();
        let changed = change(&mut state);
        state.settle();
        self.is_engaged.store(state.is_engaged(), Ordering::Release);
        self.is_paused.store(state.paused.is_some(), Ordering::Release);
        changed
    }
}

#[cold]
fn paused(handler: &str) -> DeliveryError {
    DeliveryError::Unavailable(format!("the handler `{handler}{IS_PAUSED}"))
}

#[cfg(test)]
mod tests {

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_stops_the_clock_of_patience_and_the_intake_of_jobs_and_requests() {
        let (circuit, hour) = (HandlerCircuit::new(1), Duration::from_hours(1));
        let start = circuit.clock();
        for reason in ["a migration", "a longer migration"] {
            circuit.set_paused(Some(reason.into()));
            advance(hour).await;
        }
        assert!(circuit.is_stopped());
        assert!(matches!(circuit.admit_request("bill"), Err(DeliveryError::Unavailable(_))));
        circuit.set_paused(None);
        advance(hour).await;
        assert_eq!((circuit.clock() - start, circuit.is_stopped()), (hour, false));
    }

    #[test]
    fn a_held_handler_takes_requests_and_no_jobs() {
        let circuit = HandlerCircuit::new(1);
        circuit.set_held(true);
        assert_eq!((circuit.is_stopped(), circuit.admit_request("bill").is_ok()), (true, true));
        circuit.set_held(false);
        assert!(!circuit.is_stopped());
    }
}
