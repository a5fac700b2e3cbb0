//! The way out of the outbox: what a commit recorded is published at once, and what a dead node left behind by
//! whoever finds it.
mod active_drains;
mod direct;
mod drain;
mod event_batch;
mod lag;
mod row;
mod task;
mod unit_of_work;

use std::{fmt, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout, timeout_at},
};
use tracing::{debug, warn};
use uuid::Uuid;

use crate::{
    backend::{
        outbox::{
            AwaitedRows, CommitReceipt, CompletionRecord, OutboxCommit, OutboxStore, RelayOwner,
            RelaySettings, RoutingKey, RowBatch, SplitCommit, StagedRow,
        },
        store::StoreError,
        transport::{NodeIdentity, TransportHealth},
    },
    base::{log_limit::LogLimit, sync::Mutex},
    config::Config,
    message::error::DeliveryError,
    runtime::{
        problems::{Dependency, ProblemCode, Subject},
        shared::NodeShared,
        staging::StagedMessages,
    },
};
use active_drains::ActiveDrains;
pub use lag::OutboxLag;
use lag::SlotLags;
pub(crate) use task::RelayTask;
use unit_of_work::UnrelayedRows;
pub(crate) use unit_of_work::{CommitError, Conflict, RecordedUnit, UnitOfWork};

/// The longest time that a small commit may take. The caller's deadline does not shorten it: the handler has run.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most bytes that the staged messages of one attempt may take in the outbox.
const STAGED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The time for which an answer waits for the broker to take what it staged, so that what its receiver sends next comes
/// behind it. It does not wait while the broker is known to be away, or when its rows queue behind others.
const RELAYED_WAIT: Duration = Duration::from_millis(250);

/// The most rows in a slot before its commits get backpressure.
const UNTHROTTLED_ROWS_MAX: u64 = 256;
/// The delay of an answer for each row beyond [`UNTHROTTLED_ROWS_MAX`], up to [`RELAYED_WAIT`] in all.
const BACKPRESSURE_PER_ROW: Duration = Duration::from_micros(250);

/// Commits whose rows wait for the relay's attention. What finds no place here is found by a sweep.
const NOTICES_MAX: usize = 4096;

/// Most rows that are published with one lease's step.
const BATCH_MAX: usize = 128;

/// A node's relay: one task, and what the rest of the node knows of it.
pub(crate) struct OutboxRelay {
    pub(crate) store: Arc<dyn OutboxStore>,
    outbox: RelaySettings,
    sweep_every: Duration,
    waiting_max: u64,
    lags: SlotLags,
    active_drains: ActiveDrains,
    /// When this relay last gave a slot back because the broker did not take its rows.
    gave_back: Mutex<Option<Instant>>,
    /// Limits the log lines about batches that were not settled.
    unsettled: LogLimit,
    notices: mpsc::Sender<RowsNotice>,
    inbox: Mutex<Option<mpsc::Receiver<RowsNotice>>>, // until the task has it
}

/// Rows that were just recorded, or that a sweep has found.
struct RowsNotice {
    slot: u16,
    /// The rows that can be published without asking the store.
    batch: Option<HeldRows>,
    /// Told when the broker has them.
    relayed: Option<oneshot::Sender<()>>,
}

/// The first rows of a slot whose lease this relay holds.
struct HeldRows {
    batch: RowBatch,
    /// When the lease was asked for.
    since: Instant,
    /// How long the oldest row had waited by then. `None` for rows that were just recorded, which nobody has published.
    waited: Option<Duration>,
}

