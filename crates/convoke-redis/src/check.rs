//! Whether a server is one we can work with.

mod layout;
mod memory;
mod report;
mod rights;
mod server;
mod topology;
mod writes;

use std::sync::Arc;

use convoke_core::{backend::store::StoreErrorKind, health::Finding};

use crate::config::Config;
use crate::error::Error;
use crate::keys::StoreKeys;
use crate::pool::{RedisOperation, WatchedConnection};
pub(crate) use layout::LayoutWatch;
use layout::OtherLayout;
pub(crate) use memory::MemoryWatch;
pub(crate) use rights::missing;
use topology::of_servers;
pub(crate) use writes::probe_writes;

/// Checks a Redis server against this configuration, without changing anything. The result also includes the
/// checks that passed.
///
/// With Redis Cluster or Sentinel, every primary and replica is checked, including those that the URL does not name.
///
/// # Errors
/// Returns an error if the configuration is invalid or no server can be queried.
pub async fn check(config: &Config) -> Result<Vec<Finding>, Error> {
    config.validate()?;
    let keys = StoreKeys::new(&config.key_prefix, config.partitions);
    let link = WatchedConnection::new(config, keys.channel(), Arc::default())?;
    findings(&link, &keys, redis::cmd("GET").arg(keys.layout())).await
}

/// Checks the servers at startup, and records the key layout.
pub(crate) async fn examine(link: &WatchedConnection, keys: &StoreKeys) -> Result<Vec<Finding>, Error> {
    // The first node records it. With another layout, records would not be found again.
    findings(link, keys, redis::cmd("SET").arg(keys.layout()).arg(keys.layout_value()).arg("NX").arg("GET"))
        .await
}

async fn findings(
    link: &WatchedConnection,
    keys: &StoreKeys,
    read_layout: &redis::Cmd,
) -> Result<Vec<Finding>, Error> {
    let mut findings = of_servers(link).await?;
    Finding::accept(&mut findings, &link.endpoint.accept);
    findings.extend(of_user(link, keys, &findings).await?);
    if !findings.iter().any(Finding::is_error) {
        findings.extend(layout(link, keys, read_layout).await?);
        findings.extend(probe_writes(link, keys).await.err().map(|error| match error.kind() {
            StoreErrorKind::Refused => Finding::error("redis", error.to_string()),
            _ => Finding::warning("redis", error.to_string()),
        }));
    }
    Ok(findings)
}

/// The rights that the user lacks, where the servers are good.
async fn of_user(
    link: &WatchedConnection,
    keys: &StoreKeys,
    servers: &[Finding],
) -> Result<Option<Finding>, Error> {
    if servers.iter().any(Finding::is_error) {
        return Ok(None);
    }
    missing(link, keys).await.map_err(|error| Error::unavailable(format!("redis: {error}")).because(error))
}

/// Compares how keys are spread with what was written down, as this command reads it.
async fn layout(
    link: &WatchedConnection,
    keys: &StoreKeys,
    cmd: &redis::Cmd,
) -> Result<Option<Finding>, Error> {
    let found = link
        .repeated(RedisOperation::Command(cmd))
        .await
        .map_err(|error| Error::unavailable(format!("redis: {error}")).because(error))?;
    let found: Option<String> = redis::FromRedisValue::from_redis_value(found).map_err(|error| {
        Error::unsupported(format!("redis: {} holds an unexpected value: {error}", keys.layout()))
    })?;
    Ok(found.and_then(|found| OtherLayout::of(keys, &found)).map(|other| other.finding))
}

impl crate::connection::Connection {
    /// Connects without checking or recording the key layout. Only for `convoke migrate`; not part of the API.
    #[doc(hidden)]
    pub async fn __unchecked(config: &Config) -> Result<Self, Error> {
        config.validate()?;
        let keys = StoreKeys::new(&config.key_prefix, config.partitions);
        let link = Arc::new(WatchedConnection::new(config, keys.channel(), Arc::default())?);
        of_servers(&link).await?; // also finds out whether it is a cluster
        Ok(Self::new(link, keys.prefix()))
    }
}
