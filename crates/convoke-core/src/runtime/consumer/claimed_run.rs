//! Runs a handler under a claim, so that it completes once per message: for groups, jobs and replays.
mod batched;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::Either;
use tracing::warn;

use super::{
    ConsumerHandlers, HandlerWork, NodeCheckpoint, RecordedIn, WorkDone, limited_jobs,
    retry::RunsEnded,
    survival::{has_survived, note_survived},
};
use crate::{
    backend::store::{ClaimKey, StoredOutcome},
    message::outcome::Fault,
    runtime::{
        claim::{ClaimEnd, ClaimedMessage, LostLeases, OwnedClaim, Waiter},
        outbox::CommitError,
        staging::StagedMessages,
    },
    workflow::{self, DeadStage, EndedSteps, WAITED_RETENTION},
};

/// A group's event or a job of the table that was started this often and never finished is dead-lettered, because it probably
/// crashes each node that runs it. Each replay allows as many again, and one that only waits is spared (`survival`).
const CLAIMS_MAX: u32 = 30;

/// The text in the dead letter of a command whose key was used for another command.
const KEY_REUSED: &str = "the idempotency key was used with another payload, so a replay fails until that outcome \
    expires (`retention`). Enqueue the command under a new key, and drop this dead letter";

/// One handler's work on one message, under a claim.
struct ClaimedRun<'a> {
    consumer: &'a ConsumerHandlers,
    work: &'a HandlerWork,
    /// A group's claims also count crashes.
    in_group: bool,
    /// True once the retry loop has begun, so that a lost lease does not look like a crash.
    has_begun: AtomicBool,
}

/// Runs a group's handler. It completes once per event, over all nodes of the group.
pub(super) async fn run_in_group(consumer: &ConsumerHandlers, group: &str, work: &HandlerWork) -> WorkDone {
    // With a rate per tenant, each tenant has its own slots, so that its backlog holds none that others need.
    let lane =
        limited_jobs::limits_of(work).map(|limits| (limits, limits.lane(&consumer.node, work.tenant())));
    let (_place, _slot);
    if let Some((limits, lane)) = &lane {
        let cause = || lane.cause(work.title());
        _place = Box::pin(limits.wait_in_line(&work.arrived.incoming, cause, lane.places.acquire())).await;
    } else {
        let Some(slot) = consumer.lanes.slot(work).await else { return WorkDone::Stopping };
        _slot = slot;
    }
    let identity = &consumer.node.identity;
    let key = ClaimKey {
        scope: identity.group_scope(group, work.title()),
        key: work.arrived.incoming.envelope.id().to_string(),
    };
    work.note_end(ClaimedRun::new(consumer, work, true).run(key, 0).await)
}

/// Returns `true` if the group's record of progress says that the handler has handled the event.
#[inline]
pub(super) fn is_recorded(work: &HandlerWork) -> bool {
    let (arrived, name) = (&work.arrived, &work.arrived.incoming.name);
    let Some(progress) = &arrived.progress else { return false };
    arrived.mark().is_some_and(|mark| progress.has_handled(name, work.title(), mark))
}

/// Runs an enqueued command on this node. It takes the same claim as a sent command, so a key runs once either way.
pub(super) async fn run_job(consumer: &ConsumerHandlers, work: &HandlerWork) -> WorkDone {
    let (node, endpoint, incoming) = (&consumer.node, work.endpoint(), &work.arrived.incoming);
    let reject = |error| consumer.dead_letters.store_unhandled(&work.arrived, work.title(), error);
    let has_tenant = node.check_tenant(&endpoint.info, Some(&incoming.envelope));
    if let Err(invalid) = has_tenant.and_then(|()| work.body.validate()) {
        return reject(invalid.to_string()).await;
    }
    let fingerprint = match endpoint.fingerprint(&*work.body, incoming, &node.config.limits) {
        Ok(fingerprint) => fingerprint,
        Err(error) => return reject(error.to_string()).await,
    };
    let key = node.claim_key(endpoint.info.name, &incoming.envelope);
    ClaimedRun::new(consumer, work, false).run(key, fingerprint).await
}

