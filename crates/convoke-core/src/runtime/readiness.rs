//! Leaves commands and queries to the service's ready nodes while this one is not ready.
//!
//! The node stays in its queue groups and replies `NotReady`, which senders retry. So a service whose nodes are all starting
//! never looks absent. If no other node is ready, this one keeps serving, because the problem may not affect every handler.
use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tracing::info;

use crate::{
    backend::report::{NodeAnswer, NodeQuestion},
    runtime::{dispatch::HandlerEndpoint, node::NodeInner, report::GATHER_FOR},
};

/// The pause between checks of a ready node. Each check writes to the store.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long a node must stay unready before it yields, so that one slow response of a store does not count.
const CONFIRM_AFTER: Duration = Duration::from_secs(3);
/// The pause between checks while the node yields. If the ready nodes end, requests wait for the next check.
const RECHECK_EVERY: Duration = Duration::from_millis(500);
/// How long a start waits for the views.
const SHORT_REPLAY: Duration = Duration::from_millis(500);

/// For each handler, by its place, true while the node leaves its messages to other nodes.
pub(crate) struct YieldedHandlers(Box<[AtomicBool]>);

impl YieldedHandlers {
    pub(crate) fn new(handlers: usize) -> Self {
        Self((0..handlers).map(|_| AtomicBool::new(false)).collect())
    }

    pub(crate) fn contains(&self, handler: &HandlerEndpoint) -> bool {
        self.0[handler.place].load(Ordering::Relaxed)
    }

    pub(crate) fn clear(&self) {
        self.0.iter().for_each(|yields| yields.store(false, Ordering::Relaxed));
    }

    fn is_empty(&self) -> bool {
        !self.0.iter().any(|yields| yields.load(Ordering::Relaxed))
    }
}

/// Decides whether a starting node takes requests, and returns the task that keeps deciding. It must precede the consumers and
/// the queue groups, and the node must not answer questions yet: it would report a health that lacks them.
pub(crate) async fn watch(node: &Arc<NodeInner>) -> JoinSet<()> {
    // Nodes of one process share their broker and stores, so only their own checks tell them apart.
    let can_differ = node.transport.capability().networked || !node.health_checks.is_empty();
    if node.endpoints.is_empty() || !can_differ {
        return JoinSet::new();
    }
    let is_unready = node.starts_unready().await;
    if is_unready {
        yield_handlers(node, &handled_by_ready_nodes(node).await);
    }
    JoinSet::from_iter([keep_checking(node.clone(), is_unready)])
}

/// Lets a short replay end, so that a request which follows the start needs no retry.
pub(crate) async fn wait_for_short_replay(node: &NodeInner) {
    if node.is_replaying() && !node.endpoints.is_empty() {
        let _ = timeout(SHORT_REPLAY, node.replayed.notified()).await; // after that, senders retry
    }
}

async fn keep_checking(node: Arc<NodeInner>, mut was_unready: bool) {
    let is_unready = async || node.health().await.lacks_dependency();
    loop {
        sleep(match (was_unready, node.yielded.is_empty()) {
            (false, _) => CHECK_EVERY,
            (true, true) => CONFIRM_AFTER,
            (true, false) => RECHECK_EVERY,
        })
        .await;
        let before = was_unready;
        was_unready = is_unready().await;
        if before && was_unready {
            let handled = handled_by_ready_nodes(&node).await;
            // The node may have become ready while it waited for the replies.
            if is_unready().await {
                yield_handlers(&node, &handled);
            }
        }
    }
}

/// Returns the wire names for which another node is ready and has a handler.
async fn handled_by_ready_nodes(node: &NodeInner) -> HashSet<String> {
    let mut names = HashSet::new();
    for answer in node.transport.ask_nodes(NodeQuestion::Report, Instant::now() + GATHER_FOR).await {
        let NodeAnswer::Report(other) = answer else { continue };
        if other.node != node.identity.node && !other.stopping && other.problems.iter().all(|one| !one.needed)
        {
            names.extend(other.handlers.into_iter().map(|handler| handler.message));
        }
    }
    names
}

fn yield_handlers(node: &NodeInner, handled: &HashSet<String>) {
    let took_all = node.yielded.is_empty();
    for (name, handler) in &node.endpoints {
        // No other node can run a handler in the leader's place.
        let yields = handler.info.options.leader.is_none() && handled.contains(*name);
        node.yielded.0[handler.place].store(yields, Ordering::Relaxed);
    }
    if took_all && !node.yielded.is_empty() {
        info!(
            node = node.identity.node,
            "the node is not ready; leaving commands and queries to the ready nodes"
        );
    }
}
