//! The end of a handler's run. This is all that the retry loop and the claim loop know about workflows.
use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::{join, join_all, try_join_all};
use tokio::time::Instant;
use tracing::{debug, info, warn};
use uuid::Uuid;

use super::{
    awaited_handlers::WaitOver,
    continuation::{BROKER_TIMEOUT, TIME_IS_UP, UNAVAILABLE_SINCE, enqueue},
    job::{
        finished::FinishedWorkflow,
        record::{JobRecord, StoredWait},
    },
    once::rolled_back,
    steps_record::StepsRecord,
    wait::{OpenWait, WaitTarget},
};
use crate::{
    backend::{
        store::StoreError,
        transport::{Outgoing, TransportError, TransportErrorKind},
    },
    base::clock::{self, millis},
    message::{
        envelope::Envelope,
        error::{DeliveryError, joined},
        error_texts::is_paused,
        outcome::Fault,
    },
    runtime::{
        context::{Context, derived_id},
        node::NodeInner,
        shared::AWAY_PAUSE,
    },
};

/// How long the claim and the outcome of a suspended workflow are kept, so that a late wake-up finds them.
pub(crate) const WAITED_RETENTION: Duration = Duration::from_hours(30 * 24);
/// The shortest and the longest delay of a workflow whose dependency is unavailable.
const UNAVAILABLE_DELAY: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
/// In between, the delay is the length of the outage so far divided by this.
const UNAVAILABLE_DIVISOR: u32 = 8;
/// The longest postponement for which a command keeps its in-flight slot.
const IN_PLACE_MAX: Duration = Duration::from_secs(10);

/// What follows a run that returned an error.
pub(crate) enum FailedRun {
    /// The run counts as a failed attempt.
    Failed(DeliveryError),
    /// The handler should run again immediately. The run is not an attempt.
    RunAgain,
    /// A stored continuation will run the handler again. Release the claim for [`WAITED_RETENTION`], and acknowledge the
    /// message.
    Suspended,
    /// The continuation could not be stored. Requeue the message.
    HandBack,
}

/// What a workflow has left in the stores, to be removed once its outcome is stored.
pub(crate) struct EndedSteps {
    scopes: Vec<String>,
    unanswered: Vec<WaitTarget>,
    /// Covers the continuations that may still be delivered.
    retention: Duration,
    finished: Option<Box<FinishedWorkflow>>,
}

/// Why a workflow was not suspended.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotSuspended {
    #[error("{0}")]
    Fault(Fault),
    #[error("{0}")]
    Store(StoreError),
    #[error("{0}")]
    Broker(TransportError),
}

impl EndedSteps {
    /// How long the outcome must be kept at least.
    pub(crate) fn retention(&self) -> Duration {
        self.retention
    }

    /// Removes the records, and keeps a job's steps for its history. What cannot be removed now expires later.
    pub(crate) async fn forget(self, node: &NodeInner) {
        let removed = join_all(self.scopes.iter().map(|scope| node.stores.inbox.remove(scope)));
        let withdrawn = join_all(self.unanswered.iter().map(|wait| wait.withdraw(node)));
        if let Some(error) = join(removed, withdrawn).await.0.into_iter().find_map(Result::err) {
            debug!(%error, "failed to delete the stored steps of a handler");
        }
        if let Some(finished) = &self.finished {
            finished.store(node).await;
        }
    }
}

impl Context {
    /// Returns what this run's message has left in the stores, if anything.
    pub(crate) fn ended_steps(&self) -> Option<EndedSteps> {
        let steps = self.used_steps()?;
        let is_job = steps.job_fingerprint.is_some();
        let has_waited = steps.with_stored(StepsRecord::has_waited);
        let unanswered: Vec<_> =
            steps.trail.lock().unanswered_waits().into_iter().map(|(wait, _)| wait).collect();
        // The key of a job that was only retried must become free after `retention`.
        let is_resumed = self.is_continued() && self.retried_id().is_none();
        let was_suspended = is_job && (is_resumed || has_waited == Some(true) || !unanswered.is_empty());
        let mut scopes = Vec::new();
        if has_waited.is_some() || was_suspended {
            scopes.push(self.steps_scope());
        }
        let has_job_record =
            steps.job_record.lock().as_ref().is_some_and(|record| record.version().is_some());
        if is_job && (has_job_record || self.is_continued() || self.is_replayed()) {
            scopes.push(JobRecord::scope(self.node_inner(), self.name(), self.id()));
        }
        let unanswered = if is_job { unanswered } else { Vec::new() };
        let finished = is_job
            .then(|| steps.with_stored(|record| FinishedWorkflow::of(self, record))?)
            .flatten()
            .map(Box::new);
        let retention =
            if was_suspended { WAITED_RETENTION } else { self.retention_for_retry().unwrap_or_default() };
        (!scopes.is_empty()).then_some(EndedSteps { scopes, unanswered, retention, finished })
    }

