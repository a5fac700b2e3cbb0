//! The parts of a node that know nothing of its handlers.
use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tracing::warn;

use crate::{
    BoxFuture,
    backend::{
        format::NewerRecords,
        stores::Stores,
        transport::{NodeIdentity, Transport, TransportError, TransportErrorKind},
    },
    base::{
        backoff::{Backoff, shortened},
        log_limit::OutageLines,
        test_clock::Timer,
    },
    config::Config,
    runtime::{
        claim_queues::ClaimQueues, outbox::OutboxRelay, pairing::PairingGuard, problems::NodeProblems,
    },
};

/// The pause between calls to a store or broker that is unavailable.
pub(crate) const AWAY_PAUSE: Duration = Duration::from_millis(500);

/// The pauses between calls to a store that keeps failing.
const STORE_BACKOFF: Backoff = Backoff::new(AWAY_PAUSE, Duration::from_secs(2));

/// The longest time that one call to the broker may take before it is made again.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why [`NodeShared::until_answered`] stopped retrying.
#[derive(Debug)]
pub(crate) enum Unanswered {
    /// The node is stopping.
    Stopping,
    /// The broker rejected the call, and would reject it again.
    Rejected(TransportError),
}

/// Who a node is, its configuration, its broker and stores, and whether it stops.
pub(crate) struct NodeShared {
    pub(crate) identity: NodeIdentity,
    pub(crate) config: Config,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) stores: Stores,
    /// The header that names a message's tenant, if the app has tenants.
    pub(crate) tenant_header: Option<String>,
    /// The relay, when the stores have an outbox.
    pub(crate) relay: Option<OutboxRelay>,
    /// `None` if the node's store needs no pairing, or its transport keeps none.
    pub(crate) pairing: Option<Arc<PairingGuard>>,
    pub(crate) outage_lines: OutageLines,
    pub(crate) problems: Arc<NodeProblems>,
    pub(crate) newer_records: NewerRecords,
    pub(crate) claim_queues: ClaimQueues,
    /// True while jobs move from the database to the service's first broker.
    pub(crate) is_moving: AtomicBool,
    pub(crate) stopping: watch::Sender<bool>,
}

impl NodeShared {
    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Returns the pairing while it keeps the node from claiming keys and relaying.
    pub(crate) fn unpaired(&self) -> Option<&PairingGuard> {
        self.pairing.as_deref().filter(|pairing| !pairing.is_paired())
    }

    /// Waits until the node stops.
    pub(crate) async fn stopping(&self) {
        let _ = self.stopping.subscribe().wait_for(|stopping| *stopping).await; // the sender lives in self
    }

    /// The pause after the `attempts`th faulted run.
    pub(crate) fn backoff(&self, first: Duration, attempts: u32) -> Duration {
        shortened(Backoff::new(first, self.config.backoff_max).after(attempts))
    }

    /// Retries a broker call for as long as the broker is unavailable. `what` names the call in the log.
    pub(crate) async fn until_answered<'a, T>(
        &self,
        what: &'static str,
        call: impl Fn(Instant) -> BoxFuture<'a, Result<T, TransportError>>,
    ) -> Result<T, Unanswered> {
        loop {
            let error = match call(Instant::now() + CALL_TIMEOUT).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if is_permanent(error.kind()) {
                return Err(Unanswered::Rejected(error));
            }
            if let Some(calls) = self.outage_lines.retried.count() {
                warn!(%error, what, calls, "broker call failed; retrying");
            }
            if self.is_stopping() {
                return Err(Unanswered::Stopping);
            }
            self.pause(AWAY_PAUSE).await;
        }
    }

    /// Like [`pause`](Self::pause), before a handler is retried. A test can skip it.
    pub(crate) async fn backoff_pause(&self, handler: &str, pause: Duration) {
        self.wait_for(&Timer::new(self.transport.test_clock(), pause, Some(handler))).await;
    }

    /// Waits until the timer is due or the node stops.
    pub(crate) async fn wait_for(&self, timer: &Timer) {
        tokio::select! {
            () = timer.wait() => {}
            () = self.stopping() => {}
        }
    }

    /// Sleeps, but not longer than the node lives.
    pub(crate) async fn pause(&self, pause: Duration) {
        tokio::select! {
            () = sleep(pause) => {}
            () = self.stopping() => {}
        }
    }
}

/// The pause after a store's `failures`th failure. Jitter keeps waiting messages from asking again together.
pub(crate) fn store_backoff(failures: u32) -> Duration {
    shortened(STORE_BACKOFF.after(failures))
}

fn is_permanent(kind: TransportErrorKind) -> bool {
    match kind {
        TransportErrorKind::TooLarge | TransportErrorKind::Refused | TransportErrorKind::NoRoom => true,
        TransportErrorKind::NoHandler
        | TransportErrorKind::Unavailable
        | TransportErrorKind::Disconnected
        | TransportErrorKind::TimedOut => false,
    }
}
