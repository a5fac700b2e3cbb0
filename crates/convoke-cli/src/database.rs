//! Access to a service's Postgres or SQLite stores.
use std::{sync::Arc, time::Duration};

use convoke_core::{
    Profile,
    backend::{
        outbox::{OutboxAdmin, OutboxStore as _},
        projection::ProjectionStore,
    },
    health::Finding,
};
use convoke_sql::{
    Config, SqlDatabase, Stores, check_single_host, check_sqlite_log,
    sqlx::{Pool, Postgres, Sqlite, pool::PoolOptions},
};

pub use crate::cli::database::DatabaseFlag;
use crate::{CommandFailure, cli::SqlDialect, settings::Settings};

/// The longest time that the database may take to let us in.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

impl DatabaseFlag {
    /// Returns the flag's URL, or else the one that a node would use.
    pub(crate) fn or_configured(&self, settings: &Settings) -> Option<String> {
        let given =
            [self.database.clone(), std::env::var("DATABASE_URL").ok(), settings.database.url.clone()];
        given.into_iter().flatten().find(|url| !url.is_empty())
    }
}

/// Reads which kind of database a URL names.
fn dialect(url: &str) -> Result<SqlDialect, CommandFailure> {
    match url.split_once(':').map(|(scheme, _)| scheme) {
        Some("postgres" | "postgresql") => Ok(SqlDialect::Postgres),
        Some("sqlite") => Ok(SqlDialect::Sqlite),
        _ => Err(CommandFailure::usage("--database must be `postgres://..` or `sqlite:FILE`")),
    }
}

/// Compares a database with what nodes need.
pub(crate) async fn check(url: &str, profile: Profile) -> Result<Vec<Finding>, CommandFailure> {
    async fn checked<D: SqlDatabase>(url: &str, profile: Profile) -> Result<Vec<Finding>, CommandFailure> {
        let pool = pool(url)?;
        let mut findings = Stores::<D>::check_with(&pool, &Config::default().profile(profile)).await?;
        // An error without a name, such as missing tables, rules out further statements.
        if !findings.iter().any(|finding| finding.is_error() && finding.name.is_none()) {
            let history = Stores::check_history(&pool).await;
            findings.push(history.unwrap_or_else(|error| Finding::warning(D::LABEL, error.to_string())));
        }
        Ok(findings)
    }
    match dialect(url)? {
        SqlDialect::Postgres => checked::<Postgres>(url, profile).await,
        SqlDialect::Sqlite => checked::<Sqlite>(url, profile).await,
    }
}

/// The outbox of a service in its database.
pub(crate) async fn outbox(
    url: &str,
    namespace: &str,
    service: &str,
) -> Result<Box<dyn OutboxAdmin>, CommandFailure> {
    match dialect(url)? {
        SqlDialect::Postgres => Ok(Box::new(stores::<Postgres>(url).await?.outbox(namespace, service))),
        SqlDialect::Sqlite => Ok(Box::new(stores::<Sqlite>(url).await?.outbox(namespace, service))),
    }
}

/// The projections of all services in a database.
pub(crate) async fn projections(url: &str) -> Result<Arc<dyn ProjectionStore>, CommandFailure> {
    let store = match dialect(url)? {
        SqlDialect::Postgres => stores::<Postgres>(url).await?.projections(),
        SqlDialect::Sqlite => stores::<Sqlite>(url).await?.projections(),
    };
    store.ok_or_else(|| CommandFailure::failed("this database does not support projections"))
}

/// The stores of a database, as a node has them.
pub(crate) async fn node_stores(url: &str) -> Result<convoke_core::Stores, CommandFailure> {
    Ok(match dialect(url)? {
        SqlDialect::Postgres => stores::<Postgres>(url).await?.into(),
        SqlDialect::Sqlite => stores::<Sqlite>(url).await?.into(),
    })
}

async fn stores<D: SqlDatabase>(url: &str) -> Result<Stores<D>, CommandFailure> {
    let pool = pool(url)?;
    Stores::<D>::check(&pool).await?; // says whether it is there, where connecting would wait
    let config = Config::default().accept("postgres.max_connections"); // it needs far fewer than a node
    Ok(Stores::connect_with(&pool, config).await?)
}

fn pool<D: SqlDatabase>(url: &str) -> Result<Pool<D>, CommandFailure> {
    check_single_host(url).map_err(|error| CommandFailure::usage(format!("--database: {error}")))?;
    if matches!(dialect(url)?, SqlDialect::Sqlite) {
        check_sqlite_log(url)?;
    }
    let options = PoolOptions::new().acquire_timeout(CONNECT_TIMEOUT);
    options.connect_lazy(url).map_err(|error| CommandFailure::usage(format!("--database: {error}")))
}