/// Runs a node's own handler for a replay. The checkpoint counts a dead-lettered event as done, so a claim records the replay.
pub(super) async fn run_replay(
    consumer: &ConsumerHandlers,
    checkpoint: &NodeCheckpoint,
    work: &HandlerWork,
) -> WorkDone {
    let (identity, handler, arrived) = (&consumer.node.identity, work.title(), &work.arrived);
    // A dead letter that names no handler is for those that have not handled the event.
    let for_all = arrived.replay.as_ref().is_some_and(|replay| replay.handler.is_empty());
    if for_all && let Some(mark) = arrived.mark() {
        if !checkpoint.load_once(&consumer.node).await {
            return WorkDone::Stopping;
        }
        if checkpoint.contains(mark, handler) {
            return WorkDone::Handled;
        }
    }
    let key =
        ClaimKey { scope: identity.replay_scope(handler), key: arrived.incoming.envelope.id().to_string() };
    ClaimedRun::new(consumer, work, false).run(key, 0).await
}

impl<'a> ClaimedRun<'a> {
    fn new(consumer: &'a ConsumerHandlers, work: &'a HandlerWork, in_group: bool) -> Self {
        Self { consumer, work, in_group, has_begun: false.into() }
    }

    async fn run(&self, key: ClaimKey, fingerprint: u128) -> WorkDone {
        let (dead_letters, work) = (&self.consumer.dead_letters, self.work);
        let incoming = &*work.arrived.incoming;
        if !work.may_start().await {
            return WorkDone::Stopping;
        }
        let (message_id, fingerprint) = workflow::first_run(&incoming.envelope, fingerprint);
        let message = ClaimedMessage {
            server: &work.server,
            key: &Arc::new(key),
            message_id,
            fingerprint,
            body: &*work.body,
            incoming,
            waiter: Waiter::Stream,
            lost: &LostLeases::default(),
        };
        let attempt = |claim| match self.joins_batch(&claim) {
            true => Either::Left(Box::pin(self.run_batched(claim))),
            false => Either::Right(self.run_claimed(claim)),
        };
        match message.run(attempt).await {
            ClaimEnd::Ran(done @ WorkDone::BacksOff(_)) if work.endpoint().info.takes_batches => {
                self.consumer.batches.retry_lane(work);
                done
            }
            ClaimEnd::Ran(done) => done,
            ClaimEnd::Done(_) => {
                work.count_repeat();
                work.arrived.note_progress(work.title(), true);
                WorkDone::Handled
            }
            ClaimEnd::KeyReused | ClaimEnd::LostRole => {
                dead_letters.store_unhandled(&work.arrived, work.title(), KEY_REUSED.to_owned()).await
            }
            ClaimEnd::Unchecked(error) => {
                let text =
                    format!("the idempotency key is in use, and the store failed to tell by whom: {error}");
                dead_letters.store_unhandled(&work.arrived, work.title(), text).await
            }
            ClaimEnd::Unrecorded { fault, attempts } => {
                dead_letters.conclude(RunsEnded::GaveUp { fault, attempts }, work).await
            }
            ClaimEnd::Interrupted | ClaimEnd::Contended | ClaimEnd::StoreFailed(_) => WorkDone::Stopping,
        }
    }

