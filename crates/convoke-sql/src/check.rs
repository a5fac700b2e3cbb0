//! Whether a database is one that nodes can work with.
use convoke_core::health::Finding;
use sqlx::Pool;

use crate::{
    Error, Stores,
    database::{SqlDatabase, fetch},
    statement::Statement,
    stores::{DatabaseCall, within},
};

/// The version of the tables that this library reads and writes.
pub(crate) const SCHEMA_VERSION: i64 = 1;

static VERSION: Statement = Statement::new("SELECT version FROM convoke_schema WHERE id = 1");

impl<D: SqlDatabase> Stores<D> {
    /// Checks that a database meets the nodes' requirements, without changing anything. The result also
    /// includes the checks that passed.
    ///
    /// # Errors
    /// Returns an error if the database cannot be queried.
    pub async fn check(pool: &Pool<D>) -> Result<Vec<Finding>, Error> {
        examine(pool).await
    }
}

pub(crate) async fn examine<D: SqlDatabase>(pool: &Pool<D>) -> Result<Vec<Finding>, Error> {
    let asked = within::<D, _>(async {
        let mut call = DatabaseCall::acquire(pool).await?;
        let mut findings = D::examine(&mut call.connection).await?;
        findings.push(judge_tables(D::LABEL, stored_version::<D>(&mut call.connection).await?));
        call.has_answered = true;
        Ok(findings)
    });
    asked.await.map_err(|error| Error::of("failed to check the database", error))
}

fn judge_tables(about: &str, version: Option<i64>) -> Finding {
    match version {
        Some(SCHEMA_VERSION) => {
            Finding::fine(about, format!("Convoke's tables have version {SCHEMA_VERSION}"))
        }
        Some(version) => Finding::error(about, format!("Convoke's tables have version {version}"))
            .expected(SCHEMA_VERSION.to_string())
            .remedy("update the tables or the program"),
        None => Finding::error(about, "Convoke's tables are missing from the database").remedy(format!(
            "call `Stores::migrate`, or apply what `convoke sql schema --database {about}` prints"
        )),
    }
}

/// The version of the tables. `None`: there are none.
pub(crate) async fn stored_version<D: SqlDatabase>(
    connection: &mut D::Connection,
) -> Result<Option<i64>, sqlx::Error> {
    match fetch::<D>(connection, &VERSION, &[]).await {
        Ok(rows) => Ok(rows.first().map(|row| row.number(0))),
        Err(sqlx::Error::Database(error)) if is_missing_table(&*error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_missing_table(error: &dyn sqlx::error::DatabaseError) -> bool {
    error.code().as_deref() == Some("42P01") || error.message().starts_with("no such table")
}
