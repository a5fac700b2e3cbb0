//! The table in which a service without a broker keeps its waiting work.
//!
//! A statement compares `scope || ''` where an index that begins with the scope would be the wrong one.
use std::{sync::Arc, time::Duration};

use convoke_core::backend::{
    queue::{PAGE_BYTES, QueueCall, QueueRow, QueueStore, RowQuery},
    store::{StoreError, StoreErrorKind},
    transport::{TransportError, TransportErrorKind},
};
use serde_json::json;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    base::{
        error::{describe, ends_connection},
        statement::Statement,
    },
    database::{Durability, SqlDatabase, SqlValue, StoredRow, within},
    pool::{Lanes, lane::Access},
    transaction::Transactions,
};

/// The longest wait for a connection. It is shorter than a caller's default timeout, so that the caller learns why it failed.
const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(4);

/// Follows the error of a write that may have waited for a lock (`SQLITE_BUSY` is 5).
const ONE_WRITER: &str = ". SQLite has one writer, so if the caller holds a transaction, commit that first";

pub(crate) static SCHEMA: Statement = Statement::new(include_str!("queue/schema.sql"));

/// `$2` holds the ID and the message of each row, one after another. `$3` lists their other columns and their offsets in `$2`.
static APPEND: Statement = Statement::new(
    "INSERT INTO convoke_queue (scope, queue, name, tag, due, stored_at, id, message)
    SELECT $1, value->>0, value->>1, value->>2, CAST(value->>3 AS BIGINT), CAST(value->>4 AS BIGINT),
        substr($2, CAST(value->>5 AS INTEGER), 16), substr($2, CAST(value->>5 AS INTEGER) + 16, CAST(value->>6 AS INTEGER))
    FROM {lists} WHERE true ON CONFLICT (id, queue, scope) DO NOTHING RETURNING number, id",
);
static REMOVE: Statement = Statement::new(
    "DELETE FROM convoke_queue WHERE scope || '' = $1 AND queue || '' = $2 AND id IN ({ids}) RETURNING id",
);
/// Postgres may join a subquery with all rows if its statistics are those of an empty table. It looks an array up.
static REMOVE_BY_ARRAY: Statement = Statement::new(
    "DELETE FROM convoke_queue WHERE scope || '' = $1 AND queue || '' = $2 AND id = ANY(ARRAY({ids})) RETURNING id",
);
static FIND: Statement = Statement::new(
    "SELECT id FROM ({ids}) AS wanted
    WHERE (SELECT 1 FROM convoke_queue WHERE id = wanted.id AND queue || '' = $2 AND scope || '' = $1) = 1",
);
/// Jumps from one queue to the next in the index.
static HEADS: Statement = Statement::new(
    "WITH RECURSIVE queues (queue) AS (
        SELECT (SELECT queue FROM convoke_queue WHERE scope = $1 ORDER BY queue LIMIT 1)
        UNION ALL
        SELECT (SELECT queue FROM convoke_queue WHERE scope = $1 AND queue > queues.queue ORDER BY queue LIMIT 1)
        FROM queues WHERE queues.queue IS NOT NULL
    ) SELECT queue, (SELECT due FROM convoke_queue WHERE scope = $1 AND queue = queues.queue ORDER BY due LIMIT 1)
    FROM queues WHERE queue IS NOT NULL",
);
static COUNT: Statement = Statement::new(
    "SELECT name, count(*), min(CASE WHEN due > stored_at THEN due ELSE stored_at END) FROM convoke_queue
    WHERE scope = $1 AND queue = $2 AND due <= $3 GROUP BY name",
);