    /// Decides what follows a run of a stored message that returned `error`, and stores what that needs.
    ///
    /// `in_place` is how long the message has already been postponed on this node.
    pub(crate) async fn end_failed_run(&self, error: DeliveryError, in_place: Duration) -> FailedRun {
        let Some(steps) = self.used_steps() else { return FailedRun::Failed(error) };
        if self.review_steps(&error).await {
            return FailedRun::RunAgain;
        }
        if steps.job_fingerprint.is_some()
            && !matches!(&error, DeliveryError::Faulted(fault) if fault.is_waiting())
        {
            self.note_begun_step().await;
        }
        let suspended = match error {
            error if steps.job_fingerprint.is_none() => return FailedRun::Failed(error),
            DeliveryError::Faulted(fault) if fault.is_waiting() => self.suspend().await,
            DeliveryError::Faulted(fault) if fault.is_away() => {
                self.postpone(&joined(&fault.chain()), in_place).await
            }
            DeliveryError::Faulted(fault) if fault.is_postponed() => {
                return self.continue_later(fault, in_place).await;
            }
            DeliveryError::TimedOut if steps.has_unanswered_call.load(Ordering::Relaxed) => {
                self.postpone("a step got no reply before the handler's timeout", in_place).await
            }
            error => return FailedRun::Failed(error),
        };
        let error = match suspended {
            Ok(next) => return next,
            Err(NotSuspended::Fault(fault)) => return FailedRun::Failed(DeliveryError::Faulted(fault)),
            Err(error) => error.to_string(),
        };
        self.log(|| warn!(error, "failed to suspend a command; retrying"));
        self.node_inner().pause(AWAY_PAUSE).await;
        FailedRun::HandBack
    }

    /// Removes the waits that a workflow has left behind, before it is dead-lettered. Their events and timeouts would run it
    /// again.
    pub(crate) async fn withdraw_lost_waits(&self) {
        let waits = self.used_steps().map(|steps| steps.trail.lock().waits_left_behind()).unwrap_or_default();
        join_all(waits.iter().map(|wait| wait.withdraw(self.node_inner()))).await;
    }

    /// Updates the marks of abandoned steps after a run that returned `error`. Returns `true` if the run failed only because
    /// of a mark that is now removed.
    pub(crate) async fn review_steps(&self, error: &DeliveryError) -> bool {
        let (Some(steps), DeliveryError::Faulted(fault)) = (self.used_steps(), error) else { return false };
        if self.check_steps_format().is_err() {
            return false;
        }
        let (needed, lost, was_replayed) = {
            let trail = steps.trail.lock();
            let lost = if fault.step().is_none() { trail.lost_waits() } else { Vec::new() };
            let needed = trail.needed_after(fault.step());
            let was_replayed = needed.iter().any(|name| trail.get(name).is_some_and(|step| step.is_replayed));
            (needed, lost, was_replayed)
        };
        if !self.may_run_again() || (needed.is_empty() && lost.is_empty()) {
            return false;
        }
        let reviewed = async {
            let mut cached = self.lock_steps().await?;
            self.abandon_steps(&mut cached, lost).await?;
            if !needed.is_empty() {
                cached.save(|record| needed.iter().for_each(|name| record.reopen(name))).await?;
            }
            Ok::<_, Fault>(())
        };
        if let Err(error) = reviewed.await {
            self.log(
                || warn!(%error, "failed to store which steps a handler still needs; the next attempt does"),
            );
            return false;
        }
        needed.iter().for_each(|name| steps.trail.lock().change(name, |step| step.is_abandoned = false));
        was_replayed && fault.step().is_some()
    }

