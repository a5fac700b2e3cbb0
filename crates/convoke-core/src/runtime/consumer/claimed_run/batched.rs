//! Runs a group's handler on a batch of claimed events.
//!
//! A batch is an event's first run, and never counts as an attempt. If it fails, each event continues alone.
use std::{
    future::poll_fn,
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use tokio::time::Instant;
use tracing::warn;

use super::ClaimedRun;
use crate::{
    backend::{outbox::CompletionRecord, store::StoredOutcome},
    handler::behavior::Delivery,
    message::error::joined,
    runtime::{
        circuit::{Stage, TrackedMessage},
        claim::OwnedClaim,
        consumer::{
            batch_lanes::{BatchEnd, BatchRole, Follower},
            work::WorkDone,
        },
        context::{Context, OutcomeRecord},
        dispatch::AttemptEnd,
        outbox::CommitError,
        staging::StagedMessages,
    },
};

type Ran = Result<WorkDone, CommitError>;

impl ClaimedRun<'_> {
    /// An event that was claimed before runs alone, because it may be the one that failed or crashed a node.
    pub(super) fn joins_batch(&self, claim: &OwnedClaim<'_>) -> bool {
        self.work.endpoint().info.takes_batches
            && self.work.arrived.replay.is_none()
            && !self.may_have_letter(claim.attempt)
    }

    pub(super) async fn run_batched(&self, claim: OwnedClaim<'_>) -> Ran {
        let (work, lane) = (self.work, self.consumer.batches.of(self.work));
        let role = claim.guard(lane.join(work, &claim)).await?;
        let done = match role {
            BatchRole::Leader(turn, followers) => {
                return turn.during(Box::pin(self.lead(claim, followers))).await;
            }
            BatchRole::Followed(Some(BatchEnd::Committed)) => WorkDone::Handled,
            BatchRole::Followed(Some(BatchEnd::Handled(outcome))) => {
                self.commit(claim, &outcome, Duration::ZERO, &StagedMessages::default()).await?
            }
            BatchRole::Followed(Some(BatchEnd::Failed)) => return self.run_claimed(claim).await,
            // The next claim finds the outcome, or else runs the event alone.
            BatchRole::Followed(None) => {
                claim.release().await;
                return Err(CommitError::Conflict);
            }
        };
        work.count_delivered();
        Ok(done)
    }

    async fn lead(&self, claim: OwnedClaim<'_>, mut followers: Vec<Follower>) -> Ran {
        let (work, endpoint, started) = (self.work, self.work.endpoint(), Instant::now());
        if followers.is_empty() {
            let ran = self.run_claimed(claim).await;
            if started.elapsed() < endpoint.timeout / 2 {
                endpoint.batch_limit.grow(1);
            }
            return ran;
        }
        let handled = claim.guard(self.call_handler(&claim, &mut followers)).await?;
        let (outcome, staged) = match handled {
            Ok(handled) => handled,
            Err(error) => return self.split(claim, followers, &error).await,
        };
        let end = if staged.is_empty() { BatchEnd::Handled(outcome.clone()) } else { BatchEnd::Committed };
        let sharing = if staged.is_empty() { &[][..] } else { &followers };
        let covers: Vec<_> =
            sharing.iter().map(|one| one.arrived.progress.as_ref()?.cover(work.shared)).collect();
        if let Err(error) = self.add_outcomes(sharing, |at| covers[at].is_some(), &outcome, &staged).await {
            drop((covers, staged));
            return self.split(claim, followers, &error).await;
        }
        // A rejection may be any event's fault. The claim is released then, and each event runs alone under its next one.
        self.commit(claim, &outcome, Duration::ZERO, &staged).await.map_err(|error| match error {
            CommitError::Fenced => error,
            _ => {
                self.report_split(followers.len(), &error.to_string());
                CommitError::Conflict
            }
        })?;
        sharing.iter().for_each(|one| one.arrived.note_progress(work.title(), true));
        drop(covers);
        finish(followers, &end);
        work.count_delivered();
        Ok(WorkDone::Handled)
    }

    /// Returns the outcome of each event and the handler's transaction, or the reason why the batch has failed.
    async fn call_handler(
        &self,
        claim: &OwnedClaim<'_>,
        followers: &mut [Follower],
    ) -> Result<(StoredOutcome, StagedMessages), String> {
        let (work, endpoint) = (self.work, self.work.endpoint());
        let mut events =
            Vec::from_iter(followers.iter().map(|one| (one.arrived.incoming.clone(), one.body.clone())));
        events.push((work.arrived.incoming.clone(), work.body.clone()));
        events.sort_by_key(|(event, _)| event.position.map(|at| at.sequence));
        let (count, body) = (events.len(), events[0].1.clone());
        let mut cx = Context::new(work.server.clone(), events, endpoint.deadline(None));
        cx.set_claim(claim.holder.fence, cx.id());
        cx.set_place(|| OutcomeRecord::Claim(Box::new(claim.key.clone())));
        let (cx, mut tracked) = (Arc::new(cx), TrackedMessage::new(&work.server, &work.arrived.incoming));
        if !tracked.turn(Stage::Attempt).await {
            return Err("the node is stopping".to_owned());
        }
        // Another attempt may now handle that event and its successors, and this one must not undo their effects.
        let follower_left = poll_fn(|task| {
            let has_left = followers.iter_mut().any(|one| one.end.poll_closed(task).is_ready());
            if has_left { Poll::Ready(()) } else { Poll::Pending }
        });
        let delivered = tokio::select! {
            biased;
            () = follower_left => return Err("one of its events lost its claim".to_owned()),
            ran = endpoint.run_batch(Delivery { body, cx: cx.clone() }, count, Duration::MAX) => ran,
        };
        match AttemptEnd::of(delivered, &cx) {
            AttemptEnd::Completed(answer) if !answer.is_rejected() => {
                tracked.progressed(&cx, true);
                self.consumer.node.failing.works(work.title());
                Ok((endpoint.stored_outcome(&answer).map_err(|error| error.to_string())?, cx.take_staged()))
            }
            AttemptEnd::Failed(fault) | AttemptEnd::StoreUnavailable(fault) => Err(joined(&fault.chain())),
            _ => Err("it was postponed or not admitted".to_owned()),
        }
    }

    /// Writes the followers' outcomes in the handler's transaction, which the leader's commit then ends.
    async fn add_outcomes(
        &self,
        followers: &[Follower],
        is_covered: impl Fn(usize) -> bool,
        outcome: &StoredOutcome,
        staged: &StagedMessages,
    ) -> Result<(), String> {
        if followers.is_empty() {
            return Ok(());
        }
        let records =
            Vec::from_iter(followers.iter().enumerate().map(|(at, Follower { key, holder, .. })| {
                CompletionRecord::Claim {
                    key,
                    holder: *holder,
                    outcome,
                    retention: self.retention(is_covered(at)),
                }
            }));
        match staged.transaction.as_ref().and_then(Weak::upgrade) {
            Some(transaction) => {
                transaction.complete_claims(&records).await.map_err(|error| error.to_string())
            }
            None => Err("its writes can commit with only one event".to_owned()),
        }
    }

    /// Lets each event of a failed batch run alone under its claim.
    async fn split(&self, claim: OwnedClaim<'_>, followers: Vec<Follower>, error: &str) -> Ran {
        self.report_split(followers.len(), error);
        finish(followers, &BatchEnd::Failed);
        self.run_claimed(claim).await
    }

    fn report_split(&self, followers: usize, error: &str) {
        let (handler, events) = (self.work.title(), followers + 1);
        warn!(handler, events, error, "a batch failed; retrying its events one at a time");
    }
}

fn finish(followers: Vec<Follower>, end: &BatchEnd) {
    for follower in followers {
        let _ = follower.end.send(end.clone()); // it may have lost its claim
    }
}