/// Selects rows in an order, and cuts the result at `$4` rows or `$5` bytes. `$2` and `$3` belong to the condition.
///
/// Postgres takes a limit that it cannot see for a small share of the rows, and then reads the index in order. The constant limit
/// repeats `PAGE_MAX`. It keeps the estimated cost low, so that Postgres does not compile the statement (JIT).
macro_rules! page {
    ($condition:literal, $order:literal $(, $offset:literal)?) => {
        Statement::new(concat!(
            "SELECT number, due, stored_at, id, queue, name, tag, message FROM (
                SELECT *, sum(length(message)) OVER (ORDER BY ", $order, ") - length(message) AS bytes_before FROM (
                    SELECT * FROM (
                        SELECT * FROM convoke_queue WHERE ", $condition, " ORDER BY ", $order, " LIMIT (SELECT $4) ", $($offset,)? "
                    ) AS next_rows LIMIT 256
                ) AS found
            ) AS page WHERE bytes_before < $5 ORDER BY ", $order
        ))
    };
}
static DUE: Statement = page!(
    "scope = $1 AND queue = $6 AND due <= $7 AND number + 0 > $8
    AND ($2 = '[]' OR name IN (SELECT value FROM {names})) AND id NOT IN ({ids})",
    "due, number"
);
static AT_ONCE: Statement = page!("scope = $1 AND due = 0 AND number > $2", "number");
static DELAYED: Statement = page!("scope = $1 AND due > 0 AND number > $2", "number");
static TAGGED: Statement = page!("scope || '' = $1 AND tag = $2 AND tag <> ''", "number", "OFFSET $3");
static BY_ID: Statement = page!("scope || '' = $1 AND id = $2", "number + 0");
static BY_NUMBER: Statement = page!("scope || '' = $1 AND number = $2", "number");

pub(super) struct SqlQueues<D: SqlDatabase>(pub(super) Arc<Lanes<D>>, pub(super) Arc<Transactions<D>>);

impl<D: SqlDatabase> SqlQueues<D> {
    async fn rows(
        &self,
        statement: &'static Statement,
        values: &[SqlValue<'_>],
    ) -> Result<Vec<StoredRow>, TransportError> {
        self.0.read(statement, values).await.map_err(failure::<D>)
    }

    /// Runs the statement by hand, to tell a write that failed from one whose result is unknown.
    async fn insert(&self, values: &[SqlValue<'_>]) -> Result<Vec<StoredRow>, TransportError> {
        let error = |kind, cause: String| {
            TransportError::new(kind, format!("failed to write to the database: {cause}"))
        };
        let not_stored = |cause: sqlx::Error| {
            let may_be_locked =
                cause.as_database_error().is_none_or(|own| own.code().as_deref() == Some("5"));
            let hint = if D::LABEL == "sqlite" && may_be_locked { ONE_WRITER } else { "" };
            error(TransportErrorKind::Unavailable, describe(&cause) + hint)
        };
        self.0.checked().await.map_err(|cause| error(TransportErrorKind::Unavailable, cause.to_string()))?;
        let by = Instant::now() + D::ANSWER_TIMEOUT.min(CONNECTION_WAIT_MAX);
        let mut connection = self.0.transactions.acquire(by).await.map_err(not_stored)?;
        connection.begin_if_needed(Access::Write(Durability::Synced)).await.map_err(not_stored)?;
        let rows = within::<D, _>(async {
            let rows = connection.fetch(&APPEND, values).await?;
            connection.commit().await.map(|()| rows)
        });
        let rows = rows.await;
        connection.noted(rows).map_err(|cause| match cause {
            sqlx::Error::Database(_) if !ends_connection(&cause) => not_stored(cause),
            _ => error(TransportErrorKind::Disconnected, describe(&cause)),
        })
    }
}

impl<D: SqlDatabase> QueueStore for SqlQueues<D> {
    fn append<'a>(&'a self, scope: &'a str, rows: &'a [QueueRow]) -> QueueCall<'a, Vec<(Uuid, u64)>> {
        Box::pin(async move {
            let (mut lists, mut packed) = (Vec::new(), Vec::new());
            for QueueRow { queue, name, id, tag, due, stored, message, .. } in rows {
                lists.push((queue, name, tag, signed(*due), stored, packed.len() + 1, message.len()));
                packed.extend_from_slice(id.as_bytes());
                packed.extend_from_slice(message);
            }
            let lists = json!(lists).to_string();
            let stored = self
                .insert(&[SqlValue::Text(scope), SqlValue::Bytes(&packed), SqlValue::Text(&lists)])
                .await?;
            stored.into_iter().map(|mut row| Ok((row.uuid(0).map_err(failure::<D>)?, row.count(0)))).collect()
        })
    }

    fn is_held_by_caller(&self) -> bool {
        self.1.is_held_by_current_task()
    }

    fn may_be_held_by_app(&self) -> bool {
        self.0.pool.size() as usize > self.0.pool.num_idle() || self.1.is_held()
    }

