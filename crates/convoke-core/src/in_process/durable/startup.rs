//! What a starting node does about waiting work: it moves that to its broker, or says that it stays in memory.
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{join, task::JoinSet, time::timeout};
use tracing::{info, warn};

use super::{
    forward::{Pass, RowForwarder},
    rows::{GROUP, time},
    scope_of,
};
use crate::{
    backend::{
        queue::{PAGE_MAX, QueueRow, RowQuery},
        transport::{GroupPlan, TransportErrorKind},
    },
    in_process::InProcess,
    message::{MessageKind, start_error::Error},
    runtime::node::NodeInner,
};

/// How long a start waits for the database. If that is slower, the rows are moved in the background.
const LOOK_MAX: Duration = Duration::from_secs(2);
/// How long a start waits for the broker while there are rows to move.
const MOVE_PATIENCE: Duration = Duration::from_secs(30);
/// An estimate of the bytes that a stream adds to each event.
const EVENT_OVERHEAD: u64 = 256;
/// The age from which the claims of an event may expire before it has moved. See `InProcess::group_retention`.
const EVENT_AGE_MAX: Duration = Duration::from_hours(6 * 24);

/// Fails if moving the waiting events might lose or repeat some. Returns `false` if the database is too slow.
///
/// It precedes the pairing, so that the service can start again without its broker.
pub(crate) async fn check_waiting_events(node: &NodeInner, plan: &GroupPlan) -> Result<bool, Error> {
    let store = node.stores.outbox.as_ref().and_then(|outbox| outbox.queues());
    let Some((store, limit)) = store.zip(node.transport.event_stream_size()) else { return Ok(true) };
    let (scope, mut after, mut bytes, mut previous) = (scope_of(&node.identity), 0, 0, None);
    while bytes <= limit / 2 {
        let read = store.read(&scope, RowQuery::Stored { is_delayed: false, after }, PAGE_MAX);
        let Ok(page) = timeout(LOOK_MAX, read).await else { return Ok(false) };
        let Some(page) = page.ok().filter(|page| !page.is_empty()) else { return Ok(true) };
        after = page[page.len() - 1].number;
        page.iter().try_for_each(|row| check_age(row, plan))?;
        // An event has a row for each group, and is stored once.
        let events = page.iter().filter(|row| row.queue.starts_with(GROUP));
        let events = events.filter(|row| previous.replace(row.id) != Some(row.id));
        bytes += events.map(|row| row.message.len() as u64 + EVENT_OVERHEAD).sum::<u64>();
    }
    Err(Error::start(format!(
        "the events that wait in the database take over half of the stream's {limit} bytes, so moving them could lose some: \
         run the service without NATS until its groups have handled them, or raise `events.stream_bytes_max`"
    )))
}

/// A moved event reaches every group, and only their claims show which have handled it.
fn check_age(row: &QueueRow, plan: &GroupPlan) -> Result<(), Error> {
    let is_old = time(row.stored).elapsed().is_ok_and(|age| age > EVENT_AGE_MAX);
    let Some(waiting) = row.queue.strip_prefix(GROUP).filter(|_| is_old) else { return Ok(()) };
    let other = plan.groups().find(|(stored, _, names)| *stored != waiting && names.contains(&&*row.name));
    let Some((_, other, _)) = other else { return Ok(()) };
    Err(Error::start(format!(
        "events have waited in the database for the group `{waiting}` for over six days, so moving them could repeat them in \
         `{other}`: run the service without NATS until they are handled, or delete the rows of `convoke_queue` whose `queue` \
         is '{GROUP}{waiting}'"
    )))
}

/// Precedes the relay and the consumers, so that no newer message of a key overtakes a waiting one.
pub(crate) async fn prepare_waiting_work(
    node: &Arc<NodeInner>,
    plan: &GroupPlan,
    is_responsive: bool,
    tasks: &mut JoinSet<()>,
) -> Result<(), Error> {
    if node.transport.capability().networked {
        let store = node.stores.outbox.as_ref().and_then(|outbox| outbox.queues());
        let Some(store) = store else { return Ok(()) };
        let (scope, node, plan) = (scope_of(&node.identity), node.clone(), plan.clone());
        return move_all(RowForwarder { store, scope, node, plan }, is_responsive, tasks).await;
    }
    if let Some(table) = node.transport.in_process().and_then(InProcess::table) {
        table.join(node, plan, tasks).await;
    }
    let has_commands = node.endpoints.values().any(|endpoint| endpoint.info.kind == MessageKind::Command);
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

async fn move_all(mover: RowForwarder, is_responsive: bool, tasks: &mut JoinSet<()>) -> Result<(), Error> {
    let has_work = || async {
        match mover.store.heads(&mover.scope).await {
            Ok(queues) if !queues.is_empty() => Some(true),
            Err(error) if error.kind() != TransportErrorKind::Refused => None,
            _ => Some(!mover.node.pauses.left_in(&mover.node.stores.inbox).await.ok()?.is_empty()),
        }
    };
    match if is_responsive { timeout(LOOK_MAX, has_work()).await } else { Ok(None) } {
        Ok(Some(false)) => return Ok(()),
        Ok(Some(true)) => {
            mover.run(Pass::WithoutJobs, MOVE_PATIENCE).await.map_err(|error| {
                Error::start(format!("failed to move waiting work from the database to the broker: {error}"))
            })?;
            let _ = mover.run(Pass::Undelayed, Duration::ZERO).await; // the rest moves as consumers make room
            mover.node.is_moving.store(true, Ordering::SeqCst);
        }
        Ok(None) | Err(_) => {}
    }
    tasks.spawn(async move {
        // Neither gives up.
        let _ = join!(mover.run(Pass::Undelayed, Duration::MAX), mover.run(Pass::Delayed, Duration::MAX));
        mover.node.is_moving.store(false, Ordering::SeqCst);
    });
    Ok(())
}
