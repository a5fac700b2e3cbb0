//! [`Stores`] as the outbox, and the slot that each message goes to.
use std::sync::Arc;

use convoke_core::{
    BoxFuture,
    backend::{
        outbox::{
            AwaitedRows, Committed, CompletionRecord, OutboxCommit, OutboxStore, RelaySettings, RoutingKey,
            RowResult, SlotLease, SlotState, SplitCommit, Writes,
        },
        projection::ProjectionStore,
        queue::QueueStore,
        store::StoreError,
    },
};
use futures_util::TryFutureExt as _;
use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::xxh3_64;

use super::{Stores, projection::SqlProjections, queue::SqlQueues};
use crate::{database::SqlDatabase, transaction::HandlerTransaction};

/// Commits that add messages to the same slot wait for each other, so there are many slots.
const SLOTS: u16 = 64;

impl<D: SqlDatabase> OutboxStore for Stores<D> {
    fn slots(&self) -> u16 {
        SLOTS
    }

    /// Any row can join a commit, so no key carries a tag.
    fn tag(&self, _: RoutingKey<'_>) -> Option<String> {
        Some(String::new())
    }

    fn check(&self, writes: &Writes, _: RoutingKey<'_>) -> Result<(), StoreError> {
        HandlerTransaction::find(std::slice::from_ref(writes), &self.inner.transactions).map(drop)
    }

    fn commit<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<Committed, StoreError>> {
        let slots = commit.rows_in_slot(slot_of(&commit));
        Box::pin(self.inner.transactions.commit(outbox, commit, slots).map_ok(SplitCommit::into_one_slot))
    }

    fn commit_by_key<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<SplitCommit, StoreError>> {
        let slots = commit.rows_by_slot(slot_of(&commit), hashed_slot);
        Box::pin(self.inner.transactions.commit(outbox, commit, slots))
    }

    fn slots_to_sweep<'a>(
        &'a self,
        outbox: &'a RelaySettings,
    ) -> BoxFuture<'a, Result<Vec<u16>, StoreError>> {
        Box::pin(self.inner.slots.with_rows(outbox))
    }

    fn take<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot: u16,
    ) -> BoxFuture<'a, Result<SlotState, StoreError>> {
        Box::pin(self.inner.slots.take(outbox, slot))
    }

    fn settle<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
        rows: &'a [RowResult],
    ) -> BoxFuture<'a, Result<SlotState, StoreError>> {
        Box::pin(self.inner.slots.settle(outbox, slot_lease, rows))
    }

    fn give_back<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.inner.slots.give_back(outbox, slot_lease))
    }

    fn drained<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { self.drained_for(outbox, &AwaitedRows::all(), deadline).await })
    }

    fn drained_for<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        awaited: &'a AwaitedRows,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let drained = timeout_at(deadline, self.inner.slots.wait_until_drained(outbox, awaited)).await;
            drained
                .map_err(|_| StoreError::unavailable("the outbox has not published its messages in time"))?
        })
    }

    fn projections(&self) -> Option<Arc<dyn ProjectionStore>> {
        Some(Arc::new(SqlProjections(self.clone())))
    }

    fn queues(&self) -> Option<Arc<dyn QueueStore>> {
        Some(Arc::new(SqlQueues(Arc::clone(&self.inner.lanes), Arc::clone(&self.inner.transactions))))
    }
}

/// The slot of a commit that is not split, and of messages without a key.
fn slot_of(commit: &OutboxCommit<'_>) -> u16 {
    match commit.record {
        CompletionRecord::Claim { key, .. } => {
            hashed_slot(&commit.message_slot_key().unwrap_or_else(|| format!("{}\0{}", key.scope, key.key)))
        }
        CompletionRecord::Checkpoint { scope: text, .. } | CompletionRecord::Alone { slot_key: text, .. } => {
            hashed_slot(text)
        }
    }
}

/// Every version must map a slot key to the same slot, or new messages would overtake stored ones.
fn hashed_slot(slot_key: &str) -> u16 {
    u16::try_from(xxh3_64(slot_key.as_bytes()) % u64::from(SLOTS)).unwrap_or_default()
}
