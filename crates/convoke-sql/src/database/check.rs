//! Checks that a database meets the requirements of a node.
use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use convoke_core::{
    backend::format::{NewerFormat, RecordFormat},
    health::Finding,
};
use sqlx::{Pool, SqlSafeStr as _};
use tokio::time::timeout;

use super::{SqlDatabase, no_response, sqlite_file::SqliteFile};
use crate::base::{config::Config, error::Error, url::check_host};

/// The version of the tables that this library reads and writes. A release raises it when it stops using something that a later
/// step may remove or change.
pub(crate) const SCHEMA_VERSION: i64 = 1;
/// The longest time that all checks may take together.
pub(crate) const CHECKS_TIMEOUT: Duration = Duration::from_secs(12);

const VERSION: &str = "SELECT version FROM convoke_schema WHERE id = 1";

/// The results of the checks.
#[doc(hidden)]
#[derive(Debug)]
pub struct Examined {
    pub(crate) findings: Vec<Finding>,
    pub(crate) server: Server,
}

/// The facts about a database that change how the stores use it.
#[derive(Debug, Default)]
pub(crate) struct Server {
    /// The schema of Convoke's tables, quoted if necessary.
    pub(crate) schema: Option<Arc<str>>,
    /// True if the default isolation level is `REPEATABLE READ` or `SERIALIZABLE`. A transaction then cannot update a row that
    /// was updated after its first statement.
    pub(crate) has_snapshots: bool,
    /// True if a pooler lends its sessions for one transaction at a time.
    #[cfg_attr(
        not(any(feature = "postgres", feature = "sqlite")),
        expect(dead_code, reason = "only a `Database` reads it")
    )]
    pub(crate) is_pooled: bool,
    /// True if the server can end a statement whose client has disconnected. Postgres on Windows cannot.
    pub(crate) checks_clients: bool,
    /// True if this user can call `convoke_commit`. It becomes false if a call finds otherwise, as after a restore.
    pub(crate) has_commit_function: AtomicBool,
    /// `None` unless the database is a SQLite file.
    pub(crate) file: Option<SqliteFile>,
}

/// sqlx takes a list without ports for one host name, whose failed lookup would look like an outage.
pub(crate) fn check_pool<D: SqlDatabase>(pool: &Pool<D>) -> Result<(), Error> {
    D::host(&pool.connect_options()).map_or(Ok(()), check_host)
}

pub(crate) async fn examine<D: SqlDatabase>(pool: &Pool<D>, config: &Config) -> Result<Examined, Error> {
    check_pool(pool)?;
    let examined = timeout(CHECKS_TIMEOUT, D::examine(pool, config)).await;
    let examined = examined.unwrap_or_else(|_| Err(no_response::<D>()));
    let mut examined = examined.map_err(|error| Error::of("failed to check the database", error))?;
    Finding::accept(&mut examined.findings, &config.accept);
    Ok(examined)
}

pub(crate) async fn examine_tables<D: SqlDatabase>(
    connection: &mut D::Connection,
) -> Result<Finding, sqlx::Error> {
    Ok(judge_tables(D::LABEL, stored_version::<D>(connection).await?))
}

fn judge_tables(about: &str, version: Option<i64>) -> Finding {
    match version {
        Some(SCHEMA_VERSION) => {
            Finding::fine(about, format!("Convoke's tables have version {SCHEMA_VERSION}"))
        }
        Some(version) => Finding::error(about, format!("Convoke's tables have version {version}"))
            .expected(SCHEMA_VERSION.to_string())
            .remedy(match newer_schema(version) {
                Some(_) => "a newer release of Convoke has changed them incompatibly; upgrade this program",
                None => "update the tables",
            }),
        None => Finding::error(about, "Convoke's tables are missing from the database").remedy(format!(
            "call `Stores::migrate`, or apply what `convoke sql schema --database {about}` prints; \
             `convoke::run` creates them at startup"
        )),
    }
}

/// Returns an error if the oldest version that can run on the tables is newer than this library.
pub(crate) fn newer_schema(oldest: i64) -> Option<NewerFormat> {
    let format = RecordFormat::new("SQL schema", SCHEMA_VERSION.unsigned_abs());
    format.check_version("convoke_schema", oldest.try_into().ok()?).err()
}

/// The oldest version that can run on the tables. `None`: there are none.
async fn stored_version<D: SqlDatabase>(connection: &mut D::Connection) -> Result<Option<i64>, sqlx::Error> {
    match D::execute(connection, VERSION.into_sql_str()).await {
        Ok(rows) => Ok(rows.first().map(|row| row.number(0))),
        Err(sqlx::Error::Database(error)) if is_missing_table(&*error) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) fn is_missing_table(error: &dyn sqlx::error::DatabaseError) -> bool {
    error.code().as_deref() == Some("42P01") || error.message().starts_with("no such table")
}
