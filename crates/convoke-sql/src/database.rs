//! What the stores need of a database.
pub(crate) mod check;
pub(crate) mod interrupt;
pub(crate) mod row_security;
pub(crate) mod sqlite_file;

use std::time::Duration;

use convoke_core::{
    BoxFuture,
    backend::{
        outbox::{RelaySettings, RowsBySlot},
        store::StoreError,
    },
};
use sqlx::{Connection, Database, Pool, Row, SqlStr, TypeInfo, ValueRef, pool::PoolOptions};
use tokio::time::timeout;
use uuid::Uuid;

use crate::base::{
    config::Config,
    error::{NO_RESPONSE, POOLER_HINT, unavailable},
    statement::Dialect,
};
use check::Examined;
use interrupt::Interrupt;

/// The longest time that a transaction may be idle while it holds locks on Convoke's tables. Its process is frozen or cut off then,
/// and Postgres ends it.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(3);
/// The longest time that a statement waits for a lock on Convoke's tables in Postgres.
///
/// It is well below [`IDLE_MAX`]. So the waiting transactions of a frozen node give up, and do not hold the lock one after another.
pub(crate) const LOCK_WAIT_MAX: Duration = Duration::from_secs(1);

pub(crate) type ConnectOptions<D> = <<D as Database>::Connection as Connection>::Options;

/// A supported database: [`Postgres`](sqlx::Postgres) with the `postgres` feature, or
/// [`Sqlite`](sqlx::Sqlite) with the `sqlite` feature.
#[diagnostic::on_unimplemented(
    message = "Convoke has no stores on `{Self}`",
    note = "`sqlx::Postgres` is one with the feature `postgres`, and `sqlx::Sqlite` with the feature `sqlite`"
)]
pub trait SqlDatabase: Database + Sized {
    #[doc(hidden)]
    const DIALECT: Dialect;
    /// The name in logs and health.
    #[doc(hidden)]
    const LABEL: &'static str;
    /// The longest time that one call of the stores may take.
    #[doc(hidden)]
    const ANSWER_TIMEOUT: Duration;
    /// True if one transaction writes at a time, and keeps all others waiting.
    #[doc(hidden)]
    const ONE_WRITER: bool;
    /// True if the `WITH` of a statement can change other tables.
    #[doc(hidden)]
    const WRITES_IN_WITH: bool;
    /// True if other machines reach the database.
    #[doc(hidden)]
    const SHARED: bool;

