//! Gathers a group's claimed events into batches.
//!
//! An event that finds its lane free starts immediately. Those that arrive meanwhile form the next batch, which the first of them
//! leads. Each has its key's turn, so a batch has at most one event per key.
//!
//! Events that have failed share a second lane. Its batches are halved after a failure and doubled after a success, until
//! only the bad events are left, and run alone.
use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::{Mutex as AsyncMutex, OwnedMutexGuard, oneshot},
    time::timeout,
};

use super::{ArrivedMessage, HandlerWork};
use crate::{
    backend::store::{ClaimHolder, ClaimKey, StoredOutcome},
    base::sync::Mutex,
    message::payload::MessageBody,
    runtime::{
        batch::{BatchKey, BatchLimit},
        claim::OwnedClaim,
    },
};

/// After this time, a running batch no longer holds up the next one, so that a slow event delays only its own batch.
const TURN_MAX: Duration = Duration::from_millis(100);

/// The lanes of one group, by the handler's place on the node, what the events have in common, and whether they have failed.
#[derive(Default)]
pub(super) struct BatchLanes(Mutex<HashMap<(usize, BatchKey, bool), Weak<BatchLane>>>);

/// The events that may share a batch.
pub(super) struct BatchLane {
    /// Only a lane of retries lowers it.
    pub(super) limit: BatchLimit,
    turn: Arc<AsyncMutex<()>>,
    waiting: Mutex<Vec<Follower>>,
}

/// An event that another event's task handles. Its own task keeps its claim, and waits for `end`.
pub(super) struct Follower {
    pub(super) arrived: ArrivedMessage,
    pub(super) body: Arc<dyn MessageBody>,
    pub(super) key: ClaimKey,
    pub(super) holder: ClaimHolder,
    /// The number of its claims so far.
    pub(super) attempt: u32,
    pub(super) end: oneshot::Sender<BatchEnd>,
}

/// How a batch has ended for a follower.
#[derive(Clone)]
pub(super) enum BatchEnd {
    /// Its outcome is committed with the handler's rows.
    Committed,
    /// The handler has succeeded without a transaction, and this outcome is still to be stored.
    Handled(StoredOutcome),
    /// Nothing is committed.
    Failed(BatchRetry),
}

/// How the events of a failed batch continue, and after what pause.
#[derive(Clone, Copy)]
pub(super) enum BatchRetry {
    /// The failure may be one event's fault.
    Split(Duration),
    /// The handler has postponed the batch, or its store is unavailable. Single events would only add to the load.
    Together(Duration),
}

/// An event's part in its batch.
pub(super) enum BatchRole {
    Leader(LaneTurn, Vec<Follower>),
    /// `None` if only the store knows whether the batch is committed.
    Followed(Option<BatchEnd>),
}

/// Makes later events wait for the next batch. It is empty after a full batch, because waiting would only slow them down.
pub(super) struct LaneTurn(Option<OwnedMutexGuard<()>>);

impl BatchLanes {
    /// Returns the event's lane, which lasts while an event has it.
    pub(super) fn of(&self, work: &HandlerWork) -> Arc<BatchLane> {
        work.rerun(|reruns| reruns.lane.clone()).unwrap_or_else(|| self.lane(work, false))
    }

    /// Moves the event to the lane of retries, and returns that.
    pub(super) fn retry_lane(&self, work: &HandlerWork) -> Arc<BatchLane> {
        work.reruns().lock().lane.get_or_insert_with(|| self.lane(work, true)).clone()
    }

    fn lane(&self, work: &HandlerWork, has_failed: bool) -> Arc<BatchLane> {
        let key = (
            work.endpoint().place,
            BatchKey::of(&work.server.node, work.endpoint(), &work.arrived.incoming),
            has_failed,
        );
        let mut lanes = self.0.lock();
        lanes.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lane = Arc::new(BatchLane {
                limit: BatchLimit::new(),
                turn: Arc::default(),
                waiting: Mutex::default(),
            });
            lanes.retain(|_, lane| lane.strong_count() > 0);
            lanes.insert(key, Arc::downgrade(&lane));
            lane
        })
    }
}

impl BatchLane {
    /// Waits until the event leads a batch, or until the batch that took it has ended.
    pub(super) async fn join(&self, work: &HandlerWork, claim: &OwnedClaim<'_>) -> BatchRole {
        let ((end, mut ended), holder) = (oneshot::channel(), claim.holder);
        let (arrived, body) = (work.arrived.clone(), work.body.clone());
        self.waiting.lock().push(Follower {
            arrived,
            body,
            key: claim.key.clone(),
            holder,
            attempt: claim.attempt,
            end,
        });
        // A batch cannot grow once it is taken, so the events wait here while the handler is paused or at its `concurrency`.
        let turn_with_room = async {
            let turn = self.turn.clone().lock_owned().await;
            work.may_start().await;
            drop(work.endpoint().gate.next_run().await);
            turn
        };
        let turn = tokio::select! {
            biased;
            end = &mut ended => return BatchRole::Followed(end.ok()),
            turn = turn_with_room => turn,
        };
        match self.lead(work, holder, turn) {
            Some(leader) => leader,
            None => BatchRole::Followed(ended.await.ok()),
        }
    }

    /// Takes the waiting events. Returns `None` if an earlier batch has taken this one.
    fn lead(&self, work: &HandlerWork, holder: ClaimHolder, turn: OwnedMutexGuard<()>) -> Option<BatchRole> {
        let (node, endpoint) = (&work.server.node, work.endpoint());
        let is_held_back = endpoint.admit_run(node).is_err() || node.is_stopping();
        let room = if is_held_back { 0 } else { endpoint.batch_limit.get().min(self.limit.get()) - 1 };
        let mut waiting = self.waiting.lock();
        let own = waiting.iter().position(|follower| follower.holder.owner == holder.owner)?;
        waiting.remove(own);
        waiting.retain(|follower| !follower.end.is_closed());
        let count = room.min(waiting.len());
        // The size of the next batch of retries depends on how this one ends.
        let keeps_turn = count < room || work.rerun(|reruns| reruns.lane.is_some());
        Some(BatchRole::Leader(LaneTurn(keeps_turn.then_some(turn)), waiting.drain(..count).collect()))
    }
}

impl LaneTurn {
    /// Runs a batch, and ends the turn with it or after [`TURN_MAX`].
    pub(super) async fn during<T>(self, batch: impl Future<Output = T>) -> T {
        let mut batch = pin!(batch);
        if let Ok(ended) = timeout(TURN_MAX, &mut batch).await {
            return ended;
        }
        drop(self.0);
        batch.await
    }
}
