//! A service's own schema changes.
//!
//! sqlx's migrator takes no lock on SQLite, and its session lock on Postgres does not survive a transaction pooler. It also keeps
//! one list per database, and several services may share one.
use std::{collections::HashSet, time::Duration};

use sqlx::{AssertSqlSafe, Executor, Pool, SqlSafeStr as _};
use tokio::time::timeout;
use tracing::info;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Error,
    database::{SqlDatabase, SqlValue},
    error::{code_of, no_response},
    migrate::lock_wait::{take_lock, until_unlocked},
    statement::Statement,
};

/// The longest time that reading the list of applied migrations may take.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// Makes Postgres release the lock of a node that froze during a migration.
const IDLE_TIMEOUT: &str = "SET LOCAL idle_in_transaction_session_timeout = 30000;";

const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS convoke_migrations (
    service TEXT NOT NULL, name TEXT NOT NULL, checksum TEXT NOT NULL, applied_at BIGINT NOT NULL, PRIMARY KEY (service, name)
)";
const CHECKSUM: &str = "SELECT checksum FROM convoke_migrations WHERE service = $1 AND name = $2";
static RECORD: Statement = Statement::new(
    "INSERT INTO convoke_migrations (service, name, checksum, applied_at) VALUES ($1, $2, $3, {now})
    ON CONFLICT DO NOTHING RETURNING applied_at",
);

/// A change to a service's tables, which is applied once to each database.
///
/// To change the tables later, add a migration at the end of the list. Do not edit or rename one that has been applied.
///
/// ```
/// use convoke_sql::Migration;
///
/// const MIGRATIONS: &[Migration] = &[
///     Migration::new("accounts", "CREATE TABLE accounts (id TEXT PRIMARY KEY, cents BIGINT NOT NULL)"),
///     Migration::new("account owners", "ALTER TABLE accounts ADD COLUMN owner TEXT"),
/// ];
/// ```
#[doc(alias = "schema")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migration {
    name: &'static str,
    sql: &'static str,
}

impl Migration {
    /// Creates a migration from one or more statements. They run in one transaction, so they must not begin or end one.
    ///
    /// On Postgres, a statement waits 500 ms for a lock, so that it does not hold up running nodes. The transaction is then
    /// rolled back and tried again, for up to 10 minutes.
    #[must_use]
    pub const fn new(name: &'static str, sql: &'static str) -> Self {
        Self { name, sql }
    }

    /// Whitespace does not count, so line endings and indentation may change. The prefix is the version of this format.
    fn checksum(&self) -> String {
        format!("1:{:016x}", xxh3_64(self.sql.split_whitespace().collect::<String>().as_bytes()))
    }
}

pub(super) async fn apply<D>(pool: &Pool<D>, service: &str, migrations: &[Migration]) -> Result<(), Error>
where
    D: SqlDatabase,
    for<'c> &'c mut D::Connection: Executor<'c, Database = D>,
{
    let mut names = HashSet::new();
    if let Some(Migration { name, .. }) = migrations.iter().find(|migration| !names.insert(migration.name)) {
        return Err(Error::refused(format!("two migrations are named `{name}`: rename the later one")));
    }
    for migration in migrations {
        // Reading first needs no lock and no permission to create tables.
        if is_applied(pool, service, migration).await? {
            continue;
        }
        let applied = until_unlocked::<D, _, _>(migration.name, || apply_one(pool, service, migration)).await;
        let failed = |error| Error::of(&format!("failed to apply the migration `{}`", migration.name), error);
        if applied.map_err(failed)? {
            info!(migration = migration.name, "applied a migration");
        } else {
            // Another node was faster. Its text must be the same as ours.
            is_applied(pool, service, migration).await?;
        }
    }
    Ok(())
}

/// Returns an error if the migration was applied with a different text.
async fn is_applied<D: SqlDatabase>(
    pool: &Pool<D>,
    service: &str,
    migration: &Migration,
) -> Result<bool, Error> {
    let values = [SqlValue::Text(service), SqlValue::Text(migration.name)];
    let read =
        timeout(LIST_TIMEOUT, async { D::fetch(&mut *pool.acquire().await?, CHECKSUM, &values).await });
    let checksum = match read.await.unwrap_or_else(|_| Err(no_response::<D>())) {
        Ok(mut rows) => rows.first_mut().map(|row| row.bytes(0)),
        Err(error) if code_of(&error) == "42P01" || error.to_string().contains("no such table") => None,
        Err(error) => return Err(Error::of("failed to read the list of applied migrations", error)),
    };
    match checksum {
        Some(checksum) if checksum != migration.checksum().as_bytes() => Err(Error::unprepared(format!(
            "the migration `{}` was edited after it was applied: restore its text, and put the change in a new migration",
            migration.name
        ))),
        checksum => Ok(checksum.is_some()),
    }
}

/// Returns `false` if another node has applied the migration in the meantime.
async fn apply_one<D>(pool: &Pool<D>, service: &str, migration: &Migration) -> Result<bool, sqlx::Error>
where
    D: SqlDatabase,
    for<'c> &'c mut D::Connection: Executor<'c, Database = D>,
{
    let begin = if D::ONE_WRITER { "BEGIN IMMEDIATE" } else { "BEGIN" }.into_sql_str();
    let mut transaction = pool.begin_with(begin).await?;
    let idle = if D::SHARED { IDLE_TIMEOUT } else { "" };
    let lock = [&take_lock::<D>(), idle, CREATE_TABLE].concat();
    D::execute(&mut transaction, AssertSqlSafe(lock).into_sql_str()).await?;
    let checksum = migration.checksum();
    let values = [SqlValue::Text(service), SqlValue::Text(migration.name), SqlValue::Text(&checksum)];
    let is_first = !D::fetch(&mut transaction, RECORD.text(&D::DIALECT), &values).await?.is_empty();
    if is_first {
        Executor::execute(&mut *transaction, migration.sql.into_sql_str()).await?;
    }
    transaction.commit().await.map(|()| is_first)
}
