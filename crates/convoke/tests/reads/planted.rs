//! Stores with a planted fault, which show that the tests can fail.
use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use convoke::{
    BoxFuture, Stores,
    backend::{
        outbox::{
            AwaitedRows, Committed, OutboxCommit, OutboxStore, RelaySettings, RoutingKey, RowResult,
            SlotLease, SlotState, SplitCommit, Writes,
        },
        projection::{
            HistoryPage, KeptEvent, ProjectionBatch, ProjectionKey, ProjectionStore, StoredProjection,
        },
        queue::QueueStore,
        store::{StoreError, StoreErrorKind},
        transport::Position,
    },
};
use tokio::time::Instant;
use uuid::Uuid;

type Reply<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// With each of these, projections also forget the IDs that they applied, as they do after the retention. The IDs would
/// otherwise hide a broken position.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Plant {
    Nothing,
    /// A fresh query does not wait for the outbox.
    NoDrain,
    /// The outbox does not implement `drained`.
    OldOutbox,
    NoVersionCheck,
    /// The position commits after the rows, and the connection breaks between them once.
    PositionApart,
}

impl Plant {
    pub(crate) fn into_stores(self, stores: Stores) -> Stores {
        Stores {
            outbox: stores.outbox.clone().map(|inner| Arc::new(Planted { inner, plant: self }) as _),
            ..stores
        }
    }
}

struct Planted<T: ?Sized> {
    inner: Arc<T>,
    plant: Plant,
}

#[deny(clippy::missing_trait_methods)]
impl OutboxStore for Planted<dyn OutboxStore> {
    /// No fault is planted in the queues, so the bus stays in memory.
    fn conditions_digest(&self, _: &[Writes]) -> Option<u64> {
        None
    }
    fn queues(&self) -> Option<Arc<dyn QueueStore>> {
        None
    }
    fn slots(&self) -> u16 {
        self.inner.slots()
    }
    fn slots_to_sweep<'a>(&'a self, outbox: &'a RelaySettings) -> Reply<'a, Vec<u16>> {
        self.inner.slots_to_sweep(outbox)
    }
    fn tag(&self, routing: RoutingKey<'_>) -> Option<String> {
        self.inner.tag(routing)
    }
    fn check(&self, writes: &Writes, routing: RoutingKey<'_>) -> Result<(), StoreError> {
        self.inner.check(writes, routing)
    }
    fn commit<'a>(&'a self, outbox: &'a RelaySettings, commit: OutboxCommit<'a>) -> Reply<'a, Committed> {
        self.inner.commit(outbox, commit)
    }
    fn commit_by_key<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> Reply<'a, SplitCommit> {
        self.inner.commit_by_key(outbox, commit)
    }
    fn take<'a>(&'a self, outbox: &'a RelaySettings, slot: u16) -> Reply<'a, SlotState> {
        self.inner.take(outbox, slot)
    }
    fn settle<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        lease: SlotLease,
        rows: &'a [RowResult],
    ) -> Reply<'a, SlotState> {
        self.inner.settle(outbox, lease, rows)
    }
    fn give_back<'a>(&'a self, outbox: &'a RelaySettings, lease: SlotLease) -> Reply<'a, ()> {
        self.inner.give_back(outbox, lease)
    }
    fn drained<'a>(&'a self, outbox: &'a RelaySettings, deadline: Instant) -> Reply<'a, ()> {
        match self.plant {
            Plant::NoDrain => Box::pin(async { Ok(()) }),
            Plant::OldOutbox => Box::pin(async { Err(StoreError::refused("this outbox cannot wait")) }),
            _ => self.inner.drained(outbox, deadline),
        }
    }
    fn drained_for<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        awaited: &'a AwaitedRows,
        deadline: Instant,
    ) -> Reply<'a, ()> {
        match self.plant {
            Plant::NoDrain | Plant::OldOutbox => self.drained(outbox, deadline),
            _ => self.inner.drained_for(outbox, awaited, deadline),
        }
    }
    fn projections(&self) -> Option<Arc<dyn ProjectionStore>> {
        let store = Planted { inner: self.inner.projections()?, plant: self.plant };
        Some(Arc::new(PlantedProjections { store, has_broken: Arc::default() }))
    }
}

struct PlantedProjections {
    store: Planted<dyn ProjectionStore>,
    has_broken: Arc<AtomicBool>,
}

