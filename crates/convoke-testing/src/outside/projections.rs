//! A store of projections whose calls pass through a life.
use std::{any::Any, sync::Arc, time::Duration};

use convoke_core::{
    BoxFuture,
    backend::{
        projection::{
            HistoryPage, KeptEvent, ProjectionBatch, ProjectionKey, ProjectionStore, StoredProjection,
        },
        store::StoreError,
        transport::Position,
    },
};
use uuid::Uuid;

use super::Life;

type Call<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

pub(super) struct OutsideProjections {
    pub(super) inner: Arc<dyn ProjectionStore>,
    pub(super) life: Arc<Life>,
}

struct OutsideBatch {
    inner: Box<dyn ProjectionBatch>,
    life: Arc<Life>,
}

#[deny(clippy::missing_trait_methods)]
impl ProjectionStore for OutsideProjections {
    fn load<'a>(&'a self, key: &'a ProjectionKey) -> Call<'a, Option<StoredProjection>> {
        Box::pin(self.life.try_call("load projection", None, self.inner.load(key)))
    }
    fn list<'a>(&'a self, scope: &'a str) -> Call<'a, Vec<StoredProjection>> {
        self.inner.list(scope)
    }
    fn save<'a>(&'a self, key: &'a ProjectionKey, record: &'a str, expected: Option<u64>) -> Call<'a, u64> {
        Box::pin(self.life.try_call("save projection", None, self.inner.save(key, record, expected)))
    }
    fn remove<'a>(&'a self, key: &'a ProjectionKey) -> Call<'a, bool> {
        self.inner.remove(key)
    }
    fn begin<'a>(
        &'a self,
        key: &'a ProjectionKey,
        expected: u64,
        idle_max: Duration,
    ) -> Call<'a, Box<dyn ProjectionBatch>> {
        Box::pin(self.life.try_call("begin batch", None, async move {
            let inner = self.inner.begin(key, expected, idle_max).await?;
            Ok(Box::new(OutsideBatch { inner, life: self.life.clone() }) as _)
        }))
    }
    fn history<'a>(&'a self, scope: &'a str, page: HistoryPage<'a>) -> Call<'a, Vec<KeptEvent>> {
        Box::pin(self.life.try_call("read history", None, self.inner.history(scope, page)))
    }
    fn history_of_key<'a>(
        &'a self,
        scope: &'a str,
        key: &'a str,
        before: Option<Position>,
        limit: usize,
    ) -> Call<'a, Vec<KeptEvent>> {
        Box::pin(self.life.try_call(
            "search history",
            None,
            self.inner.history_of_key(scope, key, before, limit),
        ))
    }
    fn history_to_erase<'a>(
        &'a self,
        scope: &'a str,
        key: Option<&'a str>,
        after: Position,
    ) -> Call<'a, Vec<KeptEvent>> {
        self.inner.history_to_erase(scope, key, after)
    }
    fn erase<'a>(&'a self, scope: &'a str, id: Uuid) -> Call<'a, ()> {
        self.inner.erase(scope, id)
    }
    fn append<'a>(&'a self, scope: &'a str, events: &'a [KeptEvent]) -> Call<'a, ()> {
        Box::pin(self.life.try_call("append history", None, self.inner.append(scope, events)))
    }
    fn last_appended<'a>(&'a self, scope: &'a str, names: &'a [&'static str]) -> Call<'a, u64> {
        Box::pin(self.life.try_call("last appended", None, self.inner.last_appended(scope, names)))
    }
}

#[deny(clippy::missing_trait_methods)]
impl ProjectionBatch for OutsideBatch {
    fn applied<'a>(&'a mut self, ids: &'a [Uuid]) -> Call<'a, Vec<Uuid>> {
        self.inner.applied(ids)
    }
    fn lend(&self) -> Arc<dyn Any + Send + Sync> {
        self.inner.lend()
    }
    fn share(&mut self) -> Call<'_, bool> {
        self.inner.share()
    }
    fn keep<'a>(&'a mut self, events: &'a [KeptEvent]) -> Call<'a, ()> {
        self.inner.keep(events)
    }
    fn commit<'a>(
        self: Box<Self>,
        record: &'a str,
        applied: &'a [Uuid],
        retention: Duration,
    ) -> Call<'a, u64> {
        let Self { inner, life } = *self;
        Box::pin(async move {
            life.try_call("commit batch", None, inner.commit(record, applied, retention)).await
        })
    }
}
