//! What the stores need of a database, and how Postgres and SQLite do it.
use std::time::Duration;

use convoke_core::{BoxFuture, backend::store::StoreError, health::Finding};
use sqlx::{Database, Pool, Row, Transaction, TypeInfo, ValueRef};
use uuid::Uuid;

use crate::statement::{Dialect, Statement};

/// The longest time that handlers queue for SQLite's only writer, and the stores for a connection of their own.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(30);

/// A database that keeps the records of nodes: [`Postgres`](sqlx::Postgres) with the feature `postgres`,
/// [`Sqlite`](sqlx::Sqlite) with the feature `sqlite`.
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

    #[doc(hidden)]
    fn pools(pool: &Pool<Self>) -> StorePools<Self>;
    /// Compares the server with what nodes need.
    #[doc(hidden)]
    fn examine(connection: &mut Self::Connection) -> BoxFuture<'_, Result<Vec<Finding>, sqlx::Error>>;
    /// Begins a transaction that may write. The database may end it when it stands idle for so long: its process is frozen, or
    /// gone without a word, and others wait for what it has locked.
    #[doc(hidden)]
    fn begin(
        pool: &Pool<Self>,
        durability: Durability,
        idle_max: Duration,
    ) -> BoxFuture<'_, Result<Transaction<'static, Self>, sqlx::Error>>;
    /// Runs one statement and returns its rows.
    #[doc(hidden)]
    fn fetch<'a>(
        connection: &'a mut Self::Connection,
        sql: &'static str,
        values: &'a [SqlValue<'a>],
    ) -> BoxFuture<'a, Result<Vec<StoredRow>, sqlx::Error>>;
    /// Runs several statements without values.
    #[doc(hidden)]
    fn execute<'a>(
        connection: &'a mut Self::Connection,
        sql: &'static str,
    ) -> BoxFuture<'a, Result<(), sqlx::Error>>;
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

/// The connection pools of the stores.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct StorePools<D: Database> {
    /// The transactions of handlers.
    pub(crate) handlers: Pool<D>,
    /// The transactions of the stores.
    pub(crate) transactions: Pool<D>,
    /// The single statements that store outcomes.
    pub(crate) outcomes: Pool<D>,
    /// Single statements: those that change nothing, and on Postgres those about claims and leases.
    pub(crate) statements: Pool<D>,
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
        Self::Number(i64::try_from(time.as_millis()).unwrap_or(i64::MAX / 4))
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Number(i64::try_from(count).unwrap_or(i64::MAX))
    }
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

    /// The number as one that is never negative.
    pub(crate) fn count(&self, index: usize) -> u64 {
        u64::try_from(self.number(index)).unwrap_or_default()
    }

    /// The column of bytes or text at this index, which it gives away.
    pub(crate) fn bytes(&mut self, index: usize) -> Vec<u8> {
        self.bytes.get_mut(index).map(std::mem::take).unwrap_or_default()
    }

    pub(crate) fn uuid(&mut self, index: usize) -> Result<Uuid, StoreError> {
        Uuid::from_slice(&self.bytes(index)).map_err(StoreError::refused)
    }
}

/// Runs a statement on a connection.
pub(crate) async fn fetch<D: SqlDatabase>(
    connection: &mut D::Connection,
    statement: &'static Statement,
    values: &[SqlValue<'_>],
) -> Result<Vec<StoredRow>, sqlx::Error> {
    D::fetch(connection, statement.text(&D::DIALECT), values).await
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

        fn execute<'a>(
            connection: &'a mut Self::Connection,
            sql: &'static str,
        ) -> BoxFuture<'a, Result<(), sqlx::Error>> {
            Box::pin(async move { sqlx::raw_sql(sql).execute(connection).await.map(drop) })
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
            _ => stored.numbers.push(row.try_get(column)?),
        }
    }
    Ok(stored)
}

#[cfg(feature = "postgres")]
mod postgres {
    use sqlx::{AssertSqlSafe, PgConnection, Postgres, postgres::PgPoolOptions, query_scalar};
    use tokio::time::timeout;

    use super::*;

    /// The most connections for commits and checkpoints that no transaction of a handler stores.
    const TRANSACTION_CONNECTIONS: u32 = 8;
    /// The most connections for outcomes that are stored with nothing else.
    const OUTCOME_CONNECTIONS: u32 = 6;
    /// The most connections for claims and leases.
    const STATEMENT_CONNECTIONS: u32 = 8;

    /// A connection that was idle for so long is asked whether it still works before it is used.
    const TRUSTED_IDLE: Duration = Duration::from_secs(1);
    /// The longest time that a connection may take to show that it works.
    const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

    /// Checks a connection. One that is open and carries nothing would else keep its place in the pool for as long as the
    /// system believes in it, which is a quarter of an hour; and one to a replica for as long as it is used.
    async fn can_write(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
        let can_write = "SELECT current_setting('transaction_read_only') = 'off'";
        let can_write = query_scalar::<_, bool>(can_write).fetch_one(connection);
        timeout(CHECK_TIMEOUT, can_write).await.map_err(|_| sqlx::Error::PoolTimedOut)?
    }

    /// The oldest version that the statements are written for.
    const VERSION_MIN: i32 = 14;

    fn judge(
        (version, number, read_only, fsync, synchronous_commit): &(String, i32, String, String, String),
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        let about = Postgres::LABEL;
        findings.push(if number / 10_000 < VERSION_MIN {
            Finding::error(about, format!("version {version}"))
                .expected(format!("{VERSION_MIN} or newer"))
                .remedy("update the server")
        } else {
            Finding::fine(about, format!("version {version}"))
        });
        if read_only == "on" {
            findings.push(
                Finding::warning(about, "the server takes no writes")
                    .expected("a primary")
                    .remedy("let the URL lead to the primary: until then nodes are not ready"),
            );
        }
        for (setting, value) in [("fsync", fsync), ("synchronous_commit", synchronous_commit)] {
            if value == "off" {
                findings.push(
                    Finding::warning(about, format!("{setting} is off")).expected("on").remedy(
                        "a crash of the server loses the last outcomes, and their commands run again",
                    ),
                );
            }
        }
        findings
    }

