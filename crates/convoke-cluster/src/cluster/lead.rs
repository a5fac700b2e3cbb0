use std::time::Duration;

use convoke_core::{BoxFuture, Fence, LeaderInfo, Leadership, NotLeader};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::{Cluster, ClusterInner};
use crate::{StateMachine, engine::role::KnownLeader};

impl<M: StateMachine> Cluster<M> {
    /// Returns a receiver for this node's view of the leader. The value changes from `Leader` before another
    /// node can lead.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Returns `true` if this node believes that it is the leader.
    ///
    /// The result may already be stale. Use [`run_if_leader`](Self::run_if_leader) for work that only the
    /// leader may do.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.inner.leadership.borrow().is_leader()
    }

    /// Returns the leader and its address. The leader may be this node.
    #[must_use]
    pub fn leader(&self) -> Option<LeaderInfo> {
        let node = self.inner.running()?;
        match node.leading() {
            KnownLeader::Here { term } => {
                let mine = node.members().into_iter().find(|(id, ..)| *id == node.id());
                mine.map(|(_, member, _)| LeaderInfo { node: member.name, http: member.http, term })
            }
            _ => node.leader_info(),
        }
    }

    /// Waits until this node is the leader.
    ///
    /// # Errors
    /// Returns an error with the current leader if the timeout expires.
    pub async fn wait_for_leadership(&self, timeout: Duration) -> Result<Fence, NotLeader> {
        let deadline = Instant::now() + timeout;
        let mut leadership = self.leadership();
        loop {
            let led = async { leadership.wait_for(Leadership::is_leader).await.is_ok() };
            if !timeout_at(deadline, led).await.unwrap_or(false) {
                return Err(self.not_leader());
            }
            if let Ok(fence) = self.confirm_leadership(deadline).await {
                return Ok(fence);
            }
            // It ended between the two: wait for the next time.
            if !matches!(timeout_at(deadline, leadership.changed()).await, Ok(Ok(()))) {
                return Err(self.not_leader());
            }
        }
    }

    /// Waits until any node is the leader.
    ///
    /// # Errors
    /// Returns an error if the timeout expires.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Result<LeaderInfo, NotLeader> {
        let mut leadership = self.leadership();
        let found = async {
            loop {
                let known = *leadership.borrow_and_update() != Leadership::NoLeader;
                if let Some(leader) = self.leader().filter(|_| known) {
                    return Some(leader);
                }
                leadership.changed().await.ok()?;
            }
        };
        let found = tokio::time::timeout(timeout, found).await;
        found.ok().flatten().ok_or_else(NotLeader::default)
    }

    /// Confirms that this node is the leader at some time after this call, through a majority or an unexpired
    /// lease.
    ///
    /// # Errors
    /// Returns an error if this node is not the leader, or if that cannot be confirmed before the deadline.
    pub async fn confirm_leadership(&self, deadline: Instant) -> Result<Fence, NotLeader> {
        self.inner.confirm(deadline).await
    }

    /// Confirms that this node is the leader, and runs `body` for as long as it stays the leader.
    ///
    /// If leadership is lost, or the lease expires by this node's clock, `body` is cancelled at its next
    /// await. This happens before another node can lead.
    ///
    /// A paused process can resume briefly before it notices that. Include the [`Fence`] in every external
    /// write, and have the store reject older fencing tokens. The token increases with each leader.
    ///
    /// # Errors
    /// Returns an error if this node is not the leader, or if it lost leadership and `body` was cancelled.
    pub async fn run_if_leader<T>(&self, body: impl AsyncFnOnce(Fence) -> T) -> Result<T, NotLeader> {
        let deadline = Instant::now() + self.inner.config.forward_timeout;
        let node = self.inner.node(deadline).await.map_err(|_| NotLeader::default())?;
        let fence = self.confirm_leadership(deadline).await?;
        let Some(_inside) = node.gate().enter(fence.term) else { return Err(self.not_leader()) };
        tokio::select! {
            biased;
            () = node.lost(fence.term) => Err(self.not_leader()),
            _ = self.inner.ended() => Err(NotLeader::default()),
            value = body(fence) => Ok(value),
        }
    }

    fn not_leader(&self) -> NotLeader {
        NotLeader { leader: self.inner.running().and_then(|node| node.leader_info()) }
    }
}

impl ClusterInner {
    fn confirm(&self, deadline: Instant) -> BoxFuture<'_, Result<Fence, NotLeader>> {
        Box::pin(async move {
            let node = self.node(deadline).await.map_err(|_| NotLeader::default())?;
            tokio::select! {
                biased;
                fence = node.confirm(deadline) => fence,
                _ = self.ended() => Err(NotLeader::default()),
            }
        })
    }
}
