//! The transactional outbox, which commits messages with a handler's outcome and then relays them to the
//! broker.
mod admin;
mod awaited_rows;
mod split_commit;

use std::{any::Any, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::Deserialize;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    projection::ProjectionStore,
    queue::QueueStore,
    store::{ClaimHolder, ClaimKey, StoreError, StoredOutcome},
    transport::PARTITION_UNKEYED,
};
use crate::BoxFuture;

pub use admin::{OutboxAdmin, OutboxPage, OutboxPart, RowInfo, WaitingRow, unknown_place};
pub use awaited_rows::AwaitedRows;
pub use split_commit::{RowsBySlot, SplitCommit};

pub(crate) const UNSUPPORTED_WRITES: &str = "this node's stores do not support these writes: set REDIS_URL, or pass the \
    matching stores to `.stores(..)`. A `TestApp` replaces the stores, so start it with `TestApp::of(app).redis()`";

/// A transactional outbox. It commits a handler's staged messages with its outcome, and serves them to one
/// relay at a time.
///
/// Rows are stored in slots, and each slot is relayed in order. Nodes call
/// [`commit_by_key`](Self::commit_by_key), which puts each row in the slot of its message's key.
/// [`commit`](Self::commit) puts all rows in one slot: the checkpoint's, or else that of the first keyed
/// message ([`OutboxCommit::message_slot_key`]). A store that can commit rows atomically only in their
/// record's slot uses that slot for both methods.
///
/// # Contract
/// - `commit` is atomic. It stores nothing if the claim is stale, a write condition fails, or the slot is
///   full.
/// - A repeated `commit` with the same claim and holder, or the same call ID, stores nothing twice. A call
///   whose response was lost can therefore be retried.
/// - A slot's rows are taken in commit order, by the one relay that holds its lease. Leases use the store's
///   clock. `commit` takes the lease for the committing relay if it is free and no earlier rows are waiting.
/// - Each lease has a fencing token, and a slot's tokens only increase. `settle` and `give_back` do nothing
///   if the token is stale.
/// - A row stays until it is settled. Settling a slot's last row ends the lease. Otherwise `settle` renews
///   the lease and returns the next rows.
/// - A batch has at most [`RelaySettings::batch_max`] rows. It should end at [`RowBatch::BYTES_MAX`], and not earlier.
/// - An error of kind [`StoreErrorKind::Unavailable`](super::store::StoreErrorKind) means that the outcome is
///   unknown.
pub trait OutboxStore: Send + Sync + 'static {
    /// Returns the number of slots. It is at least 1, and the same on all nodes.
    fn slots(&self) -> u16;
    /// Returns the tag that an application key must contain to be in this record's slot, or `None` if the
    /// store does not support application writes.
    fn tag(&self, routing: RoutingKey<'_>) -> Option<String> {
        let _ = routing;
        None
    }
    /// Checks that the writes can be committed together with this record.
    ///
    /// # Errors
    /// Returns `Refused` with a description of the problem.
    fn check(&self, writes: &Writes, routing: RoutingKey<'_>) -> Result<(), StoreError> {
        let _ = (writes, routing);
        Err(StoreError::refused(UNSUPPORTED_WRITES))
    }
    /// Atomically stores an outcome or checkpoint, the rows and the writes.
    fn commit<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<Committed, StoreError>>;
    /// Like [`commit`](Self::commit), but puts each row into the slot of its key ([`OutboxCommit::rows_by_slot`]).
    ///
    /// The contract of `commit` applies to each slot. If any slot is full, nothing is recorded.
    ///
    /// The default calls `commit`, so only the first key of a commit keeps its order. If your store wraps another one, forward
    /// this method too.
    fn commit_by_key<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<SplitCommit, StoreError>> {
        Box::pin(
            async move { Ok(SplitCommit::from_one_slot(self.commit(outbox, commit).await?, commit.rows)) },
        )
    }
    /// Returns the slots that may have waiting or quarantined rows. A sweep calls [`take`](Self::take) only for those.
    ///
    /// The default returns all slots. If your store wraps another one, forward this method too.
    fn slots_to_sweep<'a>(
        &'a self,
        outbox: &'a RelaySettings,
    ) -> BoxFuture<'a, Result<Vec<u16>, StoreError>> {
        let _ = outbox;
        Box::pin(std::future::ready(Ok((0..self.slots()).collect())))
    }
    /// Takes a slot's lease if it is free or already held by this relay, and returns the slot's oldest rows.
    fn take<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot: u16,
    ) -> BoxFuture<'a, Result<SlotState, StoreError>>;
    /// Removes the rows that the broker stored, quarantines those that it permanently rejected, and returns
    /// the next rows.
    fn settle<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
        rows: &'a [RowResult],
    ) -> BoxFuture<'a, Result<SlotState, StoreError>>;
    /// Releases the lease, so that any relay can take the slot immediately.
    fn give_back<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
    ) -> BoxFuture<'a, Result<(), StoreError>>;
    /// Waits until every row that was committed before the call, by any node, is settled. It does not wait for later rows or
    /// for quarantined ones, and it takes no lease.
    ///
    /// Fresh queries need it. It fails with `Unavailable` at the deadline, and with `Refused` by default. If your store wraps
    /// another one, forward this method too.
    fn drained<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let _ = (outbox, deadline);
        Box::pin(std::future::ready(Err(StoreError::refused(
            "this outbox cannot wait for its rows to leave",
        ))))
    }
    /// Like [`drained`](Self::drained), but it need not wait for rows that `awaited` does not include.
    ///
    /// The default calls `drained`, so any row that cannot leave fails all fresh queries. If your store wraps another one,
    /// forward this method too.
    fn drained_for<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        awaited: &'a AwaitedRows,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let _ = awaited;
        self.drained(outbox, deadline)
    }
    /// Returns a digest of the conditions in writes that conflicted. It tells a condition that never holds from contention. If
    /// your store wraps another one, forward this method too.
    #[doc(hidden)]
    fn conditions_digest(&self, _writes: &[Writes]) -> Option<u64> {
        None
    }
    /// Returns the store of projections, or `None` if this store cannot commit an application's rows with a position. It does
    /// no I/O. If your store wraps another one, forward this method too.
    fn projections(&self) -> Option<Arc<dyn ProjectionStore>> {
        None
    }
    /// Returns the table in which a service without a broker keeps its waiting work. It does no I/O. If your store wraps another
    /// one, forward this method too.
    #[doc(hidden)]
    fn queues(&self) -> Option<Arc<dyn QueueStore>> {
        None
    }
}

