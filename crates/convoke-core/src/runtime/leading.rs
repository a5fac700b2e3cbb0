//! What a node knows of its cluster, and what it does for the leader.
use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tracing::warn;
use uuid::Uuid;

use crate::{
    backend::{
        coordinator::{
            Coordinator,
            leadership::{Fence, LeaderInfo, Leadership, NotLeader},
        },
        forward::{ForwardedRequests, Forwarder},
        transport::{Outgoing, Response, TransportError},
    },
    base::sync::Mutex,
    message::{error::DeliveryError, start_error::Error},
    runtime::{shared::NodeShared, singleton_state::NodeSingletons},
};

/// The part of the leaving time that the runs of a leader get before leadership is transferred.
const FINISH_SHARE: u32 = 2;

/// The pause before it is asked again whether something may begin in a term that is about to end.
const ENTER_PAUSE: Duration = Duration::from_millis(20);

/// The ID of a forwarded job, its position, and the number of its replay.
pub(crate) type ForwardedJobId = (Uuid, Option<(u64, u64)>, u32);

/// A node's place in its cluster.
pub(crate) struct NodeLeadership {
    pub(crate) coordinator: Arc<dyn Coordinator>,
    forwarder: Arc<dyn Forwarder>,
    forward_timeout: Duration,
    pub(crate) singletons: NodeSingletons,
    /// True if handlers here are for the leader only.
    pub(crate) needed: bool,
    /// The forwarded jobs that are being settled (`None`), and those that were recently dead-lettered. The followers'
    /// `in_flight_max` limits them.
    pub(crate) jobs: Mutex<HashMap<ForwardedJobId, Option<Instant>>>,
    /// Runs of leader handlers now.
    runs: watch::Sender<usize>,
    /// The node stops: it starts nothing more as the leader.
    closing: watch::Sender<bool>,
}

/// A run for the leader; its drop is its end.
pub(crate) struct LedRun<'a>(&'a watch::Sender<usize>);

impl Drop for LedRun<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|runs| *runs -= 1);
    }
}

impl NodeLeadership {
    pub(crate) fn new(
        coordinator: Arc<dyn Coordinator>,
        forwarder: Arc<dyn Forwarder>,
        forward_timeout: Duration,
        singletons: NodeSingletons,
        needed: bool,
    ) -> Self {
        let (runs, closing) = (watch::Sender::new(0), watch::Sender::new(false));
        Self {
            coordinator,
            forwarder,
            forward_timeout,
            singletons,
            needed,
            jobs: Mutex::default(),
            runs,
            closing,
        }
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Leadership> {
        self.coordinator.leadership()
    }

    /// Confirms that this node leads in the term it believes in. `Err` when not, or nobody answers in time.
    pub(crate) async fn confirm(&self, term: u64, deadline: Instant) -> Result<Fence, NotLeader> {
        if *self.closing.borrow() {
            return Err(NotLeader::default()); // it is about to give leadership away
        }
        match timeout_at(deadline, self.coordinator.confirm(deadline)).await {
            Ok(Ok(fence)) if fence.term == term => Ok(fence),
            Ok(Ok(_)) | Err(_) => Err(NotLeader::default()),
            Ok(Err(not)) => Err(not),
        }
    }

    /// Counts a run until it is dropped.
    pub(crate) fn run(&self) -> LedRun<'_> {
        self.runs.send_modify(|runs| *runs += 1);
        LedRun(&self.runs)
    }

    /// The output, or `None` when this node leads no more in the term: what was done is then cancelled, and what
    /// it answered at the last moment is not accepted.
    pub(crate) async fn while_leading<T>(&self, term: u64, run: impl Future<Output = T>) -> Option<T> {
        // Dropped after the run, so that leadership is not handed over before the run has ended.
        let Some(_tenure) = self.coordinator.enter(term) else {
            // It is being handed over. Should that fail, the term goes on, and the caller asks again.
            let _ = timeout_at(Instant::now() + ENTER_PAUSE, self.lost(term)).await;
            return None;
        };
        tokio::select! {
            biased;
            () = self.lost(term) => None,
            output = run => self.leads_in(term).then_some(output),
        }
    }

    /// Returns `true` if this node still leads in the term, as far as it knows.
    pub(crate) fn leads_in(&self, term: u64) -> bool {
        self.watch().borrow().term() == Some(term)
    }

    /// Waits until this node leads no more in the term.
    pub(crate) async fn lost(&self, term: u64) {
        let _ = self.watch().wait_for(|now| now.term() != Some(term)).await; // gone is lost
    }

    /// Hands a request to the leader. Never longer than the forwarder's own time, nor than the request's.
    pub(crate) async fn forward(
        &self,
        leader: &LeaderInfo,
        mut request: Outgoing,
        deadline: Instant,
    ) -> Result<Response, TransportError> {
        let now = Instant::now();
        let deadline = deadline.min(now + self.forward_timeout);
        request.envelope.expiry =
            Some(crate::message::envelope::Expiry::after(deadline.saturating_duration_since(now)));
        let asked = timeout_at(deadline, self.forwarder.forward(leader, request, deadline)).await;
        asked.unwrap_or_else(|_| Err(crate::backend::transport::TransportErrorKind::TimedOut.into()))
    }

    /// From now on this node may lead, and the cluster's connections carry requests for it as the leader.
    pub(crate) fn start(&self, shared: &NodeShared, requests: ForwardedRequests) -> Result<(), Error> {
        self.coordinator.start(&shared.identity, &*shared.transport)?;
        self.coordinator.serve_forwarded(requests);
        Ok(())
    }

    /// Stops what runs for the leader, the singletons first, and gives leadership away.
    pub(crate) async fn step_down(&self, deadline: Instant) {
        self.closing.send_replace(true);
        let now = Instant::now();
        let ended = async {
            self.singletons.stopped().await;
            let _ = self.runs.subscribe().wait_for(|runs| *runs == 0).await; // the sender lives in self
        };
        if timeout_at(now + deadline.saturating_duration_since(now) / FINISH_SHARE, ended).await.is_err() {
            warn!("giving up leadership while leader-only work is still running; cancelling that work");
        }
        let _ = timeout_at(deadline, self.coordinator.resign(deadline)).await;
    }

    /// Starts nothing more as the leader: the node was dropped.
    pub(crate) fn abandon(&self) {
        self.closing.send_replace(true);
    }

    /// Waits until nothing more may be started as the leader.
    pub(crate) async fn closing(&self) {
        let _ = self.closing.subscribe().wait_for(|closing| *closing).await; // the sender lives in self
    }

    /// Leaves the cluster.
    pub(crate) async fn leave(&self, deadline: Instant) {
        let _ = timeout_at(deadline, self.coordinator.shutdown(deadline)).await; // it keeps its log
    }
}

impl From<NotLeader> for DeliveryError {
    fn from(not: NotLeader) -> Self {
        Self::NotLeader { leader: not.leader.map(|leader| leader.address().to_owned()) }
    }
}
