//! Access to a service's Postgres or SQLite stores.
use std::{
    io::{Write as _, stderr},
    sync::Arc,
    time::Duration,
};

use convoke_core::{
    Profile,
    backend::{
        outbox::OutboxAdmin,
        pairing::{SCOPE_SUFFIX, has_broker},
        projection::ProjectionStore,
    },
    health::Finding,
};
use convoke_sql::{
    Config, SqlDatabase, Stores, check_single_host, check_sqlite_log,
    sqlx::{self, Pool, Postgres, Sqlite, pool::PoolOptions, query_as},
};
use tokio::time::timeout;

pub use crate::cli::database::DatabaseFlag;
use crate::{CommandFailure, cli::SqlDialect, settings::Settings};

/// The longest time that the database may take to let us in.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time that finding the services of a database may take.
const READ_WAIT: Duration = Duration::from_secs(10);
const PAIRINGS: &str = "SELECT scope, record FROM convoke_checkpoints WHERE scope LIKE '%:@pairing'";
const UNREADABLE: &str = "failed to read the database (if the service uses NATS, set NATS_URL)";

impl DatabaseFlag {
    /// Returns the flag's URL, or else the one that a node would use.
    pub(crate) fn or_configured(&self, settings: &Settings) -> Option<String> {
        let given =
            [self.database.clone(), std::env::var("DATABASE_URL").ok(), settings.database.url.clone()];
        given.into_iter().flatten().find(|url| !url.is_empty())
    }
}

/// Returns the URL of the database that holds a service's stores. If Redis is configured too, the variables do not say which
/// of them the service uses, so the database must have a record of the service.
pub(crate) async fn holding_stores(
    flag: &DatabaseFlag,
    settings: &Settings,
    service: &str,
) -> Option<String> {
    let url = flag.or_configured(settings)?;
    if flag.database.is_some() || settings.redis.is_none() {
        return Some(url);
    }
    let problem = match pairings(&url, &settings.namespace).await {
        Ok(paired) if paired.iter().any(|(known, _)| known == service) => return Some(url),
        Ok(_) => "has no record of",
        Err(_) => "could not be searched for",
    };
    let note =
        format!("reading Redis, because the database {problem} {service}; to read it anyway, set --database");
    drop(writeln!(stderr(), "{note}")); // nobody may be reading
    None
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
    let store = node_stores(url).await?.outbox.and_then(|outbox| outbox.projections());
    store.ok_or_else(|| CommandFailure::failed("this database does not support projections"))
}

/// The stores of a database, as a node has them.
pub(crate) async fn node_stores(url: &str) -> Result<convoke_core::Stores, CommandFailure> {
    Ok(match dialect(url)? {
        SqlDialect::Postgres => stores::<Postgres>(url).await?.into(),
        SqlDialect::Sqlite => stores::<Sqlite>(url).await?.into(),
    })
}

/// Lists the services that have used a database, each with whether it has a broker. Another application's database has none.
pub(crate) async fn pairings(url: &str, namespace: &str) -> Result<Vec<(String, bool)>, CommandFailure> {
    let Ok(dialect) = dialect(url) else { return Ok(Vec::new()) };
    let rows = match dialect {
        SqlDialect::Postgres => {
            timeout(READ_WAIT, query_as(PAIRINGS).fetch_all(&pool::<Postgres>(url)?)).await
        }
        SqlDialect::Sqlite => timeout(READ_WAIT, query_as(PAIRINGS).fetch_all(&pool::<Sqlite>(url)?)).await,
    };
    let rows = match rows.unwrap_or_else(|elapsed| Err(sqlx::Error::Io(elapsed.into()))) {
        // These are the codes of Postgres and SQLite for a table that does not exist.
        Err(sqlx::Error::Database(error)) if matches!(error.code().as_deref(), Some("42P01" | "1")) => vec![],
        rows => rows.map_err(|error| CommandFailure::failed(format!("{UNREADABLE}: {error}")))?,
    };
    let pairing = |(scope, record): (String, Vec<u8>)| {
        let service = scope.strip_prefix(namespace)?.strip_prefix(':')?.strip_suffix(SCOPE_SUFFIX)?;
        Some((service.to_owned(), has_broker(&record)?))
    };
    Ok(rows.into_iter().filter_map(pairing).collect())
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
