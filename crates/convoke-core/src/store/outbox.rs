//! What a store of messages on their way out promises: what a handler staged is recorded with its outcome.

use std::{any::Any, fmt, time::Duration};

use bytes::Bytes;
use uuid::Uuid;

use super::{ClaimHolder, ClaimKey, SplitCommit, StoreError, StoredOutcome};
use crate::{BoxFuture, staging::partition_slot_key};

/// Records what a handler staged together with its outcome, and hands it to one relay at a time.
///
/// Rows are stored in slots, and each slot is relayed in order. Nodes call [`commit_by_key`](Self::commit_by_key), which puts each
/// row into the slot of its message's key. [`commit`](Self::commit) puts all rows into one slot: that of the checkpoint, or else
/// that of the first keyed message ([`OutboxCommit::message_slot_key`]). A store that can change rows atomically only next to their
/// record uses the record's slot for both.
///
/// # Contract
/// - `commit` records everything it is given in one atomic step, or nothing: not when the claim is fenced, not
///   when a condition of the writes does not hold, not when the slot has no room for the rows.
/// - A repeated `commit` (same claim and holder, or same call) records nothing twice: a call whose answer was
///   lost may be repeated.
/// - Rows of one slot are taken in the order of their commits, by one relay at a time: the one whose lease has not
///   run out. The lease runs by the store's own clock. `commit` takes it for the committing relay when it is free
///   and nothing lies before its rows.
/// - Each lease has a fence, and fences of one slot only grow. `settle` and `give_back` behind a newer one change
///   nothing.
/// - A row stays until it was settled. Settling the last row of a slot ends the lease; else `settle` prolongs it
///   and answers what comes next.
/// - An error of kind [`StoreErrorKind::Unavailable`](super::StoreErrorKind) means that the outcome is unknown.
pub trait OutboxStore: Send + Sync + 'static {
    /// Number of slots, from 1. Equal for all nodes.
    fn slots(&self) -> u16;
    /// The tag that the key of an application's own write carries to lie beside a record. `None`: this store takes no
    /// writes.
    fn tag(&self, routing: RoutingKey<'_>) -> Option<String> {
        let _ = routing;
        None
    }
    /// Checks that writes can join a commit beside this record.
    ///
    /// # Errors
    /// `Refused`, with what is wrong with them as a sentence.
    fn check(&self, writes: &Writes, routing: RoutingKey<'_>) -> Result<(), StoreError> {
        let _ = (writes, routing);
        Err(StoreError::refused(
            "the stores of this node take no such writes: give the app the stores that they are for, with `.stores(..)`",
        ))
    }
    /// Records an outcome or checkpoint, rows and writes in one step.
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
    /// Takes the lease of a slot, when it is free or this relay's own, and answers its oldest rows.
    fn take<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot: u16,
    ) -> BoxFuture<'a, Result<SlotState, StoreError>>;
    /// Removes rows that were stored by the broker, puts aside those that never will be, and answers what comes
    /// next.
    fn settle<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
        rows: &'a [RowResult],
    ) -> BoxFuture<'a, Result<SlotState, StoreError>>;
    /// Ends the lease, so that any relay may take the slot at once.
    fn give_back<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
    ) -> BoxFuture<'a, Result<(), StoreError>>;
}

/// The relay that asks, for which service, and its limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelaySettings {
    /// Namespace and service: its nodes relay each other's rows. Letters, digits, `.`, `-`, `_` and `:`.
    pub scope: String,
    /// The relay that asks: made anew with each start of a node.
    pub relay: Uuid,
    /// The time for which a slot is held without a call.
    pub lease: Duration,
    /// Most rows of one slot; a commit beyond that is refused.
    pub rows_max: u64,
    /// Most rows that are answered at once. At least 1.
    pub batch_max: usize,
}

/// The things that are recorded in one step.
#[derive(Debug, Clone, Copy)]
pub struct OutboxCommit<'a> {
    /// The record that says that the handler is done.
    pub record: CompletionRecord<'a>,
    /// Messages on their way out, in order.
    pub rows: &'a [StagedRow],
    /// An application's own writes.
    pub writes: &'a [Writes],
}

