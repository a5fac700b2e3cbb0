//! Runs a group's handler on a batch of claimed events.
//!
//! A batch never counts as an attempt. If it fails, its events join smaller batches or, if the handler has a fixed number of
//! attempts, continue alone. If it is only postponed, they join later batches.
use std::{
    future::poll_fn,
    ops::ControlFlow,
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use tokio::time::Instant;
use tracing::{info, warn};

use super::ClaimedRun;
use crate::{
    backend::{outbox::CompletionRecord, store::StoredOutcome},
    handler::behavior::Delivery,
    message::error::joined,
    runtime::{
        claim::OwnedClaim,
        consumer::{
            batch_lanes::{BatchEnd, BatchRetry, BatchRole, Follower},
            retry::report_progress,
            work::WorkDone,
        },
        context::{Context, OutcomeRecord},
        dispatch::AttemptEnd,
        outbox::{CommitError, Conflict},
        shared::AWAY_PAUSE,
        staging::StagedMessages,
    },
};

type Ran = Result<WorkDone, CommitError>;

/// How long an event keeps joining batches that fail or are postponed. It then runs alone, because another event may be the cause.
const TOGETHER_MAX: Duration = Duration::from_secs(60);

/// The reason why a batch has failed, and what follows from it.
struct BatchFailure(String, BatchRetry);

impl From<String> for BatchFailure {
    fn from(error: String) -> Self {
        Self(error, BatchRetry::Split(Duration::ZERO))
    }
}

/// An event's claim after a batch has failed.
type Retried<'c> = (OwnedClaim<'c>, BatchRetry);

