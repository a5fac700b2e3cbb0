//! Leader election, and forwarding requests to the leader.

pub(crate) mod leadership;

use std::{any::Any, fmt, sync::Arc};

use tokio::{sync::watch, time::Instant};

use crate::{
    BoxFuture,
    backend::{
        report::{NodeAnswer, NodeQuestion},
        transport::{NodeIdentity, Transport},
    },
    message::start_error::Error,
};

pub use super::forward::{ForwardedRequests, Forwarder, frame};
use leadership::{Fence, Leadership, NotLeader};

/// Elects a leader among the nodes of a service.
///
/// `convoke::cluster::Cluster` implements it with Raft, and `convoke::nats::Lease` with a lease. A test or an
/// application can provide its own.
///
/// # Contract
/// - At most one node leads in a term, and a later leader has a greater term.
/// - [`leadership`](Self::leadership) changes from `Leader` before another node can lead. This cancels
///   leader-only work. It must happen by this node's own clock, without waiting for other nodes.
/// - No call waits beyond its deadline.
#[doc(alias = "leader election")]
pub trait Coordinator: Send + Sync + 'static {
    /// Starts participating as this node. It is called at startup, after the transport has been opened.
    ///
    /// A coordinator that already has its own identity and connections can do nothing here.
    ///
    /// # Errors
    /// Returns an error if the coordinator cannot work with this transport.
    fn start(&self, node: &NodeIdentity, transport: &dyn Transport) -> Result<(), Error> {
        let _ = (node, transport);
        Ok(())
    }

    /// Sets whether this node should try to become the leader, which it should by default. It does not end a current term.
    ///
    /// It is `false` while the node's views keep its leader-only handlers from running. The first call precedes
    /// [`start`](Self::start). A coordinator may ignore it.
    fn set_candidate(&self, is_candidate: bool) {
        let _ = is_candidate;
    }

    /// Returns a receiver for this node's view of the leader. The sender lives as long as the coordinator.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Confirms that this node is the leader at some time after this call, through a majority or an unexpired
    /// lease.
    fn confirm(&self, deadline: Instant) -> BoxFuture<'_, Result<Fence, NotLeader>>;

    /// Registers leader-only work in this term. Returns `None` if the term has ended on this node.
    ///
    /// A leadership transfer waits a limited time for all tenures of the term to be dropped.
    fn enter(&self, term: u64) -> Option<Tenure> {
        (self.leadership().borrow().term() == Some(term)).then(Tenure::default)
    }

    /// Returns a forwarder that uses the cluster's own connections. If this returns `None`, the app's
    /// transport forwards requests.
    fn forwarder(&self) -> Option<Arc<dyn Forwarder>> {
        None
    }

    /// Receives the handler for requests that arrive over the cluster's connections. It is called at startup.
    fn serve_forwarded(&self, requests: ForwardedRequests) {
        drop(requests);
    }

    /// Queries the other members over the cluster's connections, and collects their replies until the
    /// deadline.
    ///
    /// It is called if the app's transport cannot reach other processes.
    fn ask_members(&self, question: NodeQuestion, deadline: Instant) -> BoxFuture<'_, Vec<NodeAnswer>> {
        let _ = (question, deadline);
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Returns the cluster's health as this node sees it, without contacting other nodes.
    fn health(&self) -> CoordinatorHealth;

    /// Transfers leadership, if this node is the leader and a successor is available.
    ///
    /// It is called during shutdown, after all leader-only work has ended and while the node can still
    /// forward requests. In edition 2027, it is also called on a running leader whose views will never be ready.
    fn resign(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        let _ = deadline;
        Box::pin(async {})
    }

    /// Calls [`resign`](Self::resign) if this node is still the leader, and stops. This is the last step of a
    /// shutdown.
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, ()>;
}

/// A guard that leader-only work holds until it finishes.
#[derive(Default)]
pub struct Tenure {
    _held: Option<Box<dyn Any + Send + Sync>>,
}

impl Tenure {
    /// Creates a tenure that owns `held` and drops it when the tenure ends.
    pub fn holding(held: impl Any + Send + Sync) -> Self {
        Self { _held: Some(Box::new(held)) }
    }
}

impl fmt::Debug for Tenure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tenure")
    }
}

/// The state of a cluster, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CoordinatorHealth {
    /// There is a leader, and all members are reachable.
    Up,
    /// The cluster works but needs attention. The string describes the problem.
    Degraded(String),
    /// There is no leader or no majority. The string describes the problem.
    Down(String),
}