    /// Stores the timers of the open waits and the job's record.
    async fn suspend(&self) -> Result<FailedRun, NotSuspended> {
        let (node, steps) = (self.node_inner(), self.steps());
        if let Some(step) = &*steps.uncommitted_step.lock() {
            return Err(NotSuspended::Fault(rolled_back(step)));
        }
        let waits = steps.trail.lock().unanswered_waits();
        let waits: Vec<_> = waits
            .iter()
            .filter(|(_, is_abandoned)| !is_abandoned)
            .filter_map(|(wait, _)| Some((wait, wait.open?)))
            .collect();
        let (Some(mut record), Some(fence), false) =
            (steps.job_record.lock().take(), self.fence(), waits.is_empty())
        else {
            return Err(NotSuspended::Fault(Fault::new(
                "failed to suspend the handler: none of its waits is open",
            )));
        };
        let stored: Vec<_> = waits.iter().flat_map(|(wait, open)| stored_waits(wait, *open)).collect();
        let (noted, armed) = join(
            record.update(|job| job.note(node, fence, &stored, None)),
            try_join_all(waits.iter().map(|(wait, open)| self.arm(wait, *open))),
        )
        .await;
        armed?;
        noted.map_err(NotSuspended::Store)?;
        if record.value.is_cancelled {
            return Ok(FailedRun::RunAgain);
        }
        if let Some(message) = steps.staged_at_wait.lock().take() {
            self.log(|| {
                warn!(
                    staged = message,
                    "a workflow is waiting with staged messages, which leave only when the handler ends; to send \
                     one before the wait, use `cx.publish_now` or `cx.transaction`"
                );
            });
        }
        Ok(FailedRun::Suspended)
    }

    /// Stores a wait's timer, or, once that is due, the event that follows all events from before the timeout.
    async fn arm(&self, wait: &WaitTarget, open: OpenWait) -> Result<(), NotSuspended> {
        let node = self.node_inner();
        let stored = if open.is_due {
            let over = self.wait_over(wait).map_err(NotSuspended::Fault)?;
            node.transport.publish(over, Instant::now() + BROKER_TIMEOUT).await.map(drop)
        } else {
            let timer = self.continuation(wait.timer_id, Some((TIME_IS_UP, &wait.hash())));
            let left = Duration::from_millis(open.until.saturating_sub(node.transport.now_ms()));
            enqueue(node, timer.map_err(NotSuspended::Fault)?, Some(left)).await
        };
        stored.map_err(|error| match error.kind() {
            TransportErrorKind::TooLarge => NotSuspended::Fault(Fault::poison(format!(
                "failed to schedule the command for the end of its wait: {error}"
            ))),
            _ => NotSuspended::Broker(error),
        })
    }

    fn wait_over(&self, wait: &WaitTarget) -> Result<Outgoing, Fault> {
        let (event, key, id) =
            (wait.events[0].to_owned(), wait.key.clone(), self.wait_id(&wait.step, "no event"));
        let over = WaitOver { event, key, first_run: self.id(), wait: wait.hash(), id };
        let mut envelope =
            Envelope::caused_by(Some(&self.cause()), &[]).map_err(Fault::new)?.unwrap_or_default();
        envelope.set_id(self.wait_id(&wait.step, "over"));
        envelope.source = Some(self.node().into());
        Outgoing::of(over, *envelope).map_err(Fault::new)
    }

    /// Stores a delayed continuation of a workflow whose dependency is unavailable. A requeued message would reach the
    /// broker's delivery limit long before the workflow's patience ends.
    async fn postpone(&self, error: &str, in_place: Duration) -> Result<FailedRun, NotSuspended> {
        if is_paused(error) {
            self.log(|| debug!(error, "a workflow is waiting for a paused handler"));
            return self.continue_after(UNAVAILABLE_DELAY[1], clock::now_ms()).await;
        }
        let (patience, (since, outage)) = (self.node_inner().config.patience, self.stalled(in_place));
        let exhausted = || {
            let text = format!("a dependency has been unavailable for {patience:?} (`patience`): {error}");
            NotSuspended::Fault(Fault::poison(text))
        };
        if outage >= patience {
            return Err(exhausted());
        }
        let delay = (outage / UNAVAILABLE_DIVISOR).clamp(UNAVAILABLE_DELAY[0], UNAVAILABLE_DELAY[1]);
        let again_in = Duration::from_millis(millis(delay));
        self.log(|| {
            warn!(error, ?again_in, "a command failed because a dependency is unavailable; retrying")
        });
        let is_old = self.stored().and_then(|at| at.elapsed().ok()).is_some_and(|age| age >= patience);
        self.continue_after(delay, since).await.map_err(|failed| if is_old { exhausted() } else { failed })
    }

