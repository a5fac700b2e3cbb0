//! [`Stores`] as the store of checkpoints.
use bytes::Bytes;
use convoke_core::{
    BoxFuture,
    backend::store::{InboxStore, StoreError},
};

use super::Stores;
use crate::{
    database::{Durability, SqlDatabase, SqlValue},
    records::inbox,
};

impl<D: SqlDatabase> InboxStore for Stores<D> {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        Box::pin(async move {
            let found = self.inner.lanes.read(&inbox::LOAD, &[SqlValue::Text(scope)]).await?.pop();
            Ok(found.map(|mut row| (row.bytes(0).into(), row.count(0))))
        })
    }

    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            inbox::check_size(&record)?;
            let (lanes, (statement, values)) = (&self.inner.lanes, inbox::saving(scope, &record, expected));
            let saved = lanes.write_in(&lanes.transactions, Durability::Synced, statement, &values).await?;
            saved.first().map(|row| row.count(0)).ok_or_else(StoreError::conflict)
        })
    }

    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        let values = [SqlValue::Text(scope)];
        Box::pin(async move { self.inner.lanes.write(&inbox::REMOVE, &values).await.map(drop) })
    }

    fn as_any(&self) -> Option<&(dyn std::any::Any + Send + Sync)> {
        Some(self)
    }

    fn has_one_writer(&self) -> bool {
        D::ONE_WRITER
    }
}
