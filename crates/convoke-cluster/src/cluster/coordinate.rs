use std::{sync::Arc, time::Duration};

use convoke_core::{
    BoxFuture, Fence, Leadership, NotLeader,
    backend::coordinator::{Coordinator, CoordinatorHealth, ForwardedRequests, Forwarder, Tenure},
    report::{NodeAnswer, NodeQuestion},
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::{Cluster, ClusterInner};
use crate::{StateMachine, engine::bootstrap::NodePhase};

/// The longest time that the engine may take to stop.
const STOP_WITHIN: Duration = Duration::from_secs(5);

impl<M: StateMachine> Cluster<M> {
    /// Returns the cluster's health, as this node sees it.
    #[must_use]
    pub fn health(&self) -> CoordinatorHealth {
        self.inner.health()
    }

    /// Shuts this node down gracefully.
    ///
    /// A leader first tries to transfer leadership, for up to
    /// [`leave_timeout`](crate::Config::leave_timeout). The node remains a member. To change that, use
    /// [`remove`](Self::remove).
    pub async fn shutdown(&self) {
        self.inner.stop(Instant::now() + self.inner.config.leave_timeout).await;
    }
}

impl ClusterInner {
    fn health(&self) -> CoordinatorHealth {
        let Some(advice) = self.identity.advice() else { return self.standing() };
        match self.standing() {
            CoordinatorHealth::Up => CoordinatorHealth::Degraded(advice),
            CoordinatorHealth::Degraded(why) => CoordinatorHealth::Degraded(format!("{why}; {advice}")),
            CoordinatorHealth::Down(why) => CoordinatorHealth::Down(format!("{why}; {advice}")),
        }
    }

    /// The state of this node in its own cluster.
    fn standing(&self) -> CoordinatorHealth {
        match &*self.phase.borrow() {
            NodePhase::Running(node) => node.health(),
            NodePhase::Waiting(what) => CoordinatorHealth::Down(what.clone()),
            NodePhase::Refused { why, .. } => CoordinatorHealth::Down(why.clone()),
            NodePhase::Stopped => CoordinatorHealth::Down("this node of the cluster stopped".to_owned()),
        }
    }

    /// Gives leadership away, when this node has it and somebody can take it.
    fn resign(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(self.hand_over(deadline))
    }

    fn stop(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(self.leave(deadline))
    }

    async fn hand_over(&self, deadline: Instant) {
        let Some(node) = self.running().filter(|node| node.leading().term_here().is_some()) else { return };
        match timeout_at(deadline, node.transfer_here(None, deadline)).await {
            Ok(Ok(to)) => tracing::info!(to, "transferred leadership"),
            Ok(Err(reply)) => tracing::warn!(?reply, "failed to transfer leadership"),
            Err(_) => tracing::warn!("timed out transferring leadership"),
        }
    }

    async fn leave(&self, deadline: Instant) {
        self.hand_over(deadline).await;
        let node = self.running();
        // Nobody waits any longer for what this node would have done.
        self.phase.send_replace(NodePhase::Stopped);
        if let Some(node) = node {
            node.close();
            let stopped = tokio::time::timeout(STOP_WITHIN, node.raft().shutdown()).await;
            if stopped.is_err() {
                tracing::warn!("the engine did not stop in time");
            }
        }
        for task in &self.tasks {
            task.abort();
        }
        self.leadership.send_replace(Leadership::NoLeader);
    }
}

impl<M: StateMachine> Coordinator for Cluster<M> {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    fn confirm(&self, deadline: Instant) -> BoxFuture<'_, Result<Fence, NotLeader>> {
        Box::pin(self.confirm_leadership(deadline))
    }

    fn enter(&self, term: u64) -> Option<Tenure> {
        self.inner.running()?.gate().enter(term).map(Tenure::holding)
    }

    fn forwarder(&self) -> Option<Arc<dyn Forwarder>> {
        Some(Arc::new(self.clone()))
    }

    fn serve_forwarded(&self, requests: ForwardedRequests) {
        self.inner.application.runs(requests);
    }

    fn ask_members(&self, question: NodeQuestion, deadline: Instant) -> BoxFuture<'_, Vec<NodeAnswer>> {
        self.inner.ask_members(question, deadline)
    }

    fn health(&self) -> CoordinatorHealth {
        self.inner.health()
    }

    fn resign(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        self.inner.resign(deadline)
    }

    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        self.inner.stop(deadline)
    }
}