    /// Frees the slot of a command that postponed itself for long. The retry loop waits in place for a short delay, or if the
    /// continuation cannot be stored.
    async fn continue_later(&self, fault: Fault, in_place: Duration) -> FailedRun {
        let (node, (since, stalled)) = (self.node_inner(), self.stalled(in_place));
        let (delay, patience) = (fault.retry_after().unwrap_or_default(), node.config.patience);
        if stalled.saturating_add(delay) > patience {
            let error =
                format!("the handler postponed the message for longer than `patience` ({patience:?})");
            return FailedRun::Failed(DeliveryError::Faulted(Fault::poison(error)));
        }
        if in_place + delay <= IN_PLACE_MAX || self.continue_after(delay, since).await.is_err() {
            return FailedRun::Failed(DeliveryError::Faulted(fault));
        }
        if let Some(messages) = node.outage_lines.postponed.count() {
            self.log(|| info!(messages, ?delay, "a handler postponed a message"));
        }
        FailedRun::Suspended
    }

    /// Since when the job has made no progress, in Unix milliseconds, and for how long. The time for which it was due and not
    /// tried, as in a pause, does not count.
    pub(super) fn stalled(&self, in_place: Duration) -> (u64, Duration) {
        let now = clock::now_ms();
        let progress = self.steps().with_stored(|record| record.history().last().and_then(|(_, at)| *at));
        let tried = in_place + self.endpoint().timeout.saturating_sub(self.remaining());
        let since = self.header(UNAVAILABLE_SINCE).and_then(|header| {
            let mut times = header.split(' ').map_while(|time| time.parse::<u64>().ok());
            let (since, due) = (times.next()?, times.next().unwrap_or(now));
            Some(since.saturating_add(now.saturating_sub(due).saturating_sub(millis(tried))))
        });
        let since = since.filter(|_| !self.is_replayed()).unwrap_or(now).max(progress.flatten().unwrap_or(0));
        (since, Duration::from_millis(now.saturating_sub(since)))
    }

    async fn continue_after(&self, delay: Duration, stalled_since: u64) -> Result<FailedRun, NotSuspended> {
        self.store_copy(delay, stalled_since, None).await
    }

    /// Stores a delayed continuation. For a `retry`, pass what the copy carries.
    pub(super) async fn store_copy(
        &self,
        delay: Duration,
        stalled_since: u64,
        retry: Option<&str>,
    ) -> Result<FailedRun, NotSuspended> {
        let node = self.node_inner();
        // A redelivery of this message derives the same ID, so it does not start a second series of retries.
        let cause = self.envelope().map_or_else(|| self.id(), Envelope::id);
        let mut times = format!("{stalled_since} {}", clock::now_ms().saturating_add(millis(delay)));
        let mut id = derived_id(cause, &node.identity.service, "convoke unavailable", 0);
        if let Some(carried) = retry {
            times = format!("{times} {carried}");
            // A replay has the ID of the original, whose copy the broker may still remember.
            id = if self.is_replayed() {
                Uuid::now_v7()
            } else {
                derived_id(cause, &node.identity.service, "convoke retry", 0)
            };
        }
        let command = self.continuation(id, Some((UNAVAILABLE_SINCE, &times)));
        enqueue(node, command.map_err(NotSuspended::Fault)?, Some(delay))
            .await
            .map_err(NotSuspended::Broker)?;
        Ok(FailedRun::Suspended)
    }
}

fn stored_waits(wait: &WaitTarget, open: OpenWait) -> impl Iterator<Item = StoredWait> {
    let (key, until, waiter_id) = (&wait.key, open.until, wait.waiter_id);
    wait.events.iter().map(move |event| StoredWait {
        event: (*event).to_owned(),
        key: key.clone(),
        until,
        waiter_id,
    })
}