/// The identity and limits of a relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelaySettings {
    /// The namespace and service. Nodes with the same scope relay each other's rows. It may contain letters,
    /// digits, `.`, `-`, `_` and `:`.
    pub scope: String,
    /// The relay's ID, which is generated each time the node starts.
    pub relay: Uuid,
    /// How long a slot's lease lasts without a call.
    pub lease: Duration,
    /// The maximum number of rows in a slot. A commit that would exceed it is rejected.
    pub rows_max: u64,
    /// The maximum number of rows returned per call. At least 1.
    pub batch_max: usize,
}

/// The contents of one atomic commit.
#[derive(Debug, Clone, Copy)]
pub struct OutboxCommit<'a> {
    /// The record that marks the handler as finished.
    pub record: CompletionRecord<'a>,
    /// The outgoing messages, in order.
    pub rows: &'a [StagedRow],
    /// An application's own writes.
    pub writes: &'a [Writes],
}

impl OutboxCommit<'_> {
    /// Returns the time that this commit may take in addition to a store's usual timeout: 1 ms per row, and 1 s per 10 MB.
    #[must_use]
    pub fn extra_time(&self) -> Duration {
        let bytes: usize = self.rows.iter().map(|row| row.bytes.len()).sum();
        Duration::from_millis((self.rows.len().saturating_sub(1) + bytes / 10_000) as u64)
    }

    /// Returns the slot key of the first keyed message, or `None` if no message has a key.
    ///
    /// A store that derives a claim's slot from it keeps the messages of one key in order, whatever the idempotency keys of their
    /// commands are. [`CompletionRecord::Alone`] has the same `slot_key` for the same messages.
    #[must_use]
    pub fn message_slot_key(&self) -> Option<String> {
        self.rows.iter().find_map(StagedRow::partition).map(partition_slot_key)
    }
}

/// The record that marks the handler as finished.
#[derive(Debug, Clone, Copy)]
pub enum CompletionRecord<'a> {
    /// Completes a claim.
    Claim {
        /// The claim's key.
        key: &'a ClaimKey,
        /// The holder of the claim.
        holder: ClaimHolder,
        /// The outcome to store.
        outcome: &'a StoredOutcome,
        /// How long to keep the outcome.
        retention: Duration,
    },
    /// Saves a node's checkpoint, like [`InboxStore::save`](super::store::InboxStore::save).
    Checkpoint {
        /// The scope of the checkpoint.
        scope: &'a str,
        /// The checkpoint.
        record: &'a Bytes,
        /// The version that is replaced.
        expected: Option<u64>,
    },
    /// No record: only rows and writes are stored.
    Alone {
        /// Identifies the commit. It is generated once, before the first call.
        call: Uuid,
        /// Commits with equal slot keys use the same slot, unless their writes determine the slot.
        slot_key: &'a str,
    },
}