#[deny(clippy::missing_trait_methods)]
impl ProjectionStore for PlantedProjections {
    fn load<'a>(&'a self, key: &'a ProjectionKey) -> Reply<'a, Option<StoredProjection>> {
        self.store.inner.load(key)
    }
    fn list<'a>(&'a self, scope: &'a str) -> Reply<'a, Vec<StoredProjection>> {
        self.store.inner.list(scope)
    }
    fn save<'a>(&'a self, key: &'a ProjectionKey, record: &'a str, expected: Option<u64>) -> Reply<'a, u64> {
        self.store.inner.save(key, record, expected)
    }
    fn remove<'a>(&'a self, key: &'a ProjectionKey) -> Reply<'a, bool> {
        self.store.inner.remove(key)
    }
    fn begin<'a>(
        &'a self,
        key: &'a ProjectionKey,
        expected: u64,
        idle_max: Duration,
    ) -> Reply<'a, Box<dyn ProjectionBatch>> {
        let Planted { inner: store, plant } = &self.store;
        Box::pin(async move {
            loop {
                let before = store.load(key).await?.unwrap();
                let is_checked = *plant != Plant::NoVersionCheck;
                let inner = match store
                    .begin(key, if is_checked { expected } else { before.version }, idle_max)
                    .await
                {
                    Err(error) if !is_checked && error.kind() == StoreErrorKind::Conflict => continue,
                    begun => begun?,
                };
                let apart = (*plant == Plant::PositionApart).then_some(before.record);
                let (store, key, has_broken) = (store.clone(), key.clone(), self.has_broken.clone());
                return Ok(Box::new(PlantedBatch { inner, store, key, apart, has_broken }) as _);
            }
        })
    }
    fn history<'a>(&'a self, scope: &'a str, page: HistoryPage<'a>) -> Reply<'a, Vec<KeptEvent>> {
        self.store.inner.history(scope, page)
    }
    fn history_to_erase<'a>(
        &'a self,
        scope: &'a str,
        key: Option<&'a str>,
        after: Position,
    ) -> Reply<'a, Vec<KeptEvent>> {
        self.store.inner.history_to_erase(scope, key, after)
    }
    fn erase<'a>(&'a self, scope: &'a str, id: Uuid) -> Reply<'a, ()> {
        self.store.inner.erase(scope, id)
    }
    fn append<'a>(&'a self, scope: &'a str, events: &'a [KeptEvent]) -> Reply<'a, ()> {
        self.store.inner.append(scope, events)
    }
    fn history_of_key<'a>(
        &'a self,
        scope: &'a str,
        key: &'a str,
        before: Option<Position>,
        limit: usize,
    ) -> Reply<'a, Vec<KeptEvent>> {
        self.store.inner.history_of_key(scope, key, before, limit)
    }
    fn last_appended<'a>(&'a self, scope: &'a str, names: &'a [&'static str]) -> Reply<'a, u64> {
        self.store.inner.last_appended(scope, names)
    }
}

struct PlantedBatch {
    inner: Box<dyn ProjectionBatch>,
    store: Arc<dyn ProjectionStore>,
    key: ProjectionKey,
    /// The old record, if that is to be committed with the rows.
    apart: Option<String>,
    has_broken: Arc<AtomicBool>,
}

#[deny(clippy::missing_trait_methods)]
impl ProjectionBatch for PlantedBatch {
    fn applied<'a>(&'a mut self, _: &'a [Uuid]) -> Reply<'a, Vec<Uuid>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn lend(&self) -> Arc<dyn Any + Send + Sync> {
        self.inner.lend()
    }
    fn share(&mut self) -> Reply<'_, bool> {
        self.inner.share()
    }
    fn keep<'a>(&'a mut self, events: &'a [KeptEvent]) -> Reply<'a, ()> {
        self.inner.keep(events)
    }
    fn commit<'a>(self: Box<Self>, record: &'a str, _: &'a [Uuid], retention: Duration) -> Reply<'a, u64> {
        let Self { inner, store, key, apart, has_broken } = *self;
        Box::pin(async move {
            let version = inner.commit(apart.as_deref().unwrap_or(record), &[], retention).await?;
            match (has_broken.swap(true, Ordering::SeqCst), apart) {
                (false, _) => Err(StoreError::unavailable("the connection broke")),
                (true, Some(_)) => store.save(&key, record, Some(version)).await,
                (true, None) => Ok(version),
            }
        })
    }
}