    /// The number of the stores' own connections for each kind of work.
    #[doc(hidden)]
    fn shares(config: &Config) -> Option<ConnectionShares>;
    /// The options of the stores' own pools. SQLite's writer watches the interrupt.
    #[doc(hidden)]
    fn pool_options(pool: &Pool<Self>, interrupt: &Interrupt) -> PoolOptions<Self>;
    /// Has the connection watch a new interrupt, if the database runs in this process.
    #[doc(hidden)]
    fn make_interruptible(
        _connection: &mut Self::Connection,
    ) -> Option<BoxFuture<'_, Result<Interrupt, sqlx::Error>>> {
        None
    }
    /// The options of the stores' own connections.
    #[doc(hidden)]
    fn connect_options(options: &ConnectOptions<Self>) -> ConnectOptions<Self>;
    /// The host that connections go to, if they use the network.
    #[doc(hidden)]
    fn host(_options: &ConnectOptions<Self>) -> Option<&str> {
        None
    }
    /// Returns `true` if the connection has prepared statements that the server can list.
    #[doc(hidden)]
    fn has_cached_statements(_connection: &Self::Connection) -> bool {
        false
    }
    /// Compares the server with what nodes need.
    #[doc(hidden)]
    fn examine<'a>(pool: &'a Pool<Self>, config: &'a Config) -> BoxFuture<'a, Result<Examined, sqlx::Error>>;
    /// The statement that begins a transaction of the stores. The database may end it after it was idle for `idle_max`.
    #[doc(hidden)]
    fn begin(durability: Durability, idle_max: Duration) -> SqlStr;
    /// The statement that begins a handler's transaction. It fails if the server is read-only. With `checks_client`, closing the
    /// connection ends a running statement.
    #[doc(hidden)]
    fn begin_for_handler(idle_max: Duration, checks_client: bool) -> SqlStr;
    /// The statement that begins the batch of a projection, with the guard that [`Dialect::end_batch`] removes.
    #[doc(hidden)]
    fn begin_batch(idle_max: Duration, checks_client: bool) -> SqlStr;
    /// The statement that returns the session of a handler's new transaction, if other sessions can watch it.
    #[doc(hidden)]
    fn identify_session(_idle_max: Duration, _checks_client: bool) -> Option<SqlStr> {
        None
    }
    /// The statement that gives a handler's transaction the timeouts of the stores, and sets the savepoint `convoke`.
    #[doc(hidden)]
    fn begin_commit(idle_max: Duration) -> Option<SqlStr>;
    /// Runs one statement whose parameters are arrays. A database without arrays returns no rows.
    #[doc(hidden)]
    fn fetch_batch<'a>(
        _connection: &'a mut Self::Connection,
        _sql: &'static str,
        _columns: Vec<SqlColumn<'a>>,
    ) -> BoxFuture<'a, Result<Vec<StoredRow>, sqlx::Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    /// Runs the statement that appends any number of rows to the outbox, with the rows as arrays. A database without arrays
    /// returns no rows.
    #[doc(hidden)]
    fn append_rows<'a>(
        _connection: &'a mut Self::Connection,
        _sql: &'static str,
        _outbox: &'a RelaySettings,
        _slots: &'a RowsBySlot,
    ) -> BoxFuture<'a, Result<Vec<StoredRow>, sqlx::Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    /// Runs one statement and returns its rows.
    #[doc(hidden)]
    fn fetch<'a>(
        connection: &'a mut Self::Connection,
        sql: &'static str,
        values: &'a [SqlValue<'a>],
    ) -> BoxFuture<'a, Result<Vec<StoredRow>, sqlx::Error>>;
    /// Runs one or more statements without preparing them, and returns their rows.
    #[doc(hidden)]
    fn execute(
        connection: &mut Self::Connection,
        sql: SqlStr,
    ) -> BoxFuture<'_, Result<Vec<StoredRow>, sqlx::Error>>;
}

/// How soon a write is safe from a crash of the database.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// When it is answered.
    Synced,
    /// Soon after. A lease that is lost ends its run without an outcome.
    Async,
}

/// The number of connections for each lane of the stores.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct ConnectionShares {
    pub(crate) statements: u32,
    pub(crate) transactions: u32,
    /// If it is 0, outcomes use the connections of `transactions`.
    pub(crate) outcomes: u32,
    pub(crate) batches: u32,
    pub(crate) renewals: u32,
    pub(crate) health: u32,
}

/// A value of a statement.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub enum SqlValue<'a> {
    /// A whole number.
    Number(i64),
    /// A text.
    Text(&'a str),
    /// Bytes.
    Bytes(&'a [u8]),
}

impl SqlValue<'_> {
    pub(crate) fn millis(time: Duration) -> Self {
        Self::Number(millis(time))
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Number(i64::try_from(count).unwrap_or(i64::MAX))
    }
}

/// An array parameter of a statement.
#[doc(hidden)]
#[derive(Debug)]
pub enum SqlColumn<'a> {
    /// Whole numbers.
    Numbers(Vec<i64>),
    /// Texts.
    Texts(Vec<&'a str>),
    /// Strings of bytes.
    Bytes(Vec<&'a [u8]>),
}

impl<'a> SqlColumn<'a> {
    pub(crate) fn numbers<T>(batch: &'a [T], value: impl Fn(&'a T) -> i64) -> Self {
        Self::Numbers(batch.iter().map(value).collect())
    }

    pub(crate) fn texts<T>(batch: &'a [T], value: impl Fn(&'a T) -> &'a str) -> Self {
        Self::Texts(batch.iter().map(value).collect())
    }

    pub(crate) fn bytes<T>(batch: &'a [T], value: impl Fn(&'a T) -> &'a [u8]) -> Self {
        Self::Bytes(batch.iter().map(value).collect())
    }
}

/// A time in milliseconds, as columns hold it.
pub(crate) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX / 4)
}

/// The limit of a slot, as statements take it.
pub(crate) fn rows_max(outbox: &RelaySettings) -> i64 {
    i64::try_from(outbox.rows_max).unwrap_or(i64::MAX)
}

/// A row that a statement returned. Each statement knows the types of its columns.
#[doc(hidden)]
#[derive(Debug)]
pub struct StoredRow {
    numbers: Vec<i64>,
    bytes: Vec<Vec<u8>>,
}

