//! Group commit: the leader hands proposals to Raft in batches.
//!
//! A round of Raft costs each member a sync and several wake-ups, whether it carries one entry or a hundred. So proposals that
//! arrive together share a round.

use openraft::{
    errors::{ClientWriteError, Fatal, RaftError},
    impls::ProgressResponder,
    raft::ClientWriteResult,
};
use tokio::sync::mpsc;

use super::{
    batch::{BATCH_MAX, next_batch},
    raft::Raft,
    types::{AppliedProposal, Proposal, Types},
};

/// The proposals that wait for the next batch.
pub(crate) struct ProposalQueue {
    queue: mpsc::Sender<QueuedProposal>,
    raft: Raft,
}

struct QueuedProposal {
    proposal: Proposal,
    responder: ProgressResponder<Types, ClientWriteResult<Types>>,
}

impl ProposalQueue {
    /// Starts the task that submits the batches. It ends when the queue is dropped.
    pub(crate) fn start(raft: Raft) -> Self {
        let (queue, queued) = mpsc::channel(BATCH_MAX);
        tokio::spawn(submit_batches(raft.clone(), queued));
        Self { queue, raft }
    }

    /// Queues a proposal, and waits until this node has applied it.
    pub(crate) async fn propose(
        &self,
        proposal: Proposal,
    ) -> Result<AppliedProposal, RaftError<Types, ClientWriteError<Types>>> {
        let (responder, answer) = ProgressResponder::complete_only();
        drop(self.queue.send(QueuedProposal { proposal, responder }).await); // a closed queue drops the responder
        match answer.await {
            Ok(written) => written.map(|written| written.data).map_err(RaftError::APIError),
            Err(_) => Err(Box::pin(self.why_stopped()).await.into()),
        }
    }

    /// The reason why Raft stopped, such as a full disk. Raft returns it from every call.
    async fn why_stopped(&self) -> Fatal<Types> {
        self.raft.with_raft_state(|_| ()).await.err().unwrap_or(Fatal::Stopped)
    }
}

async fn submit_batches(raft: Raft, mut queued: mpsc::Receiver<QueuedProposal>) {
    while let Some(batch) = next_batch(&mut queued).await {
        for QueuedProposal { proposal, responder } in batch {
            if raft.client_write_ff(proposal, Some(responder)).await.is_err() {
                return; // Raft has stopped; dropping the responders tells the callers
            }
        }
    }
}