    fn read<'a>(&'a self, scope: &'a str, query: RowQuery<'a>, limit: usize) -> QueueCall<'a, Vec<QueueRow>> {
        Box::pin(async move {
            let (lists, mut more) = (&mut [String::new(), String::new()], Vec::new());
            let (statement, own) = match &query {
                RowQuery::Due { queue, names, except, until, after } => {
                    *lists = [json!(names).to_string(), id_list(except)];
                    more = vec![SqlValue::Text(queue), number(*until), number(*after)];
                    (&DUE, [SqlValue::Text(&lists[0]), SqlValue::Text(&lists[1])])
                }
                RowQuery::Stored { is_delayed: true, after } => (&DELAYED, [number(*after), number(0)]),
                RowQuery::Stored { is_delayed: false, after } => (&AT_ONCE, [number(*after), number(0)]),
                RowQuery::Tagged { tag, skip } => (&TAGGED, [SqlValue::Text(tag), SqlValue::count(*skip)]),
                RowQuery::Id(id) => (&BY_ID, [SqlValue::Bytes(id.as_bytes()), number(0)]),
                RowQuery::Number(wanted) => (&BY_NUMBER, [number(*wanted), number(0)]),
            };
            let limits = [SqlValue::count(limit), SqlValue::count(PAGE_BYTES)];
            let rows =
                self.rows(statement, &[&[SqlValue::Text(scope)][..], &own, &limits, &more].concat()).await?;
            rows.into_iter().map(queue_row).collect::<Result<_, _>>().map_err(failure::<D>)
        })
    }

    fn remove<'a>(
        &'a self,
        scope: &'a str,
        queue: &'a str,
        ids: &'a [Uuid],
        is_synced: bool,
    ) -> QueueCall<'a, Vec<Uuid>> {
        Box::pin(async move {
            let (lanes, ids) = (&self.0, id_list(ids));
            let durability = if is_synced { Durability::Synced } else { Durability::Async };
            let values = [SqlValue::Text(scope), SqlValue::Text(queue), SqlValue::Text(&ids)];
            let statement = if D::DIALECT.has_lateral { &REMOVE_BY_ARRAY } else { &REMOVE };
            let removed = lanes.write_in(&lanes.statements, durability, statement, &values).await;
            removed.and_then(ids_of).map_err(failure::<D>)
        })
    }

    fn find<'a>(&'a self, scope: &'a str, queue: &'a str, ids: &'a [Uuid]) -> QueueCall<'a, Vec<Uuid>> {
        Box::pin(async move {
            let found = self.rows(&FIND, &[scope, queue, &id_list(ids)].map(SqlValue::Text)).await?;
            ids_of(found).map_err(failure::<D>)
        })
    }

    fn heads<'a>(&'a self, scope: &'a str) -> QueueCall<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let rows = self.rows(&HEADS, &[SqlValue::Text(scope)]).await?;
            Ok(rows.into_iter().map(|mut row| (row.text(0), row.count(0))).collect())
        })
    }

    fn count<'a>(
        &'a self,
        scope: &'a str,
        queue: &'a str,
        until: u64,
    ) -> QueueCall<'a, Vec<(String, u64, u64)>> {
        Box::pin(async move {
            let rows =
                self.rows(&COUNT, &[SqlValue::Text(scope), SqlValue::Text(queue), number(until)]).await?;
            Ok(rows.into_iter().map(|mut row| (row.text(0), row.count(0), row.count(1))).collect())
        })
    }
}

fn queue_row(mut row: StoredRow) -> Result<QueueRow, StoreError> {
    let (number, due, stored, id) = (row.count(0), row.count(1), row.count(2), row.uuid(0)?);
    let (queue, name, tag) = (row.text(1), row.text(2), row.text(3));
    Ok(QueueRow { number, queue, name, id, tag, due, stored, message: row.bytes(4).into() })
}

fn id_list(ids: &[Uuid]) -> String {
    json!(Vec::from_iter(ids.iter().map(|id| id.simple().to_string()))).to_string()
}

fn ids_of(rows: Vec<StoredRow>) -> Result<Vec<Uuid>, StoreError> {
    rows.into_iter().map(|mut row| row.uuid(0)).collect()
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn number(number: u64) -> SqlValue<'static> {
    SqlValue::Number(signed(number))
}

fn failure<D: SqlDatabase>(error: StoreError) -> TransportError {
    if error.kind() != StoreErrorKind::Refused {
        return TransportError::new(TransportErrorKind::Unavailable, error);
    }
    let text = format!(
        "failed to use the table `convoke_queue`: {error}. If it is missing, call `Stores::migrate` as a user who may create \
         tables, or apply what `convoke sql schema --database {}` prints",
        D::LABEL
    );
    TransportError::new(TransportErrorKind::Refused, text)
}