impl OutboxCommit<'_> {
    /// Returns the slot key of the first keyed message, or `None` if no message has a key.
    ///
    /// A store that derives a claim's slot from it keeps the messages of one key in order, whatever the idempotency keys of their
    /// commands are. [`CompletionRecord::Alone`] has the same `slot_key` for the same messages.
    #[must_use]
    pub fn message_slot_key(&self) -> Option<String> {
        self.rows.iter().find_map(StagedRow::partition).map(partition_slot_key)
    }
}

/// A record that says that a handler is done.
#[derive(Debug, Clone, Copy)]
pub enum CompletionRecord<'a> {
    /// The end of a claim.
    Claim {
        /// The record.
        key: &'a ClaimKey,
        /// The holder of the claim.
        holder: ClaimHolder,
        /// The end of the run.
        outcome: &'a StoredOutcome,
        /// For how long that is kept.
        retention: Duration,
    },
    /// The checkpoint of a node, as [`InboxStore::save`](super::InboxStore::save) takes it.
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
        /// Made anew for each commit, before the first call.
        call: Uuid,
        /// Rows with equal texts here share a slot, unless writes choose it.
        slot_key: &'a str,
    },
}

/// A record that something should lie beside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoutingKey<'a> {
    /// A claim.
    Claim(&'a ClaimKey),
    /// A node's checkpoint.
    Checkpoint(&'a str),
    /// A slot key. Equal ones share a slot, unless writes choose it.
    Text(&'a str),
}

/// A message on its way out.
#[derive(Clone, PartialEq, Eq)]
pub struct StagedRow {
    /// The id under which it is published, however often that is tried.
    pub id: Uuid,
    /// The message and how it leaves, at most [`StagedRow::BYTES_MAX`] bytes. See [`StagedRow::describe`].
    pub bytes: Bytes,
}

impl StagedRow {
    /// The largest row that is stored. Brokers take less.
    pub const BYTES_MAX: usize = 8 * 1024 * 1024;
}

impl fmt::Debug for StagedRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StagedRow({}, {} bytes)", self.id, self.bytes.len())
    }
}

/// An application's own writes, which join a commit. Only the store that they are made for knows what they are.
pub struct Writes(Box<dyn Any + Send + Sync>);

impl Writes {
    /// Writes of a type that the store knows.
    pub fn new<W: Any + Send + Sync>(writes: W) -> Self {
        Self(Box::new(writes))
    }

    /// The writes, when they are of this type.
    pub fn get<W: Any>(&self) -> Option<&W> {
        self.0.downcast_ref()
    }
}

impl fmt::Debug for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Writes")
    }
}

/// The end of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Committed {
    /// Everything is recorded, now or by an earlier call.
    Stored(CommitReceipt),
    /// Nothing is: a newer claim exists.
    Fenced,
    /// Nothing is: a condition of the writes does not hold. Another writer was faster.
    Conflict,
    /// Nothing is: the slot holds as many rows as it may.
    Full,
}

/// The places where rows were recorded, and who relays them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitReceipt {
    /// The new version of the checkpoint; 0 when there is none.
    pub version: u64,
    /// The slot of the rows.
    pub slot: u16,
    /// The number of rows that lie there now.
    pub waiting: u64,
    /// The relay of the rows.
    pub relay: RelayOwner,
}

/// The relay of rows that were just recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RelayOwner {
    /// The relay that committed, at once: it holds the slot, and nothing lies before its rows.
    Yours {
        /// Of the lease.
        fence: u64,
        /// The place of each row, in their order.
        places: Vec<String>,
    },
    /// The relay that committed, after it has taken the slot: others lie before them.
    Take,
    /// The relay that holds the slot; or there are no rows.
    Others,
}

/// A slot that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotLease {
    /// The number of the slot.
    pub slot: u16,
    /// Of the lease.
    pub fence: u64,
}

/// The state of a slot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SlotState {
    /// Rows that lie there.
    pub waiting: u64,
    /// Since when the oldest of them does.
    pub oldest: Option<Duration>,
    /// Rows that were put aside.
    pub set_aside: u64,
    /// The rows that this relay should publish now. `None`: nothing is there, or another relay holds the slot.
    pub batch: Option<RowBatch>,
}

/// Rows to be published, oldest first; never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowBatch {
    /// Of the lease.
    pub fence: u64,
    /// The rows, and where each lies.
    pub rows: Vec<(String, StagedRow)>,
}

/// A row that needs no relay any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowResult {
    /// The place of the row.
    pub place: String,
    /// Why it is put aside instead of being removed: the broker will never take it.
    pub set_aside: Option<String>,
}