impl OutboxRelay {
    pub(crate) fn new(store: Arc<dyn OutboxStore>, identity: &NodeIdentity, config: &Config) -> Self {
        let (notices, inbox) = mpsc::channel(NOTICES_MAX);
        let waiting_max = u64::try_from(config.outbox_max).unwrap_or(u64::MAX);
        let outbox = RelaySettings {
            scope: identity.service_scope(),
            relay: Uuid::now_v7(),
            lease: config.lease,
            rows_max: waiting_max,
            batch_max: BATCH_MAX,
        };
        let (lags, sweep_every) = (SlotLags::new(store.slots()), config.outbox_sweep);
        let inbox = Mutex::new(Some(inbox));
        let active_drains = ActiveDrains::new(store.slots());
        Self {
            store,
            outbox,
            sweep_every,
            waiting_max,
            lags,
            active_drains,
            gave_back: Mutex::default(),
            unsettled: LogLimit::default(),
            notices,
            inbox,
        }
    }

    /// The lag of the outbox, as far as this node knows.
    pub(crate) fn lag(&self) -> OutboxLag {
        self.lags.total()
    }

    /// Returns `true` if an application's own writes can join a commit.
    pub(crate) fn takes_writes(&self) -> bool {
        self.store.tag(RoutingKey::Text("")).is_some()
    }

    /// Waits until every awaited row that is committed now has left.
    pub(crate) async fn drained(&self, awaited: &AwaitedRows, deadline: Instant) -> Result<(), StoreError> {
        self.store.drained_for(&self.outbox, awaited, deadline).await
    }

    /// Refuses new work while more waits than may.
    pub(crate) fn admit(&self) -> Result<(), DeliveryError> {
        let waiting = self.lags.waiting();
        if waiting < self.waiting_max {
            return Ok(());
        }
        Err(DeliveryError::Unavailable(format!("outbox: {waiting} messages are waiting for the broker")))
    }

    /// The outbox's entry in health, if it has a problem.
    pub(crate) fn problem(&self) -> Option<Dependency> {
        let OutboxLag { waiting, set_aside, .. } = self.lag();
        if waiting >= self.waiting_max {
            let text = format!("{waiting} messages are waiting for the broker, and new ones are rejected");
            return Some(Subject::Outbox.problem(ProblemCode::OutboxFull, text));
        }
        let text =
            format!("{set_aside} messages were quarantined, because the broker rejects them permanently");
        (set_aside > 0).then(|| Subject::Outbox.problem(ProblemCode::OutboxQuarantined, text))
    }

    /// Records in one step.
    pub(crate) async fn commit(&self, commit: OutboxCommit<'_>) -> Result<SplitCommit, StoreError> {
        // An empty slot takes any one commit: it would else wait for ever.
        let rows_max = self.outbox.rows_max.max(commit.rows.len() as u64);
        let outbox = RelaySettings { rows_max, ..self.outbox.clone() };
        let committed =
            timeout(COMMIT_TIMEOUT + commit.extra_time(), self.store.commit_by_key(&outbox, commit)).await;
        let committed = committed.unwrap_or_else(|_| Err(StoreError::unavailable("the commit timed out")))?;
        if let SplitCommit::Stored(slots) = &committed
            && !commit.rows.is_empty()
        {
            for (receipt, _) in slots {
                self.lags.note_waiting(receipt.slot, receipt.waiting);
            }
        }
        Ok(committed)
    }

    /// Gets rows that were just recorded published. Returns when they are, or when that takes too long: they are
    /// recorded, and will be.
    async fn publish_recorded(&self, node: &NodeShared, recorded: UnrelayedRows) {
        let UnrelayedRows { slots, since } = recorded;
        let (mut backlog, mut drains) = (0, Vec::new());
        for (CommitReceipt { slot, waiting, relay, .. }, rows) in slots {
            let batch = match relay {
                RelayOwner::Others => {
                    backlog = waiting.max(backlog);
                    continue;
                }
                // After a long commit, too little of the lease is left.
                RelayOwner::Yours { fence, places } if since.elapsed() < self.outbox.lease / 2 => {
                    // Settling this batch returns the next one.
                    let rows = places.into_iter().zip(rows).take(BATCH_MAX).collect();
                    Some(HeldRows { batch: RowBatch { fence, rows }, since, waited: None })
                }
                RelayOwner::Yours { .. } | RelayOwner::Take => None,
            };
            let (relayed, finished) = oneshot::channel();
            match self.notices.try_send(RowsNotice { slot, batch, relayed: Some(relayed) }) {
                Ok(()) => drains.push(finished),
                Err(_) => debug!(slot, "the relay is busy: a sweep will find the rows"),
            }
        }
        let relayed = async {
            if !drains.is_empty() && node.transport.health() == TransportHealth::Up {
                let _ = timeout(RELAYED_WAIT, join_all(drains)).await; // late or not, they are recorded
            }
        };
        join(relayed, apply_backpressure(node, backlog)).await;
    }

