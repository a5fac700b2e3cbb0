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

/// A node of a cluster, within this process. Clones are the same node; it ends with the last of them.
///
/// It finds its place in the background: whatever needs a leader waits for one until its deadline.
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

    /// This node's number, once it has its place.
    #[must_use]
    pub fn node_id(&self) -> Option<NodeId> {
        self.inner.running().map(|node| node.id())
    }

    /// The address at which other members reach this node. A port that was asked for as 0 is known here.
    #[must_use]
    pub fn listens(&self) -> Option<SocketAddr> {
        self.inner.listens
    }

    /// Reads this node's copy of the state, as it is: see [`barrier`](Self::barrier) for one that is fresh. Commands wait
    /// meanwhile, so be quick.
    pub fn read<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        read(self.inner.system.read().unwrap_or_else(std::sync::PoisonError::into_inner).machine())
    }

    /// After this, [`read`](Self::read) is of this consistency.
    ///
    /// # Errors
    /// When no leader confirmed it before the deadline.
    pub async fn barrier(&self, consistency: Consistency, deadline: Instant) -> Result<(), Error> {
        ProposeCommands::barrier(&*self.inner, consistency, deadline).await
    }

    /// Applies a command to the state machine, once, on all members, and says what it answered here or at the leader.
    /// Works on every node: a follower takes it to the leader.
    ///
    /// # Errors
    /// By the deadline; [`Error::executed`] says whether it may have been applied.
    pub async fn propose(
        &self,
        command: impl Into<bytes::Bytes>,
        deadline: Instant,
    ) -> Result<bytes::Bytes, Error> {
        let applied =
            ProposeCommands::propose(&*self.inner, ProposalOp::Machine(command.into()), deadline).await?;
        Ok(applied.answer)
    }

    /// The index of what was applied on this node last. Grows with each command.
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