impl StoredRow {
    /// The number column at this index. Columns of bytes and of text are not counted.
    pub(crate) fn number(&self, index: usize) -> i64 {
        self.numbers.get(index).copied().unwrap_or_default()
    }

    /// Removes the first number column.
    pub(crate) fn take_first_number(&mut self) -> i64 {
        if self.numbers.is_empty() { 0 } else { self.numbers.remove(0) }
    }

    pub(crate) fn is_blank(&self) -> bool {
        self.numbers.is_empty() && !self.has_bytes()
    }

    /// Returns `true` if a column of bytes or text is not empty.
    pub(crate) fn has_bytes(&self) -> bool {
        self.bytes.iter().any(|bytes| !bytes.is_empty())
    }

    /// The number as one that is never negative.
    pub(crate) fn count(&self, index: usize) -> u64 {
        u64::try_from(self.number(index)).unwrap_or_default()
    }

    /// The column of bytes or text at this index, which it gives away.
    pub(crate) fn bytes(&mut self, index: usize) -> Vec<u8> {
        self.bytes.get_mut(index).map(std::mem::take).unwrap_or_default()
    }

    pub(crate) fn text(&mut self, index: usize) -> String {
        String::from_utf8_lossy(&self.bytes(index)).into_owned()
    }

    pub(crate) fn uuid(&mut self, index: usize) -> Result<Uuid, StoreError> {
        Uuid::from_slice(&self.bytes(index)).map_err(StoreError::refused)
    }
}

/// Waits for a response for at most the database's timeout.
pub(crate) async fn within<D: SqlDatabase, T>(
    response: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    timeout(D::ANSWER_TIMEOUT, response).await.unwrap_or_else(|_| Err(no_response::<D>()))
}

/// The error for a statement that got no response in time.
pub(crate) fn no_response<D: SqlDatabase>() -> sqlx::Error {
    if D::SHARED { unavailable(&format!("{NO_RESPONSE}; {POOLER_HINT}")) } else { unavailable(NO_RESPONSE) }
}

/// The methods that are equal for all databases, but need a concrete type.
macro_rules! fetching {
    () => {
        fn fetch<'a>(
            connection: &'a mut Self::Connection,
            sql: &'static str,
            values: &'a [SqlValue<'a>],
        ) -> BoxFuture<'a, Result<Vec<StoredRow>, sqlx::Error>> {
            Box::pin(async move {
                let query = values.iter().fold(sqlx::query::<Self>(sql), |query, value| match *value {
                    SqlValue::Number(number) => query.bind(number),
                    SqlValue::Text(text) => query.bind(text.to_owned()),
                    SqlValue::Bytes(bytes) => query.bind(bytes.to_vec()),
                });
                let rows = query.fetch_all(connection).await?;
                rows.iter().map(stored_row::<Self>).collect()
            })
        }

        fn execute(
            connection: &mut Self::Connection,
            sql: SqlStr,
        ) -> BoxFuture<'_, Result<Vec<StoredRow>, sqlx::Error>> {
            Box::pin(async move {
                sqlx::raw_sql(sql).fetch_all(connection).await?.iter().map(stored_row::<Self>).collect()
            })
        }
    };
}

fn stored_row<D: Database>(row: &D::Row) -> Result<StoredRow, sqlx::Error>
where
    for<'r> i64: sqlx::Decode<'r, D> + sqlx::Type<D>,
    for<'r> Vec<u8>: sqlx::Decode<'r, D> + sqlx::Type<D>,
    for<'r> String: sqlx::Decode<'r, D> + sqlx::Type<D>,
    usize: sqlx::ColumnIndex<D::Row>,
{
    let mut stored = StoredRow { numbers: Vec::new(), bytes: Vec::new() };
    for column in 0..row.len() {
        let column_type = row.try_get_raw(column)?.type_info().into_owned();
        match column_type.name() {
            "BYTEA" | "BLOB" => stored.bytes.push(row.try_get(column)?),
            "TEXT" => stored.bytes.push(row.try_get::<String, _>(column)?.into_bytes()),
            "VOID" => {}
            _ => stored.numbers.push(row.try_get(column)?),
        }
    }
    Ok(stored)
}

// These use `fetching!`, so they are declared after it.
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;