impl ClaimedRun<'_> {
    /// An event that an earlier delivery has claimed runs alone first, because it may have crashed a node.
    pub(super) fn joins_batch(&self, claim: &OwnedClaim<'_>) -> bool {
        self.work.endpoint().info.takes_batches
            && self.work.arrived.replay.is_none()
            && (self.is_retried() || !self.may_have_letter(claim.attempt))
            && !self.work.is_given_up()
    }

    fn is_retried(&self) -> bool {
        self.work.rerun(|reruns| reruns.lane.is_some())
    }

    pub(super) async fn run_batched(&self, mut claim: OwnedClaim<'_>) -> Ran {
        let (node, since, is_retried) = (&self.consumer.node, Instant::now(), self.is_retried());
        loop {
            let retry;
            (claim, retry) = match self.run_in_batch(claim).await? {
                ControlFlow::Break(done) => return Ok(done),
                ControlFlow::Continue(retried) => retried,
            };
            let (BatchRetry::Split(pause) | BatchRetry::Together(pause)) = retry;
            // The event's own attempt reports a pause beyond `patience`.
            let is_patient = pause <= node.config.patience;
            let is_halved = matches!(retry, BatchRetry::Split(_)) && self.work.endpoint().retries.is_patient;
            // It continues as a retry, and leaves its slot to first attempts.
            if is_patient && is_halved && !is_retried {
                claim.release().await;
                return Ok(WorkDone::BacksOff(pause));
            }
            if is_patient && !pause.is_zero() {
                claim.guard(Box::pin(node.backoff_pause(self.work.title(), pause))).await?;
            }
            let may_rejoin = is_patient && since.elapsed() < TOGETHER_MAX && !node.is_stopping();
            if !(may_rejoin && (is_halved || matches!(retry, BatchRetry::Together(_)))) {
                return self.run_claimed(claim).await;
            }
        }
    }

    async fn run_in_batch<'c>(
        &self,
        claim: OwnedClaim<'c>,
    ) -> Result<ControlFlow<WorkDone, Retried<'c>>, CommitError> {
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
            BatchRole::Followed(Some(BatchEnd::Failed(retry))) => {
                return Ok(ControlFlow::Continue((claim, retry)));
            }
            // The next claim finds the outcome, or else runs the event alone.
            BatchRole::Followed(None) => {
                claim.release().await;
                return Err(CommitError::Conflict(Conflict::Race));
            }
        };
        work.count_delivered();
        Ok(ControlFlow::Break(done))
    }

    async fn lead<'c>(
        &self,
        claim: OwnedClaim<'c>,
        mut followers: Vec<Follower>,
    ) -> Result<ControlFlow<WorkDone, Retried<'c>>, CommitError> {
        let (work, endpoint, started) = (self.work, self.work.endpoint(), Instant::now());
        if followers.is_empty() {
            let ran = self.run_claimed(claim).await;
            if started.elapsed() < endpoint.timeout / 2 {
                endpoint.batch_limit.grow(1);
            }
            if matches!(ran, Ok(WorkDone::Handled)) {
                self.consumer.batches.of(work).limit.grow(1);
            }
            return ran.map(ControlFlow::Break);
        }
        let handled = claim.guard(self.call_handler(&claim, &mut followers)).await?;
        let (outcome, staged) = match handled {
            Ok(handled) => handled,
            Err(failure) => return Ok(ControlFlow::Continue((claim, self.fail(followers, failure)))),
        };
        let end = if staged.is_empty() { BatchEnd::Handled(outcome.clone()) } else { BatchEnd::Committed };
        let sharing = if staged.is_empty() { &[][..] } else { &followers };
        let covers: Vec<_> = sharing
            .iter()
            .map(|one| one.arrived.progress.as_ref().filter(|_| one.attempt <= 1)?.cover(work.shared))
            .collect();
        if let Err(error) = self.add_outcomes(sharing, |at| covers[at].is_some(), &outcome, &staged).await {
            drop((covers, staged));
            return Ok(ControlFlow::Continue((claim, self.fail(followers, error.into()))));
        }
        // A rejection may be any event's fault. The claim is released then, and each event runs alone under its next one.
        self.commit(claim, &outcome, Duration::ZERO, &staged).await.map_err(|error| match error {
            CommitError::Fenced => error,
            _ => {
                self.report_split(followers.len(), &error.to_string());
                CommitError::Conflict(Conflict::Race)
            }
        })?;
        sharing.iter().for_each(|one| one.arrived.note_progress(work.title(), true));
        drop(covers);
        finish(followers, &end);
        work.count_delivered();
        Ok(ControlFlow::Break(WorkDone::Handled))
    }

    /// Returns the outcome of each event and the handler's transaction, or the reason why the batch has failed.
    async fn call_handler(
        &self,
        claim: &OwnedClaim<'_>,
        followers: &mut [Follower],
    ) -> Result<(StoredOutcome, StagedMessages), BatchFailure> {
        let (work, endpoint) = (self.work, self.work.endpoint());
        let mut events =
            Vec::from_iter(followers.iter().map(|one| (one.arrived.incoming.clone(), one.body.clone())));
        events.push((work.arrived.incoming.clone(), work.body.clone()));
        events.sort_by_key(|(event, _)| event.position.map(|at| at.sequence));
        let (count, body) = (events.len(), events[0].1.clone());
        let mut cx = Context::new(work.server.clone(), events, endpoint.deadline(None));
        cx.set_claim(claim.holder.fence, cx.id());
        cx.set_place(|| OutcomeRecord::Claim(Box::new(claim.key.clone())));
        let cx = Arc::new(cx);
        if !work.may_start().await {
            return Err("the node is stopping".to_owned().into());
        }
        // Another attempt may now handle that event and its successors, and this one must not undo their effects.
        let follower_left = poll_fn(|task| {
            let has_left = followers.iter_mut().any(|one| one.end.poll_closed(task).is_ready());
            if has_left { Poll::Ready(()) } else { Poll::Pending }
        });
        let delivered = tokio::select! {
            biased;
            () = follower_left => return Err("one of its events lost its claim".to_owned().into()),
            ran = endpoint.run_batch(Delivery { body, cx: cx.clone() }, count, Duration::MAX) => ran,
        };
        match AttemptEnd::of(delivered, &cx) {
            AttemptEnd::Completed(answer) if !answer.is_rejected() => {
                report_progress(work, &cx, true);
                self.consumer.batches.of(work).limit.grow(count);
                self.consumer.node.failing.works(work.title());
                Ok((endpoint.stored_outcome(&answer).map_err(|error| error.to_string())?, cx.take_staged()))
            }
            AttemptEnd::Failed(fault) => {
                let pause = fault.retry_after().unwrap_or_default();
                Err(BatchFailure(joined(&fault.chain()), BatchRetry::Split(pause)))
            }
            AttemptEnd::StoreUnavailable(fault) => {
                Err(BatchFailure(joined(&fault.chain()), BatchRetry::Together(AWAY_PAUSE)))
            }
            AttemptEnd::Postponed(delay) => {
                let retry = BatchRetry::Together(delay.max(AWAY_PAUSE));
                Err(BatchFailure("the handler asked for it".to_owned(), retry))
            }
            _ => Err("it was rejected or not admitted".to_owned().into()),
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

    /// Hands the events of a failed batch back to their own tasks.
    fn fail(&self, followers: Vec<Follower>, BatchFailure(error, retry): BatchFailure) -> BatchRetry {
        match retry {
            BatchRetry::Split(_) if self.work.endpoint().retries.is_patient => {
                let (handler, events) = (self.work.title(), followers.len() + 1);
                self.consumer.batches.retry_lane(self.work).limit.halve(events);
                warn!(handler, events, error, "a batch failed; retrying its events in smaller batches");
            }
            BatchRetry::Split(_) => self.report_split(followers.len(), &error),
            BatchRetry::Together(delay) => {
                let (handler, events) = (self.work.title(), followers.len() + 1);
                info!(handler, events, ?delay, reason = error, "a batch was postponed");
            }
        }
        finish(followers, &BatchEnd::Failed(retry));
        retry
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