    impl SqlDatabase for Postgres {
        const DIALECT: Dialect = Dialect {
            index: 0,
            now: "(date_part('epoch', clock_timestamp()) * 1000)::bigint",
            bytes: "BYTEA",
            numbers: "SELECT value::bigint FROM json_array_elements_text($3::json)",
            schema_lock: "SELECT pg_advisory_xact_lock(7306934801);",
            unsynced: Some([
                "WITH unsynced AS MATERIALIZED (SELECT set_config('synchronous_commit', 'off', true)) ",
                ", (SELECT count(*) FROM unsynced)",
            ]),
        };
        const LABEL: &'static str = "postgres";
        /// Shorter than a caller's attempt, so that it learns why.
        const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
        const ONE_WRITER: bool = false;
        const SHARED: bool = true;
        const WRITES_IN_WITH: bool = true;

        fn pools(pool: &Pool<Self>) -> StorePools<Self> {
            // As the application's own, with what it does to each new connection.
            let own = |connections_max| {
                let options = pool.options().clone().max_connections(connections_max).min_connections(0);
                let options = options.acquire_timeout(ACQUIRE_TIMEOUT).test_before_acquire(false);
                options.before_acquire(|connection, metadata| {
                    Box::pin(
                        async move { Ok(metadata.idle_for < TRUSTED_IDLE || can_write(connection).await?) },
                    )
                })
            };
            let connect =
                |options: PgPoolOptions| options.connect_lazy_with((*pool.connect_options()).clone());
            let statements = connect(own(STATEMENT_CONNECTIONS));
            let outcomes = connect(own(OUTCOME_CONNECTIONS));
            // A transaction that got no answer cannot close its connection.
            let transactions =
                own(TRANSACTION_CONNECTIONS).after_release(|connection, _| Box::pin(can_write(connection)));
            StorePools { handlers: pool.clone(), transactions: connect(transactions), outcomes, statements }
        }

        fn examine(connection: &mut PgConnection) -> BoxFuture<'_, Result<Vec<Finding>, sqlx::Error>> {
            Box::pin(async {
                let settings = sqlx::query_as(
                    "SELECT current_setting('server_version'), current_setting('server_version_num')::int,
                        current_setting('transaction_read_only'), current_setting('fsync'),
                        current_setting('synchronous_commit')",
                );
                settings.fetch_one(connection).await.map(|settings| judge(&settings))
            })
        }

        /// The settings end with the transaction, so that nobody else gets them from a pool of connections in between.
        fn begin(
            pool: &Pool<Self>,
            durability: Durability,
            idle_max: Duration,
        ) -> BoxFuture<'_, Result<Transaction<'static, Self>, sqlx::Error>> {
            let idle =
                format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = {}", idle_max.as_millis());
            Box::pin(pool.begin_with(AssertSqlSafe(match durability {
                Durability::Synced => idle,
                Durability::Async => idle + "; SET LOCAL synchronous_commit = off",
            })))
        }

        fetching!();
    }
}

#[cfg(feature = "sqlite")]
mod sqlite {
    use sqlx::{
        Sqlite, SqliteConnection, query_scalar,
        sqlite::{SqliteJournalMode, SqlitePoolOptions},
    };

    use super::*;

    impl SqlDatabase for Sqlite {
        const DIALECT: Dialect = Dialect {
            index: 1,
            now: "CAST(unixepoch('subsec') * 1000 AS INTEGER)",
            bytes: "BLOB",
            numbers: "SELECT value FROM json_each($3)",
            schema_lock: "",
            unsynced: None,
        };
        const LABEL: &'static str = "sqlite";
        /// Who waits here is in a queue that moves on: no server is away.
        const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
        const ONE_WRITER: bool = true;
        const SHARED: bool = false;
        const WRITES_IN_WITH: bool = false;

        /// One connection writes: SQLite has one writer at a time, and a queue here is fairer than its own waiting.
        fn pools(pool: &Pool<Self>) -> StorePools<Self> {
            let options = (*pool.connect_options()).clone();
            let options = options.journal_mode(SqliteJournalMode::Wal);
            let writing = SqlitePoolOptions::new()
                .max_connections(1)
                .acquire_timeout(ACQUIRE_TIMEOUT)
                .connect_lazy_with(options);
            StorePools {
                handlers: writing.clone(),
                transactions: writing.clone(),
                outcomes: writing,
                statements: pool.clone(),
            }
        }

        fn examine(connection: &mut SqliteConnection) -> BoxFuture<'_, Result<Vec<Finding>, sqlx::Error>> {
            Box::pin(async {
                let version: String = query_scalar("SELECT sqlite_version()").fetch_one(connection).await?;
                Ok(vec![Finding::fine(Self::LABEL, format!("version {version}"))])
            })
        }

        fn begin(
            pool: &Pool<Self>,
            durability: Durability,
            _idle_max: Duration, // SQLite knows when a process has gone
        ) -> BoxFuture<'_, Result<Transaction<'static, Self>, sqlx::Error>> {
            Box::pin(pool.begin_with(match durability {
                Durability::Synced => "PRAGMA synchronous = FULL; BEGIN IMMEDIATE",
                Durability::Async => "PRAGMA synchronous = NORMAL; BEGIN IMMEDIATE",
            }))
        }

        fetching!();
    }
}
