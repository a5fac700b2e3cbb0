//! What a starting node does about waiting work: it moves that to its broker, or says that it stays in memory.
use std::time::Duration;

use tokio::{task::JoinSet, time::timeout};
use tracing::{debug, info, warn};

use super::{forward::RowForwarder, scope_of};
use crate::{
    backend::transport::{GroupPlan, TransportErrorKind},
    message::start_error::Error,
    runtime::shared::NodeShared,
};

/// How long a start waits for the database. If that is slower, the rows are moved in the background.
const LOOK_MAX: Duration = Duration::from_secs(2);
/// How long a start waits for the broker while there are rows to move.
const MOVE_PATIENCE: Duration = Duration::from_secs(30);

/// Precedes the relay and the consumers, so that no newer message of a key overtakes a waiting one.
pub(crate) async fn prepare_waiting_work(
    node: &NodeShared,
    plan: &GroupPlan,
    has_commands: bool,
    tasks: &mut JoinSet<()>,
) -> Result<(), Error> {
    if node.transport.capability().networked {
        return move_to_broker(node, plan, tasks).await;
    }
    let is_affected = node.transport.test_clock().is_none() && (has_commands || !plan.groups.is_empty());
    let Some(bus) = node.transport.in_process().filter(|_| is_affected) else { return Ok(()) };
    match bus.durable.get() {
        Some(Ok(_)) => {}
        Some(Err(error)) if node.config.edition.is_2027() => return Err(Error::start(error.to_string())),
        Some(Err(error)) => warn!(%error, "jobs, group events and dead letters stay in memory"),
        None => info!(
            "jobs, group events and dead letters stay in memory and end with the process; to keep them, use SQLite, Postgres or NATS"
        ),
    }
    Ok(())
}

async fn move_to_broker(node: &NodeShared, plan: &GroupPlan, tasks: &mut JoinSet<()>) -> Result<(), Error> {
    let Some(store) = node.stores.outbox.as_ref().and_then(|outbox| outbox.queues()) else { return Ok(()) };
    let forwarder = RowForwarder {
        store,
        scope: scope_of(&node.identity),
        service: node.identity.service.clone(),
        transport: node.transport.clone(),
        pairing: node.pairing.clone(),
        plan: plan.clone(),
    };
    match timeout(LOOK_MAX, forwarder.store.heads(&forwarder.scope)).await {
        Ok(Ok(queues)) if queues.is_empty() => return Ok(()),
        Ok(Err(error)) if error.kind() == TransportErrorKind::Refused => return Ok(()), // there is no table
        Ok(Ok(_)) => forwarder.run(false, MOVE_PATIENCE).await.map_err(|error| {
            Error::start(format!("failed to move waiting work from the database to the broker: {error}"))
        })?,
        Ok(Err(_)) | Err(_) => {}
    }
    tasks.spawn(async move {
        for is_delayed in [false, true] {
            if let Err(error) = forwarder.run(is_delayed, Duration::MAX).await {
                debug!(%error, "failed to look for waiting work");
            }
        }
    });
    Ok(())
}
