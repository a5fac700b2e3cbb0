//! Runs one migration on connections of its own, which are then closed, so that no session state outlives it.
use sqlx::{AssertSqlSafe, Connection as _, Executor, Pool, SqlSafeStr as _};
use tracing::{info, warn};

use super::{Migration, list::MigrationList, script::Script};
use crate::{
    database::{SqlDatabase, StoredRow, row_security},
    stores::migrate::lock_wait::take_lock,
};

/// The milliseconds after which Postgres releases the lock of a node that froze during a migration.
const IDLE_MILLIS_MAX: u128 = 30_000;
const INVALID_INDEXES: &str =
    "SELECT relname::text, indexrelid::regclass::text FROM pg_index JOIN pg_class ON oid = indexrelid
    WHERE NOT indisvalid AND relkind = 'i'";
const BROKEN_REFERENCE: &str = "SELECT \"table\", parent FROM pragma_foreign_key_check LIMIT 1";

/// One try to apply a migration.
pub(super) struct MigrationRun<'a, D: SqlDatabase> {
    pub(super) pool: &'a Pool<D>,
    pub(super) service: &'a str,
    pub(super) migration: &'a Migration,
    pub(super) script: Script,
}

impl<D: SqlDatabase> MigrationRun<'_, D>
where
    for<'c> &'c mut D::Connection: Executor<'c, Database = D>,
{
    /// Returns the checksum in the list. It is another node's if that one was faster.
    pub(super) async fn apply(&self) -> Result<String, sqlx::Error> {
        let mut connection = self.pool.acquire().await?.detach();
        let applied = self.apply_on(&mut connection).await;
        let _ = connection.close().await; // it rolls back what is left, also if it fails
        applied
    }

    async fn apply_on(&self, connection: &mut D::Connection) -> Result<String, sqlx::Error> {
        let Self { service, migration: Migration { name, .. }, ref script, .. } = *self;
        if D::ONE_WRITER && script.needs_foreign_keys_off() {
            execute::<D>(connection, "PRAGMA foreign_keys = OFF").await?; // it has no effect in a transaction
        }
        if D::ONE_WRITER && script.renames_old_table() {
            execute::<D>(connection, "PRAGMA legacy_alter_table = ON").await?;
        }
        if D::ONE_WRITER && !script.has_transaction {
            self.run_script(connection).await?; // SQLite's only lock is a transaction
        }
        execute::<D>(connection, &self.begin()).await?;
        let list = MigrationList::read::<D>(connection, service).await?;
        if let Some(checksum) = list.checksum_of(name) {
            return Ok(checksum);
        }
        let stray = list.stray_checksum_of::<D>(connection, service, name).await?;
        let checksum = stray.clone().unwrap_or_else(|| self.migration.checksum());
        // The record is written before the migration can change the role or `search_path`, and is committed after it.
        list.add::<D>(connection, [service, name, &checksum]).await?;
        if stray.is_none() && script.has_transaction {
            if !D::ONE_WRITER {
                execute::<D>(connection, &row_security::fail_on_hidden_rows(self.migration.sql)).await?;
            }
            self.run_script(connection).await?;
            self.report_unprotected(connection).await?;
        } else if stray.is_none() && D::SHARED {
            let mut second = self.pool.acquire().await?.detach();
            let ran = self.run_script(&mut second).await;
            let _ = second.close().await;
            ran?;
        }
        // A pooler keeps the session of a client that leaves, unless it leaves in a transaction.
        execute::<D>(connection, if D::SHARED { "COMMIT AND CHAIN" } else { "COMMIT" }).await?;
        info!(
            migration = name,
            was_recorded_elsewhere = stray.is_some().then_some(true),
            "applied a migration"
        );
        Ok(checksum)
    }

    /// The checks at startup came before this migration's policies.
    async fn report_unprotected(&self, connection: &mut D::Connection) -> Result<(), sqlx::Error> {
        if D::ONE_WRITER || !self.migration.sql.to_ascii_lowercase().contains("policy") {
            return Ok(());
        }
        let tables = execute::<D>(connection, &row_security::unprotected_tables()).await?.pop();
        if let Some(finding) =
            tables.and_then(|mut row| row_security::judge_unprotected(D::LABEL, &row.text(0)))
        {
            warn!("{finding}");
        }
        Ok(())
    }

    fn begin(&self) -> String {
        if D::ONE_WRITER {
            return "BEGIN IMMEDIATE".to_owned();
        }
        let idle =
            if self.script.has_transaction { IDLE_MILLIS_MAX } else { self.migration.timeout().as_millis() };
        format!("BEGIN; {} SET LOCAL idle_in_transaction_session_timeout = {idle}", take_lock::<D>())
    }

    /// Runs the statements, and checks what the database did not enforce meanwhile.
    async fn run_script(&self, connection: &mut D::Connection) -> Result<(), sqlx::Error> {
        for text in self.script.texts() {
            Executor::execute(&mut *connection, AssertSqlSafe(text).into_sql_str()).await?;
        }
        if D::ONE_WRITER
            && self.script.needs_foreign_keys_off()
            && let Some(mut row) = execute::<D>(connection, BROKEN_REFERENCE).await?.pop()
        {
            let (child, parent) = (row.text(0), row.text(1));
            return Err(sqlx::Error::InvalidArgument(format!(
                "a foreign key of `{child}` refers to a missing row of `{parent}`; replace a table within one \
                 migration, and delete the rows that refer to a deleted row yourself"
            )));
        }
        if D::SHARED && !self.script.has_transaction {
            // `IF NOT EXISTS` accepts the index that a failed `CREATE INDEX CONCURRENTLY` has left.
            for mut row in execute::<D>(connection, INVALID_INDEXES).await? {
                if self.script.creates_index(&row.text(0)) {
                    let index = row.text(1);
                    return Err(sqlx::Error::InvalidArgument(format!(
                        "the index {index} is invalid; begin the migration with `DROP INDEX CONCURRENTLY IF EXISTS {index};`"
                    )));
                }
            }
        }
        Ok(())
    }
}

async fn execute<D: SqlDatabase>(
    connection: &mut D::Connection,
    sql: &str,
) -> Result<Vec<StoredRow>, sqlx::Error> {
    D::execute(connection, AssertSqlSafe(sql.to_owned()).into_sql_str()).await
}