/// A key that determines a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoutingKey<'a> {
    /// A claim.
    Claim(&'a ClaimKey),
    /// A node's checkpoint.
    Checkpoint(&'a str),
    /// A slot key. Equal keys use the same slot, unless the writes determine the slot.
    Text(&'a str),
}

/// An outgoing message in the outbox.
#[derive(Clone, PartialEq, Eq)]
pub struct StagedRow {
    /// The message ID, which is the same for every attempt to publish it.
    pub id: Uuid,
    /// The encoded message and its delivery options, at most [`StagedRow::BYTES_MAX`] bytes. See
    /// [`StagedRow::describe`].
    pub bytes: Bytes,
}

impl StagedRow {
    /// The maximum size of a row. Brokers have lower limits.
    pub const BYTES_MAX: usize = 8 * 1024 * 1024;
}

impl fmt::Debug for StagedRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StagedRow({}, {} bytes)", self.id, self.bytes.len())
    }
}

/// Type-erased application writes that are part of a commit. Only the matching store can interpret them.
pub struct Writes(Box<dyn Any + Send + Sync>);

impl Writes {
    /// Wraps writes of a type that the store supports.
    pub fn new<W: Any + Send + Sync>(writes: W) -> Self {
        Self(Box::new(writes))
    }

    /// Returns the writes if they are a `W`.
    pub fn get<W: Any>(&self) -> Option<&W> {
        self.0.downcast_ref()
    }
}

impl fmt::Debug for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Writes")
    }
}

/// The result of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Committed {
    /// Everything was stored, by this call or an earlier one.
    Stored(CommitReceipt),
    /// Nothing was stored, because a newer claim exists.
    Fenced,
    /// Nothing was stored, because a concurrent writer made a write condition fail.
    Conflict,
    /// Nothing was stored, because the slot is full.
    Full,
}

/// Where a commit stored its rows, and which relay should publish them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitReceipt {
    /// The checkpoint's new version, or 0 if the commit had no checkpoint.
    pub version: u64,
    /// The slot of the rows.
    pub slot: u16,
    /// The number of rows now in the slot.
    pub waiting: u64,
    /// The relay that should publish the rows.
    pub relay: RelayOwner,
}

/// The relay that should publish newly committed rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RelayOwner {
    /// The committing relay can publish immediately. It holds the lease, and no earlier rows are waiting.
    Yours {
        /// The lease's fencing token.
        fence: u64,
        /// The position of each row, in order.
        places: Vec<String>,
    },
    /// The committing relay must take the slot first, because earlier rows are waiting.
    Take,
    /// Another relay holds the slot, or there are no rows.
    Others,
}

/// A lease on a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotLease {
    /// The number of the slot.
    pub slot: u16,
    /// The lease's fencing token.
    pub fence: u64,
}

/// The state of a slot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SlotState {
    /// The number of waiting rows.
    pub waiting: u64,
    /// The age of the oldest waiting row.
    pub oldest: Option<Duration>,
    /// The number of quarantined rows.
    pub set_aside: u64,
    /// The rows that this relay should publish now. `None` if the slot is empty or another relay holds it.
    pub batch: Option<RowBatch>,
}

/// Rows to be published, oldest first; never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowBatch {
    /// The lease's fencing token.
    pub fence: u64,
    /// The rows, each with its place.
    pub rows: Vec<(String, StagedRow)>,
}

impl RowBatch {
    /// A store ends a batch with the row that brings it to this many bytes.
    pub const BYTES_MAX: usize = 1024 * 1024;
}

/// The result of relaying one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowResult {
    /// The position of the row.
    pub place: String,
    /// If the broker permanently rejected the row, the reason. The row is then quarantined instead of
    /// removed.
    pub set_aside: Option<String>,
}

impl StagedRow {
    /// The partition of the message's key. `None`: the message has no key, or the row is damaged.
    pub(crate) fn partition(&self) -> Option<u8> {
        #[derive(Deserialize)]
        struct RowPartition {
            partition: u8,
        }
        let RowPartition { partition } = rmp_serde::from_slice(&self.bytes).ok()?;
        (partition != PARTITION_UNKEYED).then_some(partition)
    }
}

/// The text from which a store derives the outbox slot for the messages of a partition.
pub(crate) fn partition_slot_key(partition: u8) -> String {
    format!("partition:{partition}")
}
