use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use convoke_core::{
    BoxFuture, Profile, Stores,
    backend::{
        outbox::{
            AwaitedRows, Committed, CompletionRecord as Recorded, OutboxCommit, OutboxStore, RelaySettings,
            RoutingKey, RowResult, SlotLease, SlotState, SplitCommit, Writes,
        },
        projection::ProjectionStore,
        store::{
            Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, IdempotencyStore, InboxStore, StoreError,
            StoredOutcome,
        },
    },
    health::Finding,
};
use tokio::time::Instant;

use super::{Effect, Life, projections::OutsideProjections};

/// Stores whose calls pass through a life, created by `Life::stores`.
pub struct OutsideStores {
    inner: Stores,
    life: Arc<Life>,
}

impl OutsideStores {
    pub(super) fn new(inner: Stores, life: Arc<Life>) -> Self {
        Self { inner, life }
    }

    async fn complete_outside(
        &self,
        key: &ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> Result<bool, StoreError> {
        let stored = self.inner.idempotency.complete(key, holder, outcome.clone(), retention).await?;
        if stored {
            self.life.add(Effect::Completed { key: key.clone(), outcome });
        }
        Ok(stored)
    }

    async fn commit_outside(
        &self,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
    ) -> Result<Committed, StoreError> {
        let committed = self.outbox().commit(outbox, commit).await?;
        if matches!(committed, Committed::Stored(_)) {
            self.note_committed(commit.record);
        }
        Ok(committed)
    }

    fn note_committed(&self, record: Recorded<'_>) {
        match record {
            Recorded::Claim { key, outcome, .. } => {
                self.life.add(Effect::Completed { key: key.clone(), outcome: outcome.clone() });
            }
            Recorded::Checkpoint { .. } => self.life.add(Effect::Marked),
            Recorded::Alone { .. } => {}
        }
    }

    fn outbox(&self) -> &dyn OutboxStore {
        &**self.inner.outbox.as_ref().expect("this is an outbox only when there is one inside")
    }

    async fn save_outside(&self, scope: &str, record: Bytes, old: Option<u64>) -> Result<u64, StoreError> {
        let version = self.inner.inbox.save(scope, record, old).await?;
        self.life.add(Effect::Marked);
        Ok(version)
    }
}

#[deny(clippy::missing_trait_methods)]
impl IdempotencyStore for OutsideStores {
    fn name(&self) -> &'static str {
        self.inner.idempotency.name()
    }
    fn is_shared(&self) -> bool {
        self.inner.idempotency.is_shared()
    }
    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> BoxFuture<'a, Result<Claimed, StoreError>> {
        Box::pin(self.life.try_call("claim", None, self.inner.idempotency.claim(key, claim)))
    }
    fn renew<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        lease: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.life.try_call("renew", None, self.inner.idempotency.renew(key, holder, lease)))
    }
    fn complete<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.life.try_call("complete", None, self.complete_outside(key, holder, outcome, retention)))
    }
    fn release<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        remembered: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.life.try_call("release", None, self.inner.idempotency.release(key, holder, remembered)))
    }
    fn changed<'a>(&'a self, key: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()> {
        Box::pin(self.life.call("changed", self.inner.idempotency.changed(key, wait)))
    }
    fn fingerprint<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<Option<u128>, StoreError>> {
        Box::pin(self.life.try_call("fingerprint", None, self.inner.idempotency.fingerprint(key)))
    }
    fn look<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<ClaimStatus, StoreError>> {
        Box::pin(self.life.try_call("look", None, self.inner.idempotency.look(key)))
    }
    fn flush(&self) -> BoxFuture<'_, ()> {
        self.inner.idempotency.flush()
    }
    fn ping(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.life.try_call("ping", None, self.inner.idempotency.ping()))
    }
    fn warning(&self) -> Option<String> {
        self.inner.idempotency.warning()
    }
    fn findings(&self, profile: Profile) -> BoxFuture<'_, Vec<Finding>> {
        self.inner.idempotency.findings(profile)
    }
    fn is_outage(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        self.inner.idempotency.is_outage(error)
    }
}

#[deny(clippy::missing_trait_methods)]
impl InboxStore for OutsideStores {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        Box::pin(self.life.try_call("load", None, self.inner.inbox.load(scope)))
    }
    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(self.life.try_call("save", None, self.save_outside(scope, record, expected)))
    }
    fn has_one_writer(&self) -> bool {
        self.inner.inbox.has_one_writer()
    }
    /// The test keeps even in-process stores from one life of the node to the next.
    fn outlives_node(&self) -> bool {
        true
    }
    fn as_any(&self) -> Option<&(dyn std::any::Any + Send + Sync)> {
        self.inner.inbox.as_any()
    }
    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.life.try_call("remove", None, self.inner.inbox.remove(scope)))
    }
}

#[deny(clippy::missing_trait_methods)]
impl OutboxStore for OutsideStores {
    fn slots(&self) -> u16 {
        self.outbox().slots()
    }
    fn tag(&self, routing: RoutingKey<'_>) -> Option<String> {
        self.outbox().tag(routing)
    }
    fn check(&self, writes: &Writes, routing: RoutingKey<'_>) -> Result<(), StoreError> {
        self.outbox().check(writes, routing)
    }
    fn commit<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<Committed, StoreError>> {
        Box::pin(self.life.call("commit", self.commit_outside(outbox, commit)))
    }
    fn commit_by_key<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<SplitCommit, StoreError>> {
        Box::pin(self.life.call("commit", async move {
            let committed = self.outbox().commit_by_key(outbox, commit).await?;
            if matches!(committed, SplitCommit::Stored(_)) {
                self.note_committed(commit.record);
            }
            Ok(committed)
        }))
    }
    fn slots_to_sweep<'a>(
        &'a self,
        outbox: &'a RelaySettings,
    ) -> BoxFuture<'a, Result<Vec<u16>, StoreError>> {
        Box::pin(self.life.call("take", self.outbox().slots_to_sweep(outbox)))
    }
    fn take<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot: u16,
    ) -> BoxFuture<'a, Result<SlotState, StoreError>> {
        Box::pin(self.life.call("take", self.outbox().take(outbox, slot)))
    }
    fn settle<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
        rows: &'a [RowResult],
    ) -> BoxFuture<'a, Result<SlotState, StoreError>> {
        Box::pin(self.life.call("settle", self.outbox().settle(outbox, slot_lease, rows)))
    }
    fn give_back<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.life.call("give back", self.outbox().give_back(outbox, slot_lease)))
    }
    fn drained<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.life.call("drained", self.outbox().drained(outbox, deadline)))
    }
    fn drained_for<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        awaited: &'a AwaitedRows,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.life.call("drained", self.outbox().drained_for(outbox, awaited, deadline)))
    }
    fn projections(&self) -> Option<Arc<dyn ProjectionStore>> {
        Some(Arc::new(OutsideProjections { inner: self.outbox().projections()?, life: self.life.clone() }))
    }
    fn conditions_digest(&self, writes: &[Writes]) -> Option<u64> {
        self.outbox().conditions_digest(writes)
    }
    fn queues(&self) -> Option<Arc<dyn convoke_core::backend::queue::QueueStore>> {
        self.outbox().queues()
    }
}

impl fmt::Debug for OutsideStores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OutsideStores").field("inner", &self.inner).finish_non_exhaustive()
    }
}
