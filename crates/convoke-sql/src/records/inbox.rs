//! How far each handler of a node has come.
use std::time::Duration;

use bytes::Bytes;
use convoke_core::{
    BoxFuture,
    backend::store::{InboxStore, StoreError},
};

use crate::{
    Stores,
    connection::{LaneConnection, within},
    database::{Durability, SqlDatabase, SqlValue, fetch},
    error::store_error,
    statement::Statement,
};

/// The time for which a checkpoint is kept after its last write.
const RETENTION: Duration = Duration::from_secs(60 * 24 * 3600);
/// The largest checkpoint.
const CHECKPOINT_BYTES_MAX: usize = 1024 * 1024;

static LOAD: Statement =
    Statement::new("SELECT version, record FROM convoke_checkpoints WHERE scope = $1 AND keep_until > {now}");
/// Versions begin with the time, so that none comes again when a record was removed.
static CREATE: Statement = Statement::new(
    "INSERT INTO convoke_checkpoints AS c (scope, version, record, keep_until)
    VALUES ($1, {now} * 1000, $2, {now} + $3)
    ON CONFLICT (scope) DO UPDATE SET
        version = c.version + 1, record = excluded.record, keep_until = excluded.keep_until
    WHERE c.keep_until <= {now}
    RETURNING version",
);
static REPLACE: Statement = Statement::new(
    "UPDATE convoke_checkpoints SET version = version + 1, record = $2, keep_until = {now} + $3
    WHERE scope = $1 AND version = $4 AND keep_until > {now}
    RETURNING version",
);
static REMOVE: Statement =
    Statement::new("DELETE FROM convoke_checkpoints WHERE scope = $1 RETURNING version");

impl<D: SqlDatabase> InboxStore for Stores<D> {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        Box::pin(async move {
            let found = self.read(&LOAD, &[SqlValue::Text(scope)]).await.map_err(store_error)?.pop();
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
            check_size(&record)?;
            let mut transaction = self.begin_writing(Durability::Synced).await.map_err(store_error)?;
            let saved = within::<D, _>(async {
                let saved = save::<D>(&mut transaction, scope, &record, expected).await?;
                transaction.commit().await.map(|()| saved)
            });
            let saved = saved.await;
            transaction.noted(saved).map_err(store_error)?.ok_or_else(StoreError::conflict)
        })
    }

    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { self.write(&REMOVE, &[SqlValue::Text(scope)]).await.map(drop) })
    }

    fn as_any(&self) -> Option<&(dyn std::any::Any + Send + Sync)> {
        Some(self)
    }

    fn has_one_writer(&self) -> bool {
        D::ONE_WRITER
    }
}

/// Replaces a checkpoint, on a connection that may be in a transaction, and returns its new version. `None`: it has
/// another version than expected.
pub(crate) async fn save<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    scope: &str,
    record: &[u8],
    expected: Option<u64>,
) -> Result<Option<u64>, sqlx::Error> {
    let (scope, record, retention) =
        (SqlValue::Text(scope), SqlValue::Bytes(record), SqlValue::millis(RETENTION));
    let saved = match expected.map(i64::try_from) {
        None => fetch::<D>(connection, &CREATE, &[scope, record, retention]).await?,
        Some(Ok(version)) => {
            let values = [scope, record, retention, SqlValue::Number(version)];
            fetch::<D>(connection, &REPLACE, &values).await?
        }
        Some(Err(_)) => return Ok(None), // no checkpoint has come so far
    };
    Ok(saved.first().map(|row| row.count(0)))
}

pub(crate) fn check_size(record: &[u8]) -> Result<(), StoreError> {
    let (bytes, max) = (record.len(), CHECKPOINT_BYTES_MAX);
    if bytes > max {
        return Err(StoreError::refused(format!("a record of {bytes} bytes is larger than {max}")));
    }
    Ok(())
}
