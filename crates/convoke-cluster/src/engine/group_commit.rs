//! Group commit: the leader hands proposals to Raft in batches.
//!
//! A round of Raft costs each member a sync and several wake-ups, whether it carries one entry or a hundred. So under load,
//! proposals that arrive during a round wait, and share the next one. The proposals of a few callers do not wait.

use std::{sync::Arc, time::Duration};

use openraft::{
    errors::{ClientWriteError, Fatal, RaftError},
    impls::ProgressResponder,
    raft::ClientWriteResult,
};
use tokio::{sync::mpsc, time::timeout};

use super::{
    raft::Raft,
    runtime::watch,
    types::{AppliedProposal, Proposal, Types},
};

/// Batches wait only while so many callers wait for their answers. Fewer callers lose more by waiting than they save.
const LINGER_CALLERS_MIN: usize = 48;
/// The longest time that a batch waits for the one before it. On a slower disk or network several rounds are under way at once.
const LINGER_MAX: Duration = Duration::from_millis(2);
/// A batch of so many proposals is worth a round of its own, and does not wait.
const BATCH_ENOUGH: usize = 16;
/// The most proposals in a batch, and in the queue. `propose` waits while the queue is full.
const BATCH_MAX: usize = 1024;

/// The proposals that wait for the next batch.
pub(crate) struct ProposalQueue {
    queue: mpsc::Sender<QueuedProposal>,
    raft: Raft,
    /// Each caller holds a weak reference while it waits, so the weak count is their number.
    callers: Arc<()>,
}

struct QueuedProposal {
    proposal: Proposal,
    responder: ProgressResponder<Types, ClientWriteResult<Types>>,
}

impl ProposalQueue {
    /// Starts the task that submits the batches. It ends when the queue is dropped.
    pub(crate) fn start(raft: Raft, applied: watch::Receiver<u64>) -> Self {
        let (queue, queued) = mpsc::channel(BATCH_MAX);
        let callers = Arc::new(());
        tokio::spawn(submit_batches(raft.clone(), queued, applied, Arc::clone(&callers)));
        Self { queue, raft, callers }
    }

    /// Queues a proposal, and waits until this node has applied it.
    pub(crate) async fn propose(
        &self,
        proposal: Proposal,
    ) -> Result<AppliedProposal, RaftError<Types, ClientWriteError<Types>>> {
        let _waiting = Arc::downgrade(&self.callers);
        let (responder, answer) = ProgressResponder::complete_only();
        drop(self.queue.send(QueuedProposal { proposal, responder }).await); // a closed queue drops the responder
        match answer.await {
            Ok(written) => written.map(|written| written.data).map_err(RaftError::APIError),
            Err(_) => Err(Box::pin(self.why_stopped()).await.into()),
        }
    }

    /// The reason why Raft stopped, such as a full disk. It answers each call with it.
    async fn why_stopped(&self) -> Fatal<Types> {
        self.raft.with_raft_state(|_| ()).await.err().unwrap_or(Fatal::Stopped)
    }
}

async fn submit_batches(
    raft: Raft,
    mut queued: mpsc::Receiver<QueuedProposal>,
    mut applied: watch::Receiver<u64>,
    callers: Arc<()>,
) {
    let mut batch = Vec::new();
    while !batch.is_empty() || queued.recv_many(&mut batch, BATCH_MAX).await > 0 {
        applied.mark_unchanged(); // the next applied entry counts as the end of this round
        for QueuedProposal { proposal, responder } in batch.drain(..) {
            if raft.client_write_ff(proposal, Some(responder)).await.is_err() {
                return; // Raft has stopped; dropping the responders tells the callers
            }
        }
        linger(&mut batch, &mut queued, &mut applied, Arc::weak_count(&callers)).await;
    }
}

/// Under load, fills the next batch until it is large enough, an entry is applied, or [`LINGER_MAX`] has passed.
async fn linger<T>(
    batch: &mut Vec<T>,
    queued: &mut mpsc::Receiver<T>,
    applied: &mut watch::Receiver<u64>,
    callers: usize,
) {
    if callers < LINGER_CALLERS_MIN {
        return;
    }
    let filled = async {
        while batch.len() < BATCH_ENOUGH && queued.recv_many(batch, BATCH_MAX - batch.len()).await > 0 {}
    };
    tokio::select! {
        biased;
        () = filled => {}
        _ = timeout(LINGER_MAX, applied.changed()) => {}
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// The size of the next batch and the time that it waits, when so many proposals are queued.
    async fn next_batch(proposals: usize, round_ended: bool) -> (usize, Duration) {
        let (queue, mut queued) = mpsc::channel(proposals);
        (0..proposals).for_each(|proposal| queue.try_send(proposal).expect("there is room"));
        let (apply, mut applied) = watch::channel(0);
        if round_ended {
            apply.send_replace(1);
        }
        let (mut batch, begun) = (Vec::new(), Instant::now());
        linger(&mut batch, &mut queued, &mut applied, LINGER_CALLERS_MIN).await;
        (batch.len(), begun.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn few_callers_do_not_wait_for_a_round() {
        let (_queue, mut queued) = mpsc::channel::<usize>(1);
        let (_apply, mut applied) = watch::channel(0);
        let begun = Instant::now();
        linger(&mut Vec::new(), &mut queued, &mut applied, LINGER_CALLERS_MIN - 1).await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_proposal_does_not_wait_when_the_round_before_it_has_ended() {
        assert_eq!(next_batch(1, true).await, (1, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_batch_waits_at_most_linger_max() {
        assert_eq!(next_batch(BATCH_ENOUGH - 1, false).await, (BATCH_ENOUGH - 1, LINGER_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn many_proposals_do_not_wait_and_their_batch_is_bounded() {
        assert_eq!(next_batch(BATCH_ENOUGH, false).await, (BATCH_ENOUGH, Duration::ZERO));
        assert_eq!(next_batch(BATCH_MAX + 1, false).await, (BATCH_MAX, Duration::ZERO));
    }
}
