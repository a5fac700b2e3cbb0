//! Leaves commands, queries and a group's events to the service's ready nodes while this one is not ready.
//!
//! The node stays in its queue groups and replies `NotReady`, which senders retry. So a service whose nodes are all starting
//! never looks absent. If no other node is ready, this one keeps serving, because the problem may not affect every handler.
use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tracing::info;

use crate::{
    backend::report::{HandlerReport, NodeAnswer, NodeQuestion, Runs},
    runtime::{health::PING_TIMEOUT, node::NodeInner, report::GATHER_FOR},
};

/// The pause between checks of a ready node. Each check writes to the store.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long a node must stay unready before it yields, so that one slow response of a store does not count.
const CONFIRM_AFTER: Duration = Duration::from_secs(3);
/// The pause between checks while the node yields. If the ready nodes end, requests wait for the next check.
const RECHECK_EVERY: Duration = Duration::from_millis(500);
/// The pause between readings of the store's room on a node that nothing else checks.
const READ_ROOM_EVERY: Duration = Duration::from_secs(30);
/// How long a start waits for the views.
const SHORT_REPLAY: Duration = Duration::from_millis(500);
/// The pause between attempts to give up leadership. The successor may be unready too, and hand it back.
const RESIGN_EVERY: Duration = Duration::from_secs(60);

/// Decides whether a starting node takes requests, and returns the tasks that keep deciding. It must precede the consumers and
/// the queue groups, and the node must not answer questions yet: it would report a health that lacks them.
pub(crate) async fn watch(node: &Arc<NodeInner>) -> JoinSet<()> {
    node.update_candidacy();
    let (mut tasks, is_networked) = (JoinSet::new(), node.transport.capability().networked);
    if is_networked && node.is_replaying() && node.view_gaps.need_all_events() {
        tasks.spawn(watch_stream(node.clone()));
    }
    tasks.spawn(yield_jobs_while_draining(node.clone()));
    tasks
        .spawn(follow_problems(node.clone(), is_networked && node.needs_stores && node.endpoints.is_empty()));
    // Nodes of one process share their broker and stores, so only their own checks tell them apart.
    let can_differ = is_networked || !node.health_checks.is_empty();
    let has_groups =
        is_networked && node.activity.handlers.iter().any(|handler| handler.info.options.group.is_some());
    if node.endpoints.is_empty() && !has_groups || !can_differ {
        return tasks;
    }
    let fails_checks = node.fails_own_checks(PING_TIMEOUT).await;
    let is_unready = fails_checks || !node.endpoints.is_empty() && node.lacks_projection();
    let ready = if is_unready { handlers_of_ready_nodes(node).await } else { Vec::new() };
    if fails_checks && has_groups {
        yield_groups(node, &ready);
        tasks.spawn(stand_by(node.clone()));
    }
    if !node.endpoints.is_empty() {
        yield_handlers(node, &ready.into_iter().map(|handler| handler.message).collect());
        tasks.spawn(keep_checking(node.clone(), is_unready));
    }
    tasks
}

/// Leaves each group to its ready members until this node has passed its checks once. A later problem moves no range, because
/// the other nodes probably have it too.
async fn stand_by(node: Arc<NodeInner>) {
    loop {
        let ready = handlers_of_ready_nodes(&node).await;
        if !node.fails_own_checks(CHECK_EVERY).await {
            return yield_groups(&node, &[]);
        }
        yield_groups(&node, &ready);
        sleep(RECHECK_EVERY).await;
    }
}

fn yield_groups(node: &NodeInner, ready: &[HandlerReport]) {
    for handler in node.activity.handlers.iter().filter(|handler| handler.info.options.group.is_some()) {
        let group = Runs::of(&handler.info);
        handler.yields.store(ready.iter().any(|other| other.runs_on == group), Ordering::Relaxed);
    }
}

/// Once a check has failed or timed out, checks until it passes. So the grace period does not depend on how often the node is
/// probed, and a dependency that is only slow never uses it up.
async fn follow_problems(node: Arc<NodeInner>, reads_room: bool) {
    loop {
        tokio::select! {
            () = node.last_fine.troubled.notified() => {}
            () = sleep(READ_ROOM_EVERY), if reads_room => node.check_patiently().await,
        }
        while node.last_fine.is_any_failing() {
            node.check_patiently().await;
            if node.last_fine.is_any_failing() {
                sleep(RECHECK_EVERY).await;
            }
        }
    }
}