    /// Runs the handler and stores its outcome. A rejection is dead-lettered, because no caller waits for it.
    async fn run_claimed(&self, claim: OwnedClaim<'_>) -> Result<WorkDone, CommitError> {
        let (ConsumerHandlers { node, policy, retries, dead_letters, .. }, work) = (self.consumer, self.work);
        let (arrived, handler) = (&work.arrived, work.title());
        if claim.follows_conflict {
            Box::pin(note_survived(policy, work, &claim)).await;
        }
        // The broker counts other messages' deliveries. In a group, its count restarts whenever a partition changes its reader.
        let claims_max = CLAIMS_MAX.saturating_mul(arrived.replays().saturating_add(1));
        let has_run_here =
            self.has_begun.load(Ordering::Relaxed) || work.rerun(|reruns| reruns.stalled_since.is_some());
        let is_suspect =
            claim.attempt > claims_max && !has_run_here && (self.in_group || policy.counts_job_crashes);
        let ended = if is_suspect && !claim.guard(Box::pin(has_survived(node, &claim))).await? {
            let error = format!(
                "it was started {} times and never finished: each node that took it crashed, hung or was restarted",
                claim.attempt
            );
            RunsEnded::GaveUp { fault: Fault::new(error), attempts: 0 }
        } else {
            self.has_begun.store(true, Ordering::Relaxed);
            let ended = claim.guard(retries.run(work, RecordedIn::Claim(&claim))).await;
            // An answer may still hold SQLite's only writer.
            if ended.as_ref().is_ok_and(|ended| !matches!(ended, RunsEnded::Answered(..)))
                && policy.counts_job_crashes
            {
                Box::pin(note_survived(policy, work, &claim)).await;
            }
            ended?
        };
        // A dead letter is not an outcome: its replay runs under the same key.
        let done = match ended {
            RunsEnded::Answered(answer, staged, steps, _exclusive_key) => match answer.refusal() {
                Some(refusal) => {
                    let errors = vec![format!("refused: {refusal}")];
                    claim.guard(dead_letters.store(DeadStage::Claimed, arrived, handler, errors, 1)).await?
                }
                None => {
                    // The handler has succeeded, and must not run again only because of its reply.
                    let outcome = work.endpoint().stored_outcome(&answer).unwrap_or_else(|error| {
                        work.log(
                            || warn!(%error, "failed to store the reply of a job; it is done without one"),
                        );
                        StoredOutcome { rejected: false, answer: Bytes::new() }
                    });
                    let retention = steps.as_ref().map(EndedSteps::retention).unwrap_or_default();
                    let done = self.commit(claim, &outcome, retention, &staged).await?;
                    if let Some(steps) = steps {
                        Box::pin(steps.forget(node)).await;
                    }
                    return Ok(done);
                }
            },
            RunsEnded::BacksOff(delay) => {
                claim.release_remembering(WAITED_RETENTION).await;
                return Ok(WorkDone::BacksOff(delay));
            }
            RunsEnded::Waits => {
                claim.release_remembering(WAITED_RETENTION).await;
                return Ok(WorkDone::Handled);
            }
            ended => claim.guard(dead_letters.conclude(ended, work)).await?,
        };
        claim.release().await;
        Ok(done)
    }

    /// Stores the outcome for at least `retention`, and notes it in the group's record of progress.
    async fn commit(
        &self,
        claim: OwnedClaim<'_>,
        outcome: &StoredOutcome,
        retention: Duration,
        staged: &StagedMessages,
    ) -> Result<WorkDone, CommitError> {
        let (work, arrived) = (self.work, &self.work.arrived);
        let progress = arrived.progress.as_ref().filter(|_| !self.may_have_letter(claim.attempt));
        let cover = progress.and_then(|progress| progress.cover(work.shared));
        claim.commit(outcome, retention.max(self.retention(cover.is_some())), staged).await?;
        arrived.note_progress(work.title(), true);
        Ok(WorkDone::Handled)
    }

    /// Returns `true` if an earlier delivery may have left a dead letter. Its replay asks only the claim, which must then last.
    fn may_have_letter(&self, attempt: u32) -> bool {
        let repeats_until = self.consumer.retries.repeats_until.load(Ordering::Relaxed);
        attempt > 1 || self.work.arrived.incoming.position.is_some_and(|at| at.sequence <= repeats_until)
    }

    /// How long a message is remembered as handled. A group's event can be delivered again for as long as the stream keeps it,
    /// so its claim must last as long, unless the group's record of progress covers it.
    fn retention(&self, is_covered: bool) -> Duration {
        let node = &self.consumer.node;
        // A store in the process would lose the records at the restart that they are for.
        let lasts = node.stores.idempotency.is_shared() || node.transport.capability().networked;
        let outlasts_stream = self.in_group && !is_covered && lasts;
        let in_stream = if outlasts_stream { node.transport.event_retention() } else { None };
        // A job's idempotency key must become free after `retention`.
        let has_own_key = || !self.in_group && self.work.arrived.incoming.envelope.idempotency_key.is_some();
        let in_table = || self.consumer.policy.table_retention.filter(|_| !has_own_key());
        node.config
            .retention
            .max(self.work.arrived.replayable_for())
            .max(in_stream.or_else(in_table).unwrap_or_default())
    }
}
