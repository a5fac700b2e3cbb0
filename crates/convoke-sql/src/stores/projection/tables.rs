//! The tables of projections. A database from an earlier release lacks them, and stays usable for everything else.
use convoke_core::{backend::store::StoreError, health::Finding};
use sqlx::{AssertSqlSafe, Pool, SqlSafeStr as _};
use tokio::time::timeout;

use crate::{
    base::{error::Error, statement::Statement},
    database::{SqlDatabase, check::CHECKS_TIMEOUT, no_response},
    stores::Stores,
};

/// The version of the tables that this library reads and writes.
const VERSION: i64 = 1;

pub(crate) static SCHEMA: Statement = Statement::new(include_str!("schema.sql"));
pub(crate) static STORED_VERSION: Statement =
    Statement::new("SELECT version FROM convoke_schema WHERE id = 2");

impl<D: SqlDatabase> Stores<D> {
    /// Reports whether the database has the tables of projections, and the size of its history. On SQLite, it reads the whole
    /// history.
    ///
    /// # Errors
    /// Returns an error if the database cannot be queried.
    #[doc(hidden)]
    pub async fn check_history(pool: &Pool<D>) -> Result<Finding, Error> {
        let examined = timeout(CHECKS_TIMEOUT, examine_history(pool)).await;
        let examined = examined.unwrap_or_else(|_| Err(no_response::<D>()));
        examined.map_err(|error| Error::of("failed to measure the history", error))
    }

    /// Fails with `Refused` unless the database has the tables in the right version.
    pub(crate) async fn require_projection_tables(&self) -> Result<(), StoreError> {
        let has_tables = &self.inner.projections.has_tables;
        if has_tables.get().is_none() {
            let stored = self.inner.lanes.read(&STORED_VERSION, &[]).await?;
            if let Some(problem) = problem::<D>(stored.first().map(|row| row.number(0))) {
                return Err(StoreError::refused(problem));
            }
            has_tables.get_or_init(|| ());
        }
        Ok(())
    }
}

/// Returns the version of the tables, or `None` if they are missing. Convoke's other tables must exist.
async fn stored_version<D: SqlDatabase>(connection: &mut D::Connection) -> Result<Option<i64>, sqlx::Error> {
    let rows = D::execute(connection, STORED_VERSION.text(&D::DIALECT).into_sql_str()).await?;
    Ok(rows.first().map(|row| row.number(0)))
}

fn problem<D: SqlDatabase>(version: Option<i64>) -> Option<String> {
    match version {
        Some(VERSION) => None,
        Some(version) => Some(format!(
            "a newer release of Convoke has changed the tables for projections to version {version}, and this program needs \
             version {VERSION}: upgrade this program"
        )),
        None => Some(format!(
            "the tables for projections are missing: to use projections, call `Stores::migrate` as a user who may create \
             tables, or apply what `convoke sql schema --database {}` prints",
            D::LABEL
        )),
    }
}

async fn examine_history<D: SqlDatabase>(pool: &Pool<D>) -> Result<Finding, sqlx::Error> {
    let mut connection = pool.acquire().await?;
    match stored_version::<D>(&mut connection).await? {
        Some(VERSION) => {}
        // Most services have no projections, so missing tables are no reason to warn.
        None => return Ok(Finding::fine(D::LABEL, problem::<D>(None).unwrap_or_default())),
        other => return Ok(Finding::warning(D::LABEL, problem::<D>(other).unwrap_or_default())),
    }
    let size = D::execute(&mut connection, AssertSqlSafe(D::DIALECT.history_size).into_sql_str()).await?;
    let (events, bytes) = size.first().map_or((0, 0), |row| (row.count(0), row.count(1)));
    let found = match events {
        0 => "the history has no events".to_owned(),
        _ => format!(
            "the history has about {events} events in {} MiB, and never expires",
            bytes.div_ceil(1 << 20)
        ),
    };
    Ok(Finding::fine(D::LABEL, found))
}
