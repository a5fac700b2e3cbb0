//! Whether a server is one we can work with.

mod rights;
mod server;

use std::collections::HashMap;
use std::sync::Arc;

use convoke_core::health::Finding;
use redis::{Client, ErrorKind, RedisError};

use crate::config::Config;
use crate::error::{AnswerVerdict, Error, verdict};
use crate::keys::StoreKeys;
use crate::pool::{RedisOperation, WatchedConnection};
pub(crate) use rights::missing;
use server::{CheckedServer, SETTINGS};

/// Checks a Redis server against this configuration, without changing anything. The result also includes the
/// checks that passed.
///
/// # Errors
/// Returns an error if the configuration is invalid or no server can be queried.
pub async fn check(config: &Config) -> Result<Vec<Finding>, Error> {
    config.validate()?;
    let keys = StoreKeys::new(&config.key_prefix, config.partitions);
    let link = WatchedConnection::new(config, keys.channel(), Arc::default())?;
    let mut findings = of_servers(&link).await?;
    findings.extend(of_user(&link, &keys, &findings).await?);
    if !findings.iter().any(Finding::is_error) {
        let mut cmd = redis::cmd("GET");
        cmd.arg(keys.layout());
        findings.extend(layout(&link, &keys, &cmd).await?);
    }
    Ok(findings)
}

/// Examines the servers at a start, which also writes down how keys are spread.
pub(crate) async fn examine(link: &WatchedConnection, keys: &StoreKeys) -> Result<Vec<Finding>, Error> {
    let mut findings = of_servers(link).await?;
    findings.extend(of_user(link, keys, &findings).await?);
    if !findings.iter().any(Finding::is_error) {
        // the first to come writes it down. With another spread, records would not be found again
        let mut cmd = redis::cmd("SET");
        cmd.arg(keys.layout()).arg(keys.layout_value()).arg("NX").arg("GET");
        findings.extend(layout(link, keys, &cmd).await?);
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

/// The findings about each server that was named, over a connection of its own.
async fn of_servers(link: &WatchedConnection) -> Result<Vec<Finding>, Error> {
    let (mut findings, mut away, mut answered) = (Vec::new(), None, false);
    for client in link.endpoint.clients() {
        let (client, name) =
            client.map_err(|error| Error::invalid(format!("redis: invalid TLS files: {error}")))?;
        let about = if link.endpoint.cluster { format!("redis {name}") } else { "redis".to_owned() };
        match ask(&client, link, &about).await {
            Ok(found) => {
                answered = true;
                findings.extend(found);
            }
            Err(error) => {
                let error = explain(error, &name);
                if error.kind() != crate::ErrorKind::Unavailable {
                    return Err(error);
                }
                findings.push(Finding::warning(about, "the server is not responding").remedy("start it"));
                away = Some(error);
            }
        }
    }
    if answered {
        findings.extend(link.endpoint.cluster.then(cluster_order_warning));
        Ok(findings)
    } else {
        Err(away.unwrap_or_else(|| Error::invalid("redis: no URL is set")))
    }
}

fn cluster_order_warning() -> Finding {
    Finding::warning("redis", "a Redis Cluster cannot keep the outbox's messages in order per key")
        .remedy("if handlers depend on that order, use a single Redis, Postgres or SQLite")
}

async fn ask(client: &Client, link: &WatchedConnection, about: &str) -> Result<Vec<Finding>, RedisError> {
    let endpoint = &link.endpoint;
    let mut connection = client.get_multiplexed_async_connection_with_config(&endpoint.connecting()).await?;
    let info: String = match redis::cmd("INFO").query_async(&mut connection).await {
        Ok(info) => info,
        Err(error) if error.code() == Some("NOPERM") => {
            let found = "this user may not run INFO, so version, eviction and persistence were not checked";
            return Ok(vec![Finding::warning(about, found).remedy("allow `+info`")]);
        }
        Err(error) => return Err(error),
    };
    // Hosted servers refuse it, or do not know it.
    let settings: Option<HashMap<String, String>> =
        redis::cmd("CONFIG").arg("GET").arg(&SETTINGS).query_async(&mut connection).await.ok();
    let server = CheckedServer {
        about,
        info: &info,
        settings: settings.as_ref(),
        profile: endpoint.profile,
        fsync_confirmed: endpoint.fsync_confirmed,
        cluster: endpoint.cluster,
    };
    Ok(server.judge())
}

fn explain(error: RedisError, server: &str) -> Error {
    if verdict(&error) == AnswerVerdict::Unauthorized {
        return Error::unauthorized(format!("redis: {server} rejected the user or the password in the URL"))
            .because(error);
    }
    if let Some(tls) = tls_error(&error) {
        let text =
            format!("redis: TLS with {server} failed: {tls}; check rediss://, tls_ca, tls_cert and tls_key");
        return Error::unauthorized(text).because(error);
    }
    if error.kind() == ErrorKind::RESP3NotSupported {
        return Error::unsupported(format!(
            "redis: {server} is older than 6.0; version 7.0 or later is needed"
        ))
        .because(error);
    }
    Error::unavailable(format!("redis: {server} is not responding: {error}")).because(error)
}

fn tls_error(error: &RedisError) -> Option<&rustls::Error> {
    // As the libraries wrap it: shared, in an I/O error, around what went wrong.
    let shared: &Arc<dyn std::error::Error + Send + Sync> =
        std::error::Error::source(error)?.downcast_ref()?;
    shared.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref()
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
    let ours = keys.layout_value();
    Ok(found.filter(|found| *found != ours).map(|found| {
        Finding::error("redis", format!("{} is `{found}`", keys.layout()))
            .expected(format!("`{ours}`, from these settings"))
            .remedy("use the same settings on all nodes, or another key_prefix")
    }))
}
