//! One stored message on its way through its handler's circuit.
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::sync::Notify;
use tracing::info;

use super::{HandlerCircuit, Stage, failing::FailingMessage, state::WaitingMessage};
use crate::{
    backend::transport::Incoming,
    base::test_clock::Timer,
    config::edition::ATTEMPTS_2027,
    runtime::{context::Context, dispatch::EndpointServer},
};

/// The interval between the log lines about one outage of one handler.
const LOG_EVERY: Duration = Duration::from_mins(5);

/// Waits for a message's turns, and reports how its attempts end. Dropping it removes the message from the circuit.
pub(crate) struct TrackedMessage<'a> {
    server: &'a EndpointServer,
    incoming: &'a Incoming,
    /// Zero until the circuit has to know the message.
    id: u64,
    /// The circuit's sequence number when the current attempt started.
    started: u64,
    runs: u32,
    /// True while the current attempt counts towards the circuit's limit.
    is_limited: bool,
}

/// What follows a failed attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The message has used up its attempts.
    Exhausted,
    Retry,
    /// The message is retried, and no other is succeeding either. The log should say so if `is_log_due`.
    Outage {
        is_log_due: bool,
    },
}

impl<'a> TrackedMessage<'a> {
    pub(crate) fn new(server: &'a EndpointServer, incoming: &'a Incoming) -> Self {
        if let Some(clock) = server.node.transport.test_clock() {
            server.endpoint.circuit.state.lock().test_clock.get_or_insert_with(|| clock.clone());
        }
        Self { server, incoming, id: 0, started: 0, runs: 0, is_limited: false }
    }

    fn circuit(&self) -> &'a HandlerCircuit {
        &self.server.endpoint.circuit
    }

    /// Returns `true` if the handler waits for outages to end. Otherwise every failure counts as an attempt.
    pub(crate) fn is_patient(&self) -> bool {
        let config = &self.server.node.config;
        config.edition.is_2027()
            && config.attempts_max == ATTEMPTS_2027
            && !config.is_set("attempts_max")
            && self.server.endpoint.info.options.attempts.is_none()
    }

    fn id(&mut self) -> u64 {
        if self.id == 0 {
            self.id = self.circuit().next_number();
        }
        self.id
    }

    /// Waits until the message may pass. Returns `false` if the node stops first.
    pub(crate) async fn turn(&mut self, stage: Stage) -> bool {
        let circuit = self.circuit();
        self.end_attempt(false);
        if circuit.is_engaged() && !Box::pin(self.wait(stage)).await {
            return false;
        }
        self.started = circuit.sequence.load(Ordering::Relaxed);
        self.runs = self.runs.saturating_add(1);
        true
    }

    async fn wait(&mut self, stage: Stage) -> bool {
        let circuit = self.circuit();
        if circuit.state.lock().has_queue() {
            let (id, wake) = (self.id(), Arc::new(Notify::new()));
            let (position, stored) =
                (self.incoming.position.map_or(0, |at| at.sequence), self.incoming.stored);
            let waiter = WaitingMessage { id, stage, runs: self.runs, position, stored, wake: wake.clone() };
            circuit.change(|state| state.waiters.push(waiter));
            while let Err(again_in) = self.try_pass(stage) {
                let (clock, handler) =
                    (self.server.node.transport.test_clock(), &*self.server.endpoint.info.title);
                let timer = Timer::new(clock, again_in, Some(handler));
                tokio::select! {
                    biased;
                    () = self.server.node.stopping() => return false,
                    () = wake.notified() => {}
                    () = timer.wait() => {}
                }
            }
        }
        if let Some(message) = circuit.state.lock().failing.get_mut(&self.id) {
            message.is_suspect |= std::mem::take(&mut message.was_passed);
        }
        true
    }

    /// Passes if it is this message's turn. Otherwise returns the time until the next look.
    fn try_pass(&mut self, stage: Stage) -> Result<(), Duration> {
        let (circuit, id) = (self.circuit(), self.id);
        let mut state = circuit.state.lock();
        let now = state.now();
        match state.first(stage).filter(|first| first.id == id).and_then(|_| state.opens_at(stage, now)) {
            Some(at) if at <= now => self.is_limited = state.pass(id, stage, now),
            again_at => return Err(again_at.map_or(Duration::MAX, |at| at - now)),
        }
        drop(state);
        circuit.change(|_| {});
        Ok(())
    }

    /// Lets the next attempt start. `has_called` is `true` if this one may have reached the dependency.
    pub(crate) fn end_attempt(&mut self, has_called: bool) {
        if std::mem::take(&mut self.is_limited) {
            self.circuit().change(|state| state.end_attempt(has_called));
        }
    }

    /// Gives up the message's turn, or its place in the queue, after its attempt or its wait was cancelled.
    pub(crate) fn leave_queue(&mut self) {
        self.end_attempt(false);
        if self.id != 0 {
            self.circuit().change(|state| state.waiters.retain(|waiter| waiter.id != self.id));
        }
    }

    /// Reports an attempt that completed or finished a step. A message that got past its own failure starts afresh.
    pub(crate) fn progressed(&self, cx: &Context, is_completed: bool) {
        if !self.circuit().is_engaged() {
            return;
        }
        let did_work = is_completed && !cx.only_replayed_steps();
        let got_past = |step: Option<&str>| step.map_or(is_completed, |step| cx.has_run_step(step));
        let has_recovered = self.circuit().change(|state| {
            let timeout = self.server.endpoint.timeout;
            let has_recovered =
                state.was_logged() & state.succeeded(self.started, timeout, did_work, got_past);
            state.failing.remove(&self.id);
            has_recovered
        });
        if has_recovered {
            info!(handler = self.server.endpoint.info.title, "a failing handler is succeeding again");
        }
    }

    /// Shows in health that the message named `shown` has failed, in a workflow `step` or outside steps.
    pub(crate) fn report_failure(&mut self, shown: String, step: Option<String>, error: String) {
        let (circuit, id) = (self.circuit(), self.id());
        circuit.change(|state| {
            let now = state.clock();
            let message =
                state.failing.entry(id).or_insert(FailingMessage::new(shown, self.incoming.stored, now));
            (message.step, message.error) = (step, error);
            (message.failure, message.failed_at) = (circuit.next_number(), now);
        });
    }

    /// Reports a failed attempt, and counts it.
    pub(crate) fn failed(&mut self, shown: String, step: Option<String>, error: String) -> Verdict {
        self.report_failure(shown, step, error);
        let (circuit, id, is_patient) = (self.circuit(), self.id, self.is_patient());
        let (attempts_max, in_flight_max) =
            (self.server.endpoint.attempts_max, self.server.node.config.in_flight_max);
        circuit.change(|state| {
            if !is_patient {
                Verdict::Retry
            } else if state.failed(id, attempts_max, in_flight_max) {
                Verdict::Exhausted
            } else if state.failing_since().is_some() {
                Verdict::Outage { is_log_due: state.is_log_due(LOG_EVERY) }
            } else {
                Verdict::Retry
            }
        })
    }
}

impl Drop for TrackedMessage<'_> {
    fn drop(&mut self) {
        self.leave_queue();
        if self.id != 0 {
            self.circuit().change(|state| state.failing.remove(&self.id));
        }
    }
}
