//! Who leads, as this node knows it, and what runs here for the leader.

use convoke_core::{
    Fence, Leadership, NotLeader,
    backend::{
        coordinator::{CoordinatorHealth, Tenure},
        sync::Mutex,
    },
};
use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The lease of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HeldLease {
    pub(super) term: u64,
    /// The latest record that was confirmed.
    pub(super) revision: u64,
    /// The time at which this record was about to be sent.
    pub(super) since: Instant,
    /// On this node's own clock, and before another one may lead.
    pub(super) until: Instant,
}

#[derive(Debug)]
pub(super) struct LeaseStanding {
    leadership: watch::Sender<Leadership>,
    held: Mutex<Option<HeldLease>>,
    /// True while the record names this node, as far as it knows.
    named: watch::Sender<bool>,
    /// What runs for the leader. Always closed, so that waiting for it ends whenever nothing runs.
    tenures: TaskTracker,
    trouble: Mutex<Option<String>>,
    /// False while this node must leave a free lease to others.
    pub(super) is_candidate: watch::Sender<bool>,
    /// Cancelled when this node leads no more for good.
    pub(super) leaving: CancellationToken,
}

impl Default for LeaseStanding {
    fn default() -> Self {
        let tenures = TaskTracker::new();
        tenures.close();
        Self {
            leadership: watch::Sender::new(Leadership::NoLeader),
            held: Mutex::default(),
            named: watch::Sender::new(false),
            tenures,
            trouble: Mutex::new(Some("NATS is not ready yet".to_owned())),
            is_candidate: watch::Sender::new(true),
            leaving: CancellationToken::new(),
        }
    }
}

impl LeaseStanding {
    pub(super) fn watch(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// This node leads until the lease ends, or is [renewed](Self::renew).
    pub(super) fn begin(&self, held: HeldLease) {
        self.renew(held);
        self.named.send_replace(true);
        self.leadership.send_replace(Leadership::Leader { term: held.term });
    }

    pub(super) fn renew(&self, held: HeldLease) {
        *self.held.lock() = Some(held);
    }

    /// This node leads no more: what runs for the leader is cancelled.
    pub(super) fn end(&self) {
        *self.held.lock() = None;
        self.follow(Leadership::NoLeader);
    }

    /// The record names this node no more, or may be taken by others.
    pub(super) fn over(&self) {
        self.named.send_replace(false);
    }

    pub(super) fn follow(&self, leadership: Leadership) {
        self.leadership.send_if_modified(|known| {
            let news = *known != leadership;
            *known = leadership;
            news
        });
    }

    /// Waits until nothing runs here for the leader.
    pub(super) async fn idle(&self) {
        self.tenures.wait().await;
    }

    /// Waits until this node is a candidate, and the work of its earlier term has ended.
    pub(super) async fn may_take(&self) {
        drop(self.is_candidate.subscribe().wait_for(|is_candidate| *is_candidate).await); // the sender lives in self
        self.idle().await;
    }

    /// Waits until the record names this node no more.
    pub(super) async fn given_back(&self) {
        drop(self.named.subscribe().wait_for(|named| !named).await); // the sender lives in self
    }

    /// The lease, unless it is over. A process that stood still finds out here.
    fn lease(&self) -> Option<HeldLease> {
        self.held.lock().filter(|held| Instant::now() < held.until)
    }

    pub(super) fn confirm(&self) -> Result<Fence, NotLeader> {
        let fence = self.lease().map(|held| Fence { term: held.term, index: held.revision });
        fence.ok_or_else(|| NotLeader { leader: self.leadership.borrow().leader().cloned() })
    }

    pub(super) fn enter(&self, term: u64) -> Option<Tenure> {
        let tenure = self.tenures.token(); // before the look, so that nobody finds it idle in between
        self.lease().filter(|held| held.term == term).map(|_| Tenure::holding(tenure))
    }

    pub(super) fn trouble(&self, why: String) {
        *self.trouble.lock() = Some(why);
    }

    pub(super) fn fine(&self) {
        *self.trouble.lock() = None;
    }

    pub(super) fn health(&self) -> CoordinatorHealth {
        let (leadership, trouble) = (self.leadership.borrow().clone(), self.trouble.lock().clone());
        match (leadership, trouble) {
            (Leadership::NoLeader, None) => CoordinatorHealth::Down(
                "there is no leader: one is elected when the last lease expires and a node's views are ready"
                    .to_owned(),
            ),
            (Leadership::NoLeader, Some(why)) => {
                CoordinatorHealth::Down(format!("there is no leader: {why}"))
            }
            (_, Some(why)) => CoordinatorHealth::Degraded(format!(
                "failed to confirm the lease, so the leader may lose it: {why}"
            )),
            (_, None) => CoordinatorHealth::Up,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_lease_that_is_over_confirms_nothing_though_nobody_was_told_yet() {
        let (standing, since) = (LeaseStanding::default(), Instant::now());
        let held = HeldLease { term: 3, revision: 7, since, until: since + Duration::from_secs(60) };
        standing.begin(held);
        assert_eq!(standing.confirm(), Ok(Fence { term: 3, index: 7 }));
        assert!(standing.enter(2).is_none());
        let tenure = standing.enter(3).expect("the term goes on");
        standing.renew(HeldLease { until: since, ..held });
        assert!(standing.watch().borrow().is_leader());
        assert!(standing.confirm().is_err() && standing.enter(3).is_none());
        assert!(tokio::time::timeout(Duration::from_millis(10), standing.idle()).await.is_err());
        drop(tenure);
        standing.idle().await;
    }
}
