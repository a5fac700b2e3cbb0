//! Finds a service that runs on a database without NATS.
use std::io::{Write as _, stderr};

use convoke_core::{
    Config,
    backend::transport::{NodeIdentity, Transport as _},
    in_process::InProcess,
};

use crate::{CommandFailure, database, settings::Settings};

const DEFAULT_NATS: &str = "using NATS at its default address; for a service without NATS, set DATABASE_URL";
const CHOOSE: &str = "choose one with --service, use its dashboard, or set NATS_URL for another service";

/// Returns the service that a command is meant for, and its stores. `None` means that the command belongs on NATS.
pub(crate) async fn find(
    settings: &Settings,
    wanted: Option<&str>,
) -> Result<Option<(String, convoke_core::Stores)>, CommandFailure> {
    let (url, services) = services(settings, wanted).await?;
    let mut matching = services.iter().filter(|service| wanted.is_none_or(|wanted| wanted == *service));
    match (matching.next(), matching.next()) {
        (Some(service), None) => return Ok(Some((service.clone(), database::node_stores(&url).await?))),
        _ if !services.is_empty() => {
            let services = services.join(", ");
            return Err(CommandFailure::usage(format!("the database has the services {services}; {CHOOSE}")));
        }
        _ if settings.nats.is_none() => drop(writeln!(stderr(), "{DEFAULT_NATS}")), // nobody may be reading
        _ => {}
    }
    Ok(None)
}

/// Like [`find`], and opens the service's queues.
pub(crate) async fn bus(
    settings: &Settings,
    wanted: Option<&str>,
) -> Result<Option<InProcess>, CommandFailure> {
    let Some((service, stores)) = find(settings, wanted).await? else { return Ok(None) };
    let (bus, namespace) =
        (InProcess::durable(&stores, &Config::default()), settings.namespace.as_str().into());
    let identity = NodeIdentity { namespace, service, node: "cli".into() };
    bus.open(&identity).await.map_err(|error| CommandFailure::failed(error.to_string()))?;
    Ok(Some(bus))
}

/// Fails if a command that works only through NATS is meant for a service without it.
pub(crate) async fn require_nats(settings: &Settings) -> Result<(), CommandFailure> {
    // The command itself needs no database.
    let Some(service) = services(settings, None).await.unwrap_or_default().1.pop() else { return Ok(()) };
    Err(CommandFailure::failed(format!(
        "this command reaches nodes only through NATS, and {service} runs without it; use its dashboard or HTTP routes, or \
         set NATS_URL for another service"
    )))
}

/// Returns the database's URL if no NATS is configured, and the database has services that all run without it.
pub(crate) async fn database_without_nats(
    settings: &Settings,
    flag: &database::DatabaseFlag,
) -> Option<String> {
    let url = flag.or_configured(settings).filter(|_| settings.nats.is_none())?;
    let paired = database::pairings(&url, &settings.namespace).await.ok()?;
    (!paired.is_empty() && paired.iter().all(|(_, has_broker)| !has_broker)).then_some(url)
}

/// Returns the database, and its services that last started without NATS. There are none if NATS is configured, which also
/// comes first for a node, or if `wanted` is paired with NATS.
async fn services(
    settings: &Settings,
    wanted: Option<&str>,
) -> Result<(String, Vec<String>), CommandFailure> {
    let flag = database::DatabaseFlag { database: std::env::var("CONVOKE_DATABASE").ok() };
    let url = flag.or_configured(settings).filter(|_| settings.nats.is_none()).unwrap_or_default();
    let mut paired = database::pairings(&url, &settings.namespace).await?;
    let is_on_nats = paired.iter().any(|(service, has_broker)| *has_broker && wanted == Some(service));
    paired.retain(|(_, has_broker)| !has_broker && !is_on_nats);
    Ok((url, paired.into_iter().map(|(service, _)| service).collect()))
}
