//! Checkpoints: the progress of each handler of a node.
use std::time::Duration;

use convoke_core::backend::store::StoreError;

use crate::{
    base::statement::Statement,
    database::{SqlDatabase, SqlValue},
    pool::connection::LaneConnection,
};

/// The time for which a checkpoint is kept after its last write.
const RETENTION: Duration = Duration::from_secs(60 * 24 * 3600);
/// The largest checkpoint.
const CHECKPOINT_BYTES_MAX: usize = 1024 * 1024;

pub(crate) static LOAD: Statement =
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
pub(crate) static REMOVE: Statement =
    Statement::new("DELETE FROM convoke_checkpoints WHERE scope = $1 RETURNING version");

/// Replaces a checkpoint, on a connection that may be in a transaction, and returns its new version. Returns `None`
/// if its version is not the expected one.
pub(crate) async fn save<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    scope: &str,
    record: &[u8],
    expected: Option<u64>,
) -> Result<Option<u64>, sqlx::Error> {
    let (statement, values) = saving(scope, record, expected);
    Ok(connection.fetch(statement, &values).await?.first().map(|row| row.count(0)))
}

/// The statement of [`save`] and its values. It returns the new version, or no row.
pub(crate) fn saving<'a>(
    scope: &'a str,
    record: &'a [u8],
    expected: Option<u64>,
) -> (&'static Statement, Vec<SqlValue<'a>>) {
    let mut values = vec![SqlValue::Text(scope), SqlValue::Bytes(record), SqlValue::millis(RETENTION)];
    let Some(version) = expected else { return (&CREATE, values) };
    values.push(SqlValue::Number(i64::try_from(version).unwrap_or(-1))); // no checkpoint has it
    (&REPLACE, values)
}

pub(crate) fn check_size(record: &[u8]) -> Result<(), StoreError> {
    let (bytes, max) = (record.len(), CHECKPOINT_BYTES_MAX);
    if bytes > max {
        return Err(StoreError::refused(format!("a record of {bytes} bytes is larger than {max}")));
    }
    Ok(())
}
