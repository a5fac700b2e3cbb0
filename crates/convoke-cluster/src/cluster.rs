mod clients;
mod coordinate;
mod forward;
mod lead;
mod manage;
mod measure;
#[cfg(test)]
pub(crate) mod simulated;
mod start;

use std::{collections::BTreeSet, marker::PhantomData, net::SocketAddr, sync::Arc};

use convoke_core::{BoxFuture, Leadership};
use tokio::{
    task::AbortHandle,
    time::{Instant, timeout_at},
};

use crate::engine::runtime::watch;
use crate::{
    Config, Consistency, Error, NodeId, StateMachine,
    consistency::ProposeCommands,
    engine::{
        bootstrap::NodePhase,
        forwarded::ForwardedHandler,
        net::{MemberIdentity, MemberServer},
        node::RaftNode,
        types::{AppliedProposal, ProposalOp},
    },
    metrics::KvMetrics,
    state::Shared,
};

use measure::ClusterGauges;

pub use manage::{MemberInfo, Role};

/// A handle to this process's member of a Raft cluster. Clones share the member, which stops when the last
/// clone is dropped.
///
/// The member joins or bootstraps the cluster in the background. Calls that need a leader wait for one until
/// their deadline.
#[doc(alias = "raft", alias = "consensus")]
pub struct Cluster<M: StateMachine = crate::kv::Machine> {
    inner: Arc<ClusterInner>,
    machine: PhantomData<fn() -> M>,
}

struct ClusterInner {
    config: Config,
    identity: MemberIdentity,
    /// The address at which this node listens.
    listens: Option<SocketAddr>,
    phase: watch::Sender<NodePhase>,
    leadership: tokio::sync::watch::Sender<Leadership>,
    application: ForwardedHandler,
    members_at: watch::Sender<BTreeSet<String>>,
    applied: watch::Receiver<u64>,
    system: Shared,
    server: MemberServer,
    gauges: ClusterGauges,
    kv_metrics: Option<Arc<KvMetrics>>,
    tasks: Vec<AbortHandle>,
}

impl<M: StateMachine> Cluster<M> {
    /// The node whose state has this machine.
    fn of(inner: Arc<ClusterInner>) -> Self {
        Self { inner, machine: PhantomData }
    }

    /// Returns this node's member ID, once it has joined the cluster.
    #[must_use]
    pub fn node_id(&self) -> Option<NodeId> {
        self.inner.running().map(|node| node.id())
    }

    /// Returns the address on which this node listens for other members. Use it to find the actual port if
    /// you configured port 0.
    #[must_use]
    pub fn listens(&self) -> Option<SocketAddr> {
        self.inner.listens
    }

    /// Reads this node's replica of the state, which may be stale. Call [`barrier`](Self::barrier) first for
    /// a fresh read.
    ///
    /// Keep the closure short, because it blocks commands from being applied.
    pub fn read<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        read(self.inner.system.read().unwrap_or_else(std::sync::PoisonError::into_inner).machine())
    }

    /// Waits until a following [`read`](Self::read) has this consistency.
    ///
    /// # Errors
    /// Returns an error if no leader confirms the read before the deadline.
    #[doc(alias = "read index")]
    pub async fn barrier(&self, consistency: Consistency, deadline: Instant) -> Result<(), Error> {
        ProposeCommands::barrier(&*self.inner, consistency, deadline).await
    }

    /// Replicates a command, applies it once on every member, and returns the state machine's result.
    ///
    /// You can call it on any node. A follower forwards the command to the leader.
    ///
    /// # Errors
    /// Returns an error no later than the deadline. [`Error::executed`] reports whether the command may have
    /// been applied.
    pub async fn propose(
        &self,
        command: impl Into<bytes::Bytes>,
        deadline: Instant,
    ) -> Result<bytes::Bytes, Error> {
        let applied =
            ProposeCommands::propose(&*self.inner, ProposalOp::Machine(command.into()), deadline).await?;
        Ok(applied.answer)
    }

    /// Returns a receiver for the last log index applied on this node. The index increases with each command.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.applied.clone()
    }
}

impl ClusterInner {
    /// The node, when it has its place and still runs.
    fn running(&self) -> Option<Arc<RaftNode>> {
        if let NodePhase::Running(node) = &*self.phase.borrow() { Some(Arc::clone(node)) } else { None }
    }

    /// The node, as soon as it has its place.
    async fn node(&self, deadline: Instant) -> Result<Arc<RaftNode>, Error> {
        if let Some(node) = self.running() {
            return Ok(node);
        }
        let mut phase = self.phase.subscribe();
        let settled = phase.wait_for(|phase| !matches!(phase, NodePhase::Waiting(_)));
        match timeout_at(deadline, settled).await {
            Ok(Ok(phase)) => phase.node(),
            Ok(Err(_)) => Err(Error::stopped()),
            Err(_) => self.phase.borrow().node(),
        }
    }

    /// Returns when this node will never do anything again.
    async fn ended(&self) -> Error {
        let mut phase = self.phase.subscribe();
        let ended =
            phase.wait_for(|phase| matches!(phase, NodePhase::Stopped | NodePhase::Refused { .. })).await;
        match ended {
            Ok(phase) => phase.node().err().unwrap_or_else(Error::stopped),
            Err(_) => Error::stopped(),
        }
    }

    /// Does this on the node, as long as there is one.
    async fn on_node<T>(
        &self,
        deadline: Instant,
        work: impl AsyncFnOnce(&RaftNode) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let node = self.node(deadline).await?;
        tokio::select! {
            biased;
            done = work(&node) => done,
            // What was under way may have been done, whatever ended this node.
            ended = self.ended() => Err(Error::new(crate::ErrorKind::Stopped, ended.to_string())),
        }
    }
}

impl NodePhase {
    fn node(&self) -> Result<Arc<RaftNode>, Error> {
        match self {
            Self::Running(node) => Ok(Arc::clone(node)),
            Self::Waiting(what) => Err(Error::new(crate::ErrorKind::NoLeader, what.clone())),
            Self::Refused { kind, why } => Err(Error::new(*kind, why.clone())),
            Self::Stopped => Err(Error::stopped()),
        }
    }
}

impl ProposeCommands for ClusterInner {
    fn propose(&self, op: ProposalOp, deadline: Instant) -> BoxFuture<'_, Result<AppliedProposal, Error>> {
        Box::pin(self.on_node(deadline, async move |node| node.propose(op, deadline).await))
    }

    fn barrier(&self, consistency: Consistency, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.on_node(deadline, async move |node| node.barrier(consistency, deadline).await))
    }

    fn applied(&self) -> watch::Receiver<u64> {
        self.applied.clone()
    }
}

impl Drop for ClusterInner {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
        // The engine's own tasks hold each other, and end only when they are told to.
        if let Some(node) = self.running()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { node.raft().shutdown().await });
        }
        self.phase.send_replace(NodePhase::Stopped);
    }
}

impl<M: StateMachine> Clone for Cluster<M> {
    fn clone(&self) -> Self {
        Self::of(Arc::clone(&self.inner))
    }
}

impl<M: StateMachine> std::fmt::Debug for Cluster<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("id", &self.node_id()).field("listens", &self.inner.listens).finish()
    }
}
