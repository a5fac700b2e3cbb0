//! Holds a handler's work back while its dependency is down, or while an operator has paused it (ADR 41).
//!
//! - `state` decides which message may start, from the attempts that failed and succeeded.
//! - `failing` decides whether a message is itself the problem.
//! - `tracked` is one message's side of both.
//! - `problems` describes them for health.
mod failing;
mod problems;
mod state;
mod tracked;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::SystemTime,
};

use tokio::time::Instant;

use crate::{base::sync::Mutex, message::error::DeliveryError};
pub(crate) use problems::handler_problems;
use state::CircuitState;
pub(crate) use state::Stage;
pub(crate) use tracked::{TrackedMessage, Verdict};

/// The circuit breaker of one handler on one node. While all is well, a message only touches its atomics.
#[derive(Debug, Default)]
pub(crate) struct HandlerCircuit {
    is_paused: AtomicBool,
    /// True unless every message may start immediately and none is failing.
    is_engaged: AtomicBool,
    /// Numbers messages and failures. It shows whether an attempt started after a failure.
    sequence: AtomicU64,
    /// The stored messages that this node has received for the handler and not finished.
    unfinished: AtomicU64,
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
    /// Pauses the handler for this reason, or resumes it. Running attempts finish.
    pub(crate) fn set_paused(&self, reason: Option<Arc<str>>) {
        self.change(|state| state.set_paused(reason));
    }

    /// Makes stored messages wait as in a pause, while requests are still admitted.
    pub(crate) fn set_held(&self, is_held: bool) {
        self.change(|state| state.is_held = is_held);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Acquire)
    }

    pub(crate) fn status(&self) -> CircuitStatus {
        let state = self.state.lock();
        CircuitStatus {
            paused: state.paused.as_ref().map(|(reason, _)| reason.clone()),
            failing_since: state.failing_since(),
            // A leader also runs jobs that other nodes have received.
            waiting: self.unfinished.load(Ordering::Relaxed).max(state.failing.len() as u64),
            last_error: state.last_failed().map(|message| message.error.clone()),
        }
    }

    /// Rejects a request while the handler is paused.
    pub(crate) fn admit_request(&self, handler: &str) -> Result<(), DeliveryError> {
        if self.is_paused() { Err(paused(handler)) } else { Ok(()) }
    }

    /// The number of further jobs that the handler can use now, or `None` if it sets no limit.
    pub(crate) fn job_room(&self) -> Option<usize> {
        if self.is_engaged() { self.state.lock().job_room() } else { None }
    }

    /// Returns `true` if a new message would have to wait for its turn.
    pub(crate) fn has_queue(&self) -> bool {
        self.is_engaged() && self.state.lock().has_queue()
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

    fn is_engaged(&self) -> bool {
        self.is_engaged.load(Ordering::Acquire)
    }

    fn next_number(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Changes the state, and wakes the messages that may be able to start.
    fn change<T>(&self, change: impl FnOnce(&mut CircuitState) -> T) -> T {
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
    DeliveryError::Unavailable(format!("the handler `{handler}` is paused"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_stops_the_clock_of_patience_and_the_intake_of_jobs_and_requests() {
        let (circuit, hour) = (HandlerCircuit::default(), Duration::from_hours(1));
        let start = circuit.clock();
        for reason in ["a migration", "a longer migration"] {
            circuit.set_paused(Some(reason.into()));
            advance(hour).await;
        }
        assert_eq!(circuit.job_room(), Some(0));
        assert!(matches!(circuit.admit_request("bill"), Err(DeliveryError::Unavailable(_))));
        circuit.set_paused(None);
        advance(hour).await;
        assert_eq!((circuit.clock() - start, circuit.job_room()), (hour, None));
    }

    #[test]
    fn a_held_handler_takes_requests_and_no_jobs() {
        let circuit = HandlerCircuit::default();
        circuit.set_held(true);
        assert_eq!((circuit.job_room(), circuit.admit_request("bill").is_ok()), (Some(0), true));
        circuit.set_held(false);
        assert_eq!(circuit.job_room(), None);
    }
}