/// Reports the first event that the stream drops, because the views could not be rebuilt after that.
async fn watch_stream(node: Arc<NodeInner>) {
    loop {
        sleep(CHECK_EVERY).await;
        if node.transport.event_range(Instant::now() + CHECK_EVERY).await.is_ok_and(|range| range.first > 1) {
            return node.view_gaps.note_stream_dropped();
        }
    }
}

/// Between the stop notice and the shutdown, leaves new jobs to ready nodes. Without one, this node keeps taking them, because
/// the requests that it still serves may wait for them.
async fn yield_jobs_while_draining(node: Arc<NodeInner>) {
    let _ = node.announced.subscribe().wait_for(|announced| *announced).await; // the sender lives in the node
    while !node.is_stopping() && !node.endpoints.is_empty() {
        let handled = handled_by_ready_nodes(&node).await;
        for (name, handler) in &node.endpoints {
            handler.yields_jobs.store(handled.contains(*name), Ordering::Relaxed);
        }
        sleep(RECHECK_EVERY).await;
    }
}

/// Lets a short replay end, so that a request which follows the start needs no retry.
pub(crate) async fn wait_for_short_replay(node: &NodeInner) {
    if node.is_replaying() && !node.endpoints.is_empty() {
        let _ = timeout(SHORT_REPLAY, node.replayed.notified()).await; // after that, senders retry
    }
}

async fn keep_checking(node: Arc<NodeInner>, mut was_unready: bool) {
    let is_unready = async || node.health().await.lacks_dependency();
    let mut resign_at = Instant::now();
    loop {
        sleep(match (was_unready, takes_all(&node)) {
            (false, _) => CHECK_EVERY,
            (true, true) => CONFIRM_AFTER,
            (true, false) => RECHECK_EVERY,
        })
        .await;
        let before = was_unready;
        let is_lacking = is_unready().await;
        // The grace period of a new problem also serves to confirm it.
        was_unready = is_lacking || node.last_fine.is_any_failing();
        if before && is_lacking {
            let handled = handled_by_ready_nodes(&node).await;
            // The node may have become ready while it waited for the replies.
            if is_unready().await {
                yield_handlers(&node, &handled);
            }
            if let Some(leading) = &node.leading
                && leading.watch().borrow().is_leader()
                // Only views that will never be ready count, because a coordinator may resign for good.
                && node.view_gaps.hold_requests()
                && node.leader_only_names().any(|name| handled.contains(name))
                && Instant::now() >= resign_at
            {
                resign_at = Instant::now() + RESIGN_EVERY;
                leading.coordinator.resign(Instant::now() + CHECK_EVERY).await;
            }
        }
    }
}

/// Returns the wire names for which another node is ready and has a handler.
async fn handled_by_ready_nodes(node: &NodeInner) -> HashSet<String> {
    handlers_of_ready_nodes(node).await.into_iter().map(|handler| handler.message).collect()
}

async fn handlers_of_ready_nodes(node: &NodeInner) -> Vec<HandlerReport> {
    let mut handlers = Vec::new();
    for answer in node.transport.ask_nodes(NodeQuestion::Report, Instant::now() + GATHER_FOR).await {
        let NodeAnswer::Report(other) = answer else { continue };
        if other.node != node.identity.node && !other.stopping && other.problems.iter().all(|one| !one.needed)
        {
            handlers.extend(other.handlers);
        }
    }
    handlers
}

fn takes_all(node: &NodeInner) -> bool {
    !node.endpoints.values().any(|handler| handler.yields.load(Ordering::Relaxed))
}

fn yield_handlers(node: &NodeInner, handled: &HashSet<String>) {
    let took_all = takes_all(node);
    for (name, handler) in &node.endpoints {
        // No other node can run a handler in the leader's place.
        let yields = handler.info.options.leader.is_none() && handled.contains(*name);
        handler.yields.store(yields, Ordering::Relaxed);
    }
    if took_all && !takes_all(node) {
        info!(
            node = node.identity.node,
            "the node is not ready; leaving commands and queries to the ready nodes"
        );
    }
}
