//! A service's own schema changes.
//!
//! sqlx's migrator takes no lock on SQLite, and its session lock on Postgres does not survive a transaction pooler. It also keeps
//! one list per database, and several services may share one. It cannot turn SQLite's foreign keys off before its transaction,
//! and it returns a migration's session to the pool.
mod list;
mod run;
mod script;
mod split;

use std::{collections::HashSet, time::Duration};

use sqlx::Executor;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    base::error::{Error, code_of},
    database::{SqlDatabase, no_response},
    stores::{
        Stores,
        migrate::lock_wait::{MIGRATION_TIMEOUT, until_unlocked},
    },
};
use list::MigrationList;
use run::MigrationRun;
use script::Script;
use split::BOM;

/// The longest time that reading the list of applied migrations may take.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest time that a migration without a transaction may take. An index of a large table takes hours.
const WITHOUT_TRANSACTION_TIMEOUT: Duration = Duration::from_hours(24);
/// The SQLSTATEs of a statement that cannot run in a transaction, or not before an earlier statement is committed.
const NEEDS_COMMIT: [&str; 4] = ["25001", "2D000", "55006", "55P04"];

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
    has_transaction: bool,
}

impl Migration {
    /// Creates a migration from one or more statements. They run in one transaction, and a `BEGIN` or `COMMIT` among them is
    /// ignored. Settings such as `search_path` end with the migration.
    ///
    /// On Postgres, a statement waits 500 ms for a lock, so that it does not hold up running nodes. The transaction is then
    /// rolled back and tried again, for up to 10 minutes.
    ///
    /// On SQLite, foreign keys are off for the whole of a migration with `PRAGMA foreign_keys = OFF` or `DROP TABLE`. They are
    /// then checked before the commit.
    #[must_use]
    pub const fn new(name: &'static str, sql: &'static str) -> Self {
        Self { name, sql, has_transaction: true }
    }

    /// Runs the statements one at a time and outside a transaction, as `CREATE INDEX CONCURRENTLY` and `VACUUM` require.
    ///
    /// The migration is recorded after its last statement. If it fails or is interrupted, the next start runs all of it again,
    /// so each statement must be safe to repeat. On SQLite, two processes that start together may both run it.
    ///
    /// ```
    /// use convoke_sql::Migration;
    ///
    /// const BY_OWNER: Migration = Migration::new(
    ///     "accounts by owner",
    ///     "DROP INDEX CONCURRENTLY IF EXISTS by_owner; CREATE INDEX CONCURRENTLY by_owner ON accounts (owner)",
    /// )
    /// .without_transaction();
    /// ```
    #[doc(alias = "no_tx", alias = "concurrently")]
    #[must_use]
    pub const fn without_transaction(self) -> Self {
        Self { has_transaction: false, ..self }
    }

    fn timeout(&self) -> Duration {
        if self.has_transaction { MIGRATION_TIMEOUT } else { WITHOUT_TRANSACTION_TIMEOUT }
    }

    fn checksum(&self) -> String {
        checksum(self.sql)
    }

    /// An editor may have added or removed a byte order mark since then.
    fn was_recorded_as(&self, recorded: &str) -> bool {
        let sql = self.sql.trim_start_matches(BOM);
        recorded == checksum(sql) || recorded == checksum(&format!("{BOM}{sql}"))
    }

    fn failure(&self, error: sqlx::Error) -> Error {
        let needs_commit =
            NEEDS_COMMIT.contains(&&*code_of(&error)) || error.to_string().contains("within a transaction");
        let error = Error::of(&format!("failed to apply the migration `{}`", self.name), error);
        if error.to_string().contains("would be affected by row-level security") {
            return Error::refused(format!(
                "{error}; a migration has no tenant, so put the statement between `ALTER TABLE .. NO FORCE ROW LEVEL SECURITY` \
                 and `ALTER TABLE .. FORCE ROW LEVEL SECURITY`"
            ));
        }
        if self.has_transaction && needs_commit {
            return Error::refused(format!(
                "{error}; split the migration, or use `Migration::without_transaction`"
            ));
        }
        error
    }
}

/// Whitespace does not count, so line endings and indentation may change. The prefix is the version of this format.
fn checksum(sql: &str) -> String {
    format!("1:{:016x}", xxh3_64(sql.split_whitespace().collect::<String>().as_bytes()))
}

pub(super) async fn apply<D>(stores: &Stores<D>, service: &str, migrations: &[Migration]) -> Result<(), Error>
where
    D: SqlDatabase,
    for<'c> &'c mut D::Connection: Executor<'c, Database = D>,
{
    let mut names = HashSet::new();
    if let Some(Migration { name, .. }) = migrations.iter().find(|migration| !names.insert(migration.name)) {
        return Err(Error::refused(format!("two migrations are named `{name}`: rename the later one")));
    }
    if migrations.is_empty() {
        return Ok(());
    }
    stores.vet().await?;
    let (pool, is_pooled) =
        (&stores.inner.pool, stores.inner.server.get().is_some_and(|server| server.is_pooled));
    // Reading first needs no lock and no permission to create tables.
    let read =
        timeout(LIST_TIMEOUT, async { MigrationList::read::<D>(&mut *pool.acquire().await?, service).await });
    let list = read.await.unwrap_or_else(|_| Err(no_response::<D>()));
    let list = list.map_err(|error| Error::of("failed to read the list of applied migrations", error))?;
    for migration in migrations {
        let recorded = match list.checksum_of(migration.name) {
            Some(recorded) => recorded,
            None => {
                let run =
                    MigrationRun { pool, service, migration, script: Script::of::<D>(migration, is_pooled)? };
                let applied =
                    until_unlocked::<D, _, _>(migration.name, migration.timeout(), || run.apply()).await;
                // On a SQLite connection that knows the old schema, sqlx would misread the columns of `SELECT *`.
                stores.close_file().await;
                applied.map_err(|error| migration.failure(error))?
            }
        };
        if !migration.was_recorded_as(&recorded) {
            return Err(Error::unprepared(format!(
                "the migration `{}` was edited after it was applied: restore its text, and put the change in a new migration",
                migration.name
            )));
        }
    }
    Ok(())
}
