//! What a node knows of a message whose runs have ended without an outcome.
use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use uuid::Uuid;

use super::{HandlerWork, batch_lanes::BatchLane};
use crate::{
    base::sync::Mutex,
    runtime::{
        circuit::{FailingMessage, FailureCount, MessageNames},
        claim::Conflicts,
        dispatch::EndpointServer,
    },
    workflow::first_run,
};

/// The unsuccessful runs of a message. It outlasts the message's claims. Dropping it removes the message from health.
pub(super) struct Reruns {
    server: EndpointServer,
    /// The same for all copies of a job.
    pub(super) id: Uuid,
    pub(super) failures: FailureCount,
    /// True if a stored count of failures is outdated.
    pub(super) is_count_current: bool,
    /// The latest error on this node.
    pub(super) error: Option<String>,
    /// The runs that met an unavailable store.
    pub(super) outages: u32,
    /// The conflicts of statements and steps. Those of the last commit are counted where it is made.
    pub(super) conflicts: Conflicts,
    /// Since when the message has made no progress on this node, on its circuit's clock.
    pub(super) stalled_since: Option<Instant>,
    /// True if the next run waits until the node has replayed its views.
    pub(super) awaits_replay: bool,
    /// The delay with which the job has gone back to its queue.
    pub(super) requeued: Option<Duration>,
    /// Where the event meets others for its retries, if its handler takes batches.
    pub(super) lane: Option<Arc<BatchLane>>,
}

impl HandlerWork {
    /// Returns the message's reruns. The first call creates them, so a message that succeeds immediately has none.
    pub(super) fn reruns(&self) -> &Mutex<Reruns> {
        self.reruns.get_or_init(|| {
            self.endpoint().circuit.follow_clock(&self.server.node);
            Box::new(Mutex::new(Reruns {
                server: self.server.clone(),
                id: first_run(&self.arrived.incoming.envelope, 0).0,
                failures: FailureCount::default(),
                is_count_current: false,
                error: None,
                outages: 0,
                conflicts: Conflicts::default(),
                stalled_since: None,
                awaits_replay: false,
                requeued: None,
                lane: None,
            }))
        })
    }

    /// Reads the message's reruns, or returns the default if it has none.
    pub(super) fn rerun<T: Default>(&self, read: impl FnOnce(&Reruns) -> T) -> T {
        self.reruns.get().map(|reruns| read(&reruns.lock())).unwrap_or_default()
    }

    /// Returns `true` if an operator has ordered that this failing message becomes a dead letter.
    pub(super) fn is_given_up(&self) -> bool {
        self.rerun(|reruns| {
            reruns.failures.attempts > 0
                && self.endpoint().circuit.gives_up(reruns.failures.first, &self.names())
        })
    }

    fn names(&self) -> MessageNames {
        MessageNames::of(&self.server.node, &self.arrived.incoming.envelope, Some(&*self.body))
    }
}

impl Reruns {
    pub(super) fn stalled_for(&self) -> Duration {
        self.stalled_since.map(|since| self.server.endpoint.circuit.clock() - since).unwrap_or_default()
    }

    /// Returns `true` if the message may stall for `delay` more.
    pub(super) fn may_stall(&mut self, delay: Duration) -> bool {
        self.stalled_since.get_or_insert_with(|| self.server.endpoint.circuit.clock());
        let failing_for = if self.server.endpoint.retries.is_patient {
            self.failures.failing_for()
        } else {
            Duration::ZERO
        };
        self.stalled_for().max(failing_for).saturating_add(delay) <= self.server.node.config.patience
    }

    /// Shows in health that the message has failed.
    pub(super) fn report(&self, work: &HandlerWork, error: String) {
        let message = FailingMessage {
            shown: format!("`{}` {}", work.arrived.incoming.name, self.id),
            names: work.names(),
            stored: work.arrived.incoming.stored,
            error,
            failed_at: Instant::now(),
            failing_for: self.failures.failing_for(),
            requeued_until: None,
        };
        work.endpoint().circuit.change(|state| state.failing.insert(self.id, message));
    }
}

impl Drop for Reruns {
    fn drop(&mut self) {
        self.server.endpoint.circuit.change(|state| state.left(self.id, self.requeued));
    }
}
