use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use convoke_core::{
    BoxFuture, Profile,
    backend::{
        outbox::{
            AwaitedRows, Committed, OutboxCommit, OutboxStore, RelaySettings, RoutingKey, RowResult,
            SlotLease, SlotState, SplitCommit, Writes,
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

use super::{Call, Hooked, Hooks};

/// Defers a call until it is awaited, because an in-process store may act as soon as it is called.
fn lazy<'a, T: 'a>(call: impl FnOnce() -> Call<'a, T> + Send + 'a) -> Call<'a, T> {
    Box::pin(async move { call().await })
}

#[deny(clippy::missing_trait_methods)]
impl<H: Hooks> IdempotencyStore for Hooked<dyn IdempotencyStore, H> {
    fn name(&self) -> &'static str {
        self.inner.name()
    }
    fn is_shared(&self) -> bool {
        true
    }
    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> Call<'a, Claimed> {
        Box::pin(self.hooks.claim(key, claim, lazy(move || self.inner.claim(key, claim))))
    }
    fn renew<'a>(&'a self, key: &'a ClaimKey, holder: ClaimHolder, lease: Duration) -> Call<'a, bool> {
        Box::pin(self.hooks.renew(lazy(move || self.inner.renew(key, holder, lease))))
    }
    fn complete<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> Call<'a, bool> {
        let call = lazy(move || self.inner.complete(key, holder, outcome, retention));
        Box::pin(self.hooks.complete(key, holder, call))
    }
    fn release<'a>(&'a self, key: &'a ClaimKey, holder: ClaimHolder, remembered: Duration) -> Call<'a, ()> {
        Box::pin(self.hooks.store(lazy(move || self.inner.release(key, holder, remembered))))
    }
    fn changed<'a>(&'a self, key: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()> {
        self.inner.changed(key, wait)
    }
    fn fingerprint<'a>(&'a self, key: &'a ClaimKey) -> Call<'a, Option<u128>> {
        Box::pin(self.hooks.store(lazy(move || self.inner.fingerprint(key))))
    }
    fn look<'a>(&'a self, key: &'a ClaimKey) -> Call<'a, ClaimStatus> {
        Box::pin(self.hooks.store(lazy(move || self.inner.look(key))))
    }
    fn flush(&self) -> BoxFuture<'_, ()> {
        self.inner.flush()
    }
    fn ping(&self) -> Call<'_, ()> {
        Box::pin(self.hooks.store(lazy(|| self.inner.ping())))
    }
    fn warning(&self) -> Option<String> {
        self.inner.warning()
    }
    fn findings(&self, profile: Profile) -> BoxFuture<'_, Vec<Finding>> {
        self.inner.findings(profile)
    }
    fn is_outage(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        self.inner.is_outage(error)
    }
}

#[deny(clippy::missing_trait_methods)]
impl<H: Hooks> InboxStore for Hooked<dyn InboxStore, H> {
    fn load<'a>(&'a self, scope: &'a str) -> Call<'a, Option<(Bytes, u64)>> {
        Box::pin(self.hooks.load(lazy(move || self.inner.load(scope))))
    }
    fn save<'a>(&'a self, scope: &'a str, record: Bytes, expected: Option<u64>) -> Call<'a, u64> {
        Box::pin(self.hooks.save(scope, expected, lazy(move || self.inner.save(scope, record, expected))))
    }
    fn has_one_writer(&self) -> bool {
        self.inner.has_one_writer()
    }
    fn outlives_node(&self) -> bool {
        true
    }
    fn as_any(&self) -> Option<&(dyn std::any::Any + Send + Sync)> {
        self.inner.as_any()
    }
    fn remove<'a>(&'a self, scope: &'a str) -> Call<'a, ()> {
        Box::pin(self.hooks.remove(scope, lazy(move || self.inner.remove(scope))))
    }
}

#[deny(clippy::missing_trait_methods)]
impl<H: Hooks> OutboxStore for Hooked<dyn OutboxStore, H> {
    fn slots(&self) -> u16 {
        self.inner.slots()
    }
    fn tag(&self, routing: RoutingKey<'_>) -> Option<String> {
        self.inner.tag(routing)
    }
    fn check(&self, writes: &Writes, routing: RoutingKey<'_>) -> Result<(), StoreError> {
        self.hooks.check(&*self.inner, writes, routing)
    }
    fn commit<'a>(&'a self, outbox: &'a RelaySettings, commit: OutboxCommit<'a>) -> Call<'a, Committed> {
        Box::pin(self.hooks.store(lazy(move || self.inner.commit(outbox, commit))))
    }
    fn commit_by_key<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> Call<'a, SplitCommit> {
        Box::pin(self.hooks.commit(&*self.inner, outbox, commit))
    }
    fn slots_to_sweep<'a>(&'a self, outbox: &'a RelaySettings) -> Call<'a, Vec<u16>> {
        Box::pin(self.hooks.store(lazy(move || self.inner.slots_to_sweep(outbox))))
    }
    fn take<'a>(&'a self, outbox: &'a RelaySettings, slot: u16) -> Call<'a, SlotState> {
        Box::pin(self.hooks.store(lazy(move || self.inner.take(outbox, slot))))
    }
    fn settle<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        lease: SlotLease,
        rows: &'a [RowResult],
    ) -> Call<'a, SlotState> {
        Box::pin(self.hooks.settle(lazy(move || self.inner.settle(outbox, lease, rows))))
    }
    fn give_back<'a>(&'a self, outbox: &'a RelaySettings, lease: SlotLease) -> Call<'a, ()> {
        Box::pin(self.hooks.store(lazy(move || self.inner.give_back(outbox, lease))))
    }
    fn drained<'a>(&'a self, outbox: &'a RelaySettings, deadline: Instant) -> Call<'a, ()> {
        Box::pin(self.hooks.store(lazy(move || self.inner.drained(outbox, deadline))))
    }
    fn drained_for<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        awaited: &'a AwaitedRows,
        deadline: Instant,
    ) -> Call<'a, ()> {
        Box::pin(self.hooks.store(lazy(move || self.inner.drained_for(outbox, awaited, deadline))))
    }
    fn projections(&self) -> Option<Arc<dyn ProjectionStore>> {
        self.inner.projections()
    }
    fn conditions_digest(&self, writes: &[Writes]) -> Option<u64> {
        self.inner.conditions_digest(writes)
    }
    fn queues(&self) -> Option<Arc<dyn convoke_core::backend::queue::QueueStore>> {
        self.inner.queues()
    }
}
