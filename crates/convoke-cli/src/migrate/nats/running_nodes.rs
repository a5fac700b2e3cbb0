//! Finds the nodes that are still running in a namespace.
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::Namespace;
use crate::CommandFailure;

/// The search ends when it has found this many.
const NAMED_MAX: usize = 10;

/// Fails if a node is connected.
pub(super) async fn refuse(namespace: &Namespace) -> Result<(), CommandFailure> {
    let server = &namespace.server;
    let mut running = Vec::new();
    if let Some(nodes) = namespace.bucket("NODES").await? {
        let mut pages = server.pages(&nodes, namespace.record("NODES", "*"));
        while running.len() < NAMED_MAX
            && let Some(page) = pages.next().await?
        {
            let ids: Vec<_> = page.iter().filter_map(|record| record.subject.rsplit('.').next()).collect();
            let pings =
                ids.iter().map(|id| server.has_subscriber(format!("{}.node.{id}.ping", namespace.name)));
            let connected = try_join_all(pings).await?;
            running.extend(ids.iter().zip(connected).filter(|(_, is)| *is).map(|(id, _)| (*id).to_owned()));
        }
    }
    // A node's record expires 60 days after its start, but every node reads the advisories.
    let verb = format!("CONSUMER.INFO.{}.net", namespace.stream_name("GIVEN_UP"));
    let advisories: Value = server.ask(&verb, &json!({})).await?.unwrap_or_default();
    if running.is_empty() && advisories["num_waiting"].as_u64().unwrap_or(0) == 0 {
        return Ok(());
    }
    let named = if running.is_empty() { String::new() } else { format!(" ({})", running.join(", ")) };
    Err(CommandFailure::failed(format!(
        "cannot migrate the namespace {0}: nodes are still running{named}; stop the nodes of all its services first. \
         If they are stopped, check that the NATS user may publish to {0}.node.*.ping",
        namespace.name
    ))
    .with("running", running))
}
