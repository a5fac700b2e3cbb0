//! Creates and updates Convoke's tables in numbered steps.
//!
//! `convoke_schema` has one row for each step that was applied, with the step's number as its `id`. The `version` in row 1 is
//! the oldest [`SCHEMA_VERSION`](crate::database::check::SCHEMA_VERSION) that can still run. Every release checks that row, and ignores
//! the steps that it does not know.
pub(crate) mod lock_wait;

use std::sync::OnceLock;

use sqlx::{AssertSqlSafe, Connection as _, Pool, SqlSafeStr as _};
use tracing::info;

use super::{Stores, projection::tables, queue};
use crate::{
    base::{
        error::{Error, code_of},
        statement::Statement,
    },
    database::{
        SqlDatabase,
        check::{check_pool, is_missing_table, newer_schema},
    },
};
use lock_wait::{MIGRATION_TIMEOUT, take_lock, until_unlocked};

/// The codes for a user who may not create tables and for a read-only server in Postgres, and for a read-only file in SQLite.
const MAY_NOT_CREATE: [&str; 3] = ["42501", "25006", "8"];

const CREATE_LIST: &str =
    "CREATE TABLE IF NOT EXISTS convoke_schema (id BIGINT PRIMARY KEY, version BIGINT NOT NULL);";
const APPLIED: &str = "SELECT id, version FROM convoke_schema";

/// A change to Convoke's tables.
struct Step {
    number: i64,
    name: &'static str,
    /// Users who run their own migrations apply this text as it is. It must be repeatable, and insert the step's row. If the
    /// previous release cannot run afterwards, it must also raise the version in row 1.
    sql: &'static Statement,
    /// False if only one feature needs the step, and checks for it.
    is_required: bool,
}

static STORES: Statement = Statement::new(include_str!("schema.sql"));
static KEY_INDEX: Statement = Statement::new(include_str!("projection/key_index.sql"));
static COMMIT_FUNCTION: Statement = Statement::new(
    "\nINSERT INTO convoke_schema (id, version) VALUES (5, 1) ON CONFLICT DO NOTHING;\n{commit_function}",
);

/// A released step never changes. Add new ones at the end.
static STEPS: [Step; 5] = [
    Step { number: 1, name: "Convoke's stores", sql: &STORES, is_required: true },
    Step { number: 2, name: "Convoke's projections", sql: &tables::SCHEMA, is_required: false },
    Step { number: 3, name: "Convoke's queues", sql: &queue::SCHEMA, is_required: false },
    Step { number: 4, name: "Convoke's index of keys", sql: &KEY_INDEX, is_required: false },
    Step { number: 5, name: "Convoke's commit function", sql: &COMMIT_FUNCTION, is_required: false },
];

impl<D: SqlDatabase> Stores<D> {
    /// Creates Convoke's tables, or applies the steps that a database from an earlier release lacks. Several nodes can call it
    /// concurrently, and nodes of the earlier release can keep running. If there is nothing to apply, it only reads.
    ///
    /// If the user may not create the tables of projections or of a service without a broker, it logs that and succeeds. A
    /// service that needs them says so at startup.
    ///
    /// If you manage migrations yourself, apply [`schema`](Self::schema) instead.
    ///
    /// # Errors
    /// Returns an error if the database is unreachable or denies permission to create tables, if a lock stays taken for 10
    /// minutes, or if a newer release has changed the tables so that this one cannot use them.
    pub async fn migrate(pool: &Pool<D>) -> Result<(), Error> {
        check_pool(pool)?;
        let failed = |error| Error::of("failed to create Convoke's tables", error);
        let applied = applied_steps(pool).await.map_err(failed)?;
        if let Some(newer) =
            applied.iter().find(|(step, _)| *step == 1).and_then(|&(_, oldest)| newer_schema(oldest))
        {
            return Err(Error::unprepared(newer.to_string()));
        }
        for step in &STEPS {
            if applied.iter().any(|(number, _)| *number == step.number) {
                continue;
            }
            match until_unlocked::<D, _, _>(step.name, MIGRATION_TIMEOUT, || step.apply(pool)).await {
                Ok(()) => info!(step = step.number, migration = step.name, "applied a migration"),
                Err(error) if is_duplicate(&error) && step.is_applied(pool).await.map_err(failed)? => {}
                Err(error) if !step.is_required && MAY_NOT_CREATE.contains(&&*code_of(&error)) => {
                    info!(%error, migration = step.name, "failed to add tables that only some services need");
                    break;
                }
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }

    /// Returns the SQL statements of all steps, in order. They leave existing tables as they are.
    #[must_use]
    pub fn schema() -> &'static str {
        static TEXTS: [OnceLock<String>; 2] = [const { OnceLock::new() }; 2]; // one for each dialect
        let all = || STEPS.iter().map(|step| step.sql.text(&D::DIALECT)).collect();
        TEXTS[D::DIALECT.index].get_or_init(all).trim_start()
    }
}

impl Step {
    /// Runs the step in one transaction. If another node was faster, the step's row is a duplicate, and nothing else runs.
    async fn apply<D: SqlDatabase>(&self, pool: &Pool<D>) -> Result<(), sqlx::Error> {
        let list = if self.number == 1 { CREATE_LIST } else { D::DIALECT.beside_tables };
        let record = format!("INSERT INTO convoke_schema (id, version) VALUES ({}, 1);", self.number);
        let statements = [&take_lock::<D>(), list, &record, self.sql.text(&D::DIALECT)].concat();
        let (statements, mut connection) = (AssertSqlSafe(statements).into_sql_str(), pool.acquire().await?);
        if !D::ONE_WRITER {
            // Postgres makes one transaction of them, and a process that is paused meanwhile holds no lock.
            return D::execute(&mut connection, statements).await.map(drop);
        }
        let mut transaction = connection.begin_with("BEGIN IMMEDIATE".into_sql_str()).await?;
        D::execute(&mut transaction, statements).await?;
        transaction.commit().await
    }

    async fn is_applied<D: SqlDatabase>(&self, pool: &Pool<D>) -> Result<bool, sqlx::Error> {
        Ok(applied_steps(pool).await?.iter().any(|(number, _)| *number == self.number))
    }
}

/// Returns the number and the version of each row of `convoke_schema`.
async fn applied_steps<D: SqlDatabase>(pool: &Pool<D>) -> Result<Vec<(i64, i64)>, sqlx::Error> {
    let mut connection = pool.acquire().await?;
    match D::execute(&mut connection, APPLIED.into_sql_str()).await {
        Ok(rows) => Ok(rows.iter().map(|row| (row.number(0), row.number(1))).collect()),
        Err(sqlx::Error::Database(error)) if is_missing_table(&*error) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn is_duplicate(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|error| error.is_unique_violation())
}