    fn take_inbox(&self) -> Option<mpsc::Receiver<RowsNotice>> {
        self.inbox.lock().take()
    }
}

/// Delays an answer whose slot has a backlog. The messages of one key leave one by one, so the callers of a hot key would else fill the outbox.
async fn apply_backpressure(node: &NodeShared, waiting: u64) {
    let excess = u32::try_from(waiting.saturating_sub(UNTHROTTLED_ROWS_MAX)).unwrap_or(u32::MAX);
    if excess > 0 && node.transport.health() == TransportHealth::Up {
        sleep(RELAYED_WAIT.min(BACKPRESSURE_PER_ROW * excess)).await;
    }
}

impl fmt::Debug for OutboxRelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OutboxRelay").field("outbox", &self.outbox).finish_non_exhaustive()
    }
}

/// The messages that a handler staged, as rows.
pub(crate) fn rows_of(staging: &StagedMessages) -> Result<Vec<StagedRow>, StoreError> {
    let mut bytes = 0;
    let row = |staged| {
        let row = StagedRow::of(staged).map_err(StoreError::refused)?;
        bytes += row.bytes.len();
        if bytes > STAGED_BYTES_MAX {
            return Err(StoreError::refused(
                "the staged messages are larger than the limit for one attempt (256 MiB): split the work into several commands",
            ));
        }
        Ok(row)
    };
    staging.messages.iter().map(row).collect()
}

impl NodeShared {
    /// Records what a handler staged, when there is no record of the handler's own to go with. `false`: the store
    /// is away, and the broker may take it as well, since no outcome depends on it.
    pub(crate) async fn append_staged(&self, staging: &StagedMessages) -> Result<bool, DeliveryError> {
        let slot_key = staging.slot_key();
        let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: &slot_key };
        match UnitOfWork::new(record, staging)?.commit(self).await {
            Ok(recorded) => {
                self.relay_rows(recorded).await;
                Ok(true)
            }
            Err(CommitError::Unavailable(error)) if staging.writes.is_empty() => {
                // If it is recorded after all, the relay publishes it under the same ids.
                if let Some(requests) = self.outage_lines.past_outbox.count() {
                    warn!(requests, %error, "the outbox is unavailable; publishing staged messages directly");
                }
                Ok(false)
            }
            Err(error) => {
                if let CommitError::Refused(error) | CommitError::Unavailable(error) = &error
                    && let Some(requests) = self.outage_lines.unstored.count()
                {
                    warn!(requests, %error, "failed to store staged messages");
                }
                Err(error.into())
            }
        }
    }

    /// Publishes what waits and nobody else publishes, while the broker takes it. Answers how many messages stay:
    /// those that other nodes are publishing are among them.
    pub(crate) async fn drain_outbox(&self, deadline: Instant) -> u64 {
        let Some(relay) = &self.relay else { return 0 };
        let deadline = deadline.max(Instant::now() + LAST_SWEEP_MIN);
        let _ = timeout_at(deadline, self.drain_all_slots(relay)).await; // late or not, what is recorded stays so
        relay.lag().waiting
    }
}

/// The time that a stopping node has for its last sweep at least, however late it is.
const LAST_SWEEP_MIN: Duration = Duration::from_millis(250);
