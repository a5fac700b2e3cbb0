//! Runs a handler until it succeeds or fails, and decides whether and when it runs again.
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{GiveUp, HandlerWork, Policy, backoff, reruns::Reruns, survival::note_survived};
use crate::{
    backend::{coordinator::leadership::Fence, format::NewerFormat},
    base::clock::millis,
    handler::behavior::{Answer, Delivery},
    message::{error::joined, outcome::Fault},
    runtime::{
        circuit::{FailureCount, FailureLine},
        claim::{Conflicts, OwnedClaim, Waiter},
        context::{Context, OutcomeRecord},
        dispatch::AttemptEnd,
        limits::ExclusiveKey,
        node::NodeInner,
        shared::{AWAY_PAUSE, store_backoff},
        staging::StagedMessages,
    },
    workflow::{EndedSteps, FailedAttempt, FailedRun},
};

/// The shortest delay of a postponed message, so that a delay of zero is not a busy loop.
const POSTPONEMENT_MIN: Duration = Duration::from_millis(100);
/// A first retry that is due within this time of its attempt's start keeps its slot, and nothing is stored for it.
const QUICK_RETRY_MAX: Duration = Duration::from_millis(500);
/// A job's failure is recorded only before a delay this long. The next run then reads the record, and so knows to remove it.
const RECORDED_DELAY_MIN: Duration = Duration::from_millis(200);
/// Health reports a message after this many runs that met an unavailable store, because the store's probe may still succeed.
const OUTAGES_REPORTED_AT: u32 = 10;

/// Runs the handlers of one subscription, and decides after each failure whether and when to try again.
pub(super) struct RetryLoop {
    pub(super) node: Arc<NodeInner>,
    pub(super) policy: Policy,
    /// Events up to this sequence number may have been handled before the store was restored.
    pub(super) repeats_until: AtomicU64,
}

/// The record that the caller commits together with the handler's staged messages and writes.
#[derive(Clone, Copy)]
pub(super) enum RecordedIn<'a> {
    Claim(&'a OwnedClaim<'a>),
    /// The checkpoint with this scope.
    Checkpoint(&'a Arc<str>),
    Nothing,
}

/// What follows a run without an outcome.
enum Next {
    /// The message keeps its slot and its claim for this pause.
    InPlace(Duration),
    /// The attempt has failed, and the next is due after this delay.
    Retry(Duration, FailedAttempt),
    End(RunsEnded),
}

/// How a run began.
#[derive(Clone, Copy)]
struct RunStart {
    /// `None` for a first attempt, which does not read the clock.
    at: Option<Instant>,
    /// True if the node rejected commands and queries, because it was replaying its views.
    in_replay: bool,
}

/// The end of a handler's runs.
pub(super) enum RunsEnded {
    /// The handler answered, staged this, and had these steps. Its exclusive key is held until the commit.
    Answered(Answer, StagedMessages, Option<EndedSteps>, Option<Arc<ExclusiveKey>>),
    /// The message is not tried again, for this reason.
    GaveUp { fault: Fault, attempts: u32 },
    /// The job waits for an event or a retry, and a copy of it comes again.
    Waits,
    /// The message gives up its slot and its claim, and runs again on this node after this delay.
    BacksOff(Duration),
    /// The message is nacked. The node is stopping, has lost the leadership that the handler needs, or has no room for a wait.
    Stopping,
}

impl RunsEnded {
    /// Takes what the handler staged, when it answered.
    pub(super) fn take_staging(&mut self) -> StagedMessages {
        match self {
            Self::Answered(_, staging, ..) => std::mem::take(staging),
            _ => StagedMessages::default(),
        }
    }

    /// Takes the handler's steps, when it answered.
    pub(super) fn take_steps(&mut self) -> Option<EndedSteps> {
        match self {
            Self::Answered(_, _, steps, _) => steps.take(),
            _ => None,
        }
    }
}

impl RetryLoop {
    /// Runs the handler until it returns an outcome or gives up its slot. Only runs that faulted are attempts.
    /// Under a claim, each run sees the message ID of the key's first claim.
    pub(super) async fn run(&self, work: &HandlerWork, record: RecordedIn<'_>) -> RunsEnded {
        let (node, endpoint, mut is_spared) = (&self.node, work.endpoint(), false);
        let ended = loop {
            if !work.may_start().await {
                break RunsEnded::Stopping;
            }
            let (attempts, awaits_replay, at) =
                work.rerun(|reruns| (reruns.failures.attempts, reruns.awaits_replay, Some(Instant::now())));
            if attempts > 0 && work.is_given_up() {
                return Box::pin(self.end_by_order(work, record, attempts)).await;
            }
            let start = RunStart { at, in_replay: node.is_replaying() && !endpoint.info.options.view };
            if endpoint.admit_run(node).is_err() || (awaits_replay && start.in_replay) {
                Box::pin(node.pause(AWAY_PAUSE)).await; // the outbox is full, or a read model is not ready
                continue;
            }
            let fence = match endpoint.info.options.leader {
                None => None,
                Some(_) => match Box::pin(node.fence(Instant::now() + endpoint.timeout)).await {
                    Some(fence) => Some(fence),
                    None => return RunsEnded::Stopping, // another node leads: it goes there
                },
            };
            let _led = fence.and(node.leading.as_ref()).map(|leading| leading.run());
            let cx = self.context(work, record, attempts, fence);
            let witness = if let RecordedIn::Claim(claim) = record { Some(claim.witness(&cx)) } else { None };
            let delivered = endpoint.run(node, Delivery { body: work.body.clone(), cx: cx.clone() }).await;
            drop(witness);
            // A tick that a later one replaced has not run.
            let is_completed =
                cx.attempt() > attempts && delivered.as_ref().is_ok_and(|answer| !answer.is_rejected());
            report_progress(work, &cx, is_completed);
            let delivered = match delivered {
                // It was cancelled, which is not an attempt.
                Err(_) if fence.is_some_and(|fence| !node.leads_in(fence.term)) => {
                    return RunsEnded::Stopping;
                }
                Err(error) => {
                    match Box::pin(cx.end_failed_run(error, work.rerun(Reruns::stalled_for))).await {
                        FailedRun::Failed(error) => Err(error),
                        FailedRun::RunAgain => continue,
                        FailedRun::Suspended => return RunsEnded::Waits,
                        FailedRun::HandBack => return RunsEnded::Stopping,
                    }
                }
                answered => answered,
            };
            let pause = match AttemptEnd::of(delivered, &cx) {
                AttemptEnd::Completed(answer) => {
                    if answer.is_rejected() {
                        Box::pin(cx.withdraw_lost_waits()).await;
                    }
                    return answered(answer, &cx, work);
                }
                end => match Box::pin(self.prepare_rerun(end, cx, work, start)).await {
                    Ok(pause) => pause,
                    Err(ended @ RunsEnded::BacksOff(_)) => break ended,
                    Err(ended) => return ended,
                },
            };
            if let RecordedIn::Claim(claim) = record {
                claim.note_lease_kept();
            }
            Box::pin(spare_claim(&self.policy, work, record, &mut is_spared)).await;
            Box::pin(backoff::pause(work, pause)).await;
        };
        Box::pin(spare_claim(&self.policy, work, record, &mut is_spared)).await;
        ended
    }

    /// Stores what the next run needs. Returns the pause before it, unless the message leaves its slot.
    ///
    /// It takes the context, because dropping that releases the exclusive key.
    async fn prepare_rerun(
        &self,
        end: AttemptEnd,
        cx: Arc<Context>,
        work: &HandlerWork,
        start: RunStart,
    ) -> Result<Duration, RunsEnded> {
        let (delay, failure) = match self.decide_rerun(end, &cx, work, start) {
            Next::InPlace(pause) => return Ok(pause),
            Next::Retry(delay, failure) => (delay, failure),
            Next::End(ended) => {
                if let RunsEnded::GaveUp { .. } = ended {
                    cx.withdraw_lost_waits().await;
                }
                return Err(ended);
            }
        };
        if self.policy.is_job && (leaves_slot(work) || delay >= RECORDED_DELAY_MIN) {
            cx.note_failure(failure).await;
        }
        if !leaves_slot(work) {
            return Ok(delay);
        }
        // A job that parks others must keep its key's turn, and a test app waits only for the retries on its node.
        let stays = work.arrived.holds
            || self.node.transport.test_clock().is_some()
            || work.is_given_up()
            || delay > self.node.config.patience;
        if self.policy.is_job && !stays && cx.requeue(work.rerun(|reruns| reruns.failures), delay).await {
            work.reruns().lock().requeued = Some(delay);
            return Err(RunsEnded::Waits);
        }
        Err(RunsEnded::BacksOff(delay))
    }

    fn decide_rerun(&self, end: AttemptEnd, cx: &Context, work: &HandlerWork, start: RunStart) -> Next {
        let reruns = &mut *work.reruns().lock();
        if cx.got_on() {
            (reruns.failures, reruns.is_count_current) = (FailureCount::default(), true);
            (reruns.outages, reruns.stalled_since, reruns.conflicts) = (0, None, Conflicts::default());
        }
        let next = match end {
            AttemptEnd::Completed(_) | AttemptEnd::NotAdmitted => return Next::InPlace(AWAY_PAUSE),
            AttemptEnd::Failed(fault) if let Some(conflict) = fault.conflict() => {
                match reruns.conflicts.next_pause(conflict, &work.server, Waiter::Stream) {
                    Ok(pause) => Next::InPlace(pause),
                    Err(end) => self.after_failure(end.into(), cx, work, reruns, start),
                }
            }
            AttemptEnd::Postponed(delay) => self.after_postponement(delay, work, reruns),
            AttemptEnd::StoreUnavailable(fault) => self.after_store_outage(&fault, work, reruns),
            AttemptEnd::Failed(fault) => self.after_failure(fault, cx, work, reruns, start),
        };
        if let Some(metrics) = &work.endpoint().metrics
            && !matches!(next, Next::End(RunsEnded::GaveUp { .. }))
        {
            metrics.retries.add(1);
        }
        next
    }

    fn after_failure(
        &self,
        fault: Fault,
        cx: &Context,
        work: &HandlerWork,
        reruns: &mut Reruns,
        start: RunStart,
    ) -> Next {
        let (endpoint, now, step) = (work.endpoint(), self.node.transport.now_ms(), cx.failed_step(&fault));
        let (rule, tenant, step_name) =
            (endpoint.retries, work.tenant().unwrap_or_default(), step.as_deref().unwrap_or_default());
        let others = endpoint.circuit.change(|state| state.successes(tenant, step_name));
        reruns.failures.add(now, start.at.map(|at| at.elapsed()).unwrap_or_default(), others);
        let attempts = reruns.failures.attempts;
        let is_last =
            if rule.is_patient { reruns.failures.is_exhausted() } else { attempts >= endpoint.attempts_max };
        if fault.is_poison() || is_last {
            return self.after_last_attempt(fault, work, reruns, start);
        }
        let (error, patience) = (joined(&fault.chain()), self.node.config.patience);
        if rule.is_patient && !reruns.may_stall(Duration::ZERO) {
            let error = format!("the handler failed for longer than `patience` ({patience:?}): {error}");
            return self.give_up(Fault::new(error), attempts, work);
        }
        let least = if rule.slows_down { reruns.failures.outage_delay(patience) } else { Duration::ZERO };
        let delay =
            fault.retry_after().unwrap_or_else(|| self.node.backoff(endpoint.backoff, attempts).max(least));
        reruns.failures.delay = millis(delay);
        reruns.report(work, fault.to_string());
        let line = match rule.is_patient {
            true => endpoint.circuit.change(|state| state.failed(reruns.id, tenant, step_name, delay)),
            false => Some(FailureLine::Retry),
        };
        match line {
            Some(FailureLine::Retry) => {
                let again_in = Duration::from_millis(millis(delay)); // nobody reads nanoseconds
                cx.log(|| warn!(attempts, ?again_in, error, "a handler failed; retrying"));
            }
            Some(FailureLine::Outage) => {
                let waiting = endpoint.circuit.status().waiting;
                cx.log(|| warn!(waiting, error, "a handler keeps failing; its messages are waiting"));
            }
            None => {}
        }
        let error = reruns.error.insert(error);
        if attempts == 1
            && run_time(cx).saturating_add(delay) <= QUICK_RETRY_MAX
            && !endpoint.info.takes_batches
        {
            return Next::InPlace(delay);
        }
        Next::Retry(delay, FailedAttempt::new(step.as_deref(), attempts, error, now, delay))
    }

    /// Ends a failing message that an operator has given up.
    async fn end_by_order(&self, work: &HandlerWork, record: RecordedIn<'_>, attempts: u32) -> RunsEnded {
        let error = match (work.rerun(|reruns| reruns.error.clone()), record) {
            (None, RecordedIn::Claim(claim)) => {
                FailedAttempt::stored_error(&self.node, work.endpoint().info.name, claim.message_id).await
            }
            (error, _) => error,
        };
        let error = error.as_deref().unwrap_or("the last error is unknown");
        let fault = Fault::new(format!("an operator ended the retries: {error}"));
        self.policy.report(&work.server, &work.arrived, self.policy.final_fate(), &fault);
        RunsEnded::GaveUp { fault, attempts }
    }

    /// The handler may have failed only because its own node was not ready, so it gets one more attempt after the replay.
    fn after_last_attempt(
        &self,
        fault: Fault,
        work: &HandlerWork,
        reruns: &mut Reruns,
        start: RunStart,
    ) -> Next {
        if fault.is_poison() || !start.in_replay {
            return self.give_up(fault, reruns.failures.attempts, work);
        }
        let error = joined(&fault.chain());
        work.log(|| warn!(error, "a handler failed; retrying once the views are replayed"));
        reruns.awaits_replay = true;
        Next::InPlace(AWAY_PAUSE)
    }

    fn after_postponement(&self, delay: Duration, work: &HandlerWork, reruns: &mut Reruns) -> Next {
        let (delay, patience) = (delay.max(POSTPONEMENT_MIN), self.node.config.patience);
        if !reruns.may_stall(delay) {
            let error =
                format!("the handler postponed the message for longer than `patience` ({patience:?})");
            return self.give_up(Fault::new(error), reruns.failures.attempts, work);
        }
        if let Some(messages) = self.node.outage_lines.postponed.count() {
            work.log(|| info!(messages, ?delay, "a handler postponed a message"));
        }
        // A job that postpones itself for long has been requeued already.
        if leaves_slot(work) && !self.policy.is_job {
            Next::End(RunsEnded::BacksOff(delay))
        } else {
            Next::InPlace(delay)
        }
    }

    fn after_store_outage(&self, fault: &Fault, work: &HandlerWork, reruns: &mut Reruns) -> Next {
        reruns.outages = reruns.outages.saturating_add(1);
        let (pause, patience) = (store_backoff(reruns.outages), self.node.config.patience);
        // It waits for an upgrade, however long that takes.
        if let Some(newer) = NewerFormat::find(fault.source()) {
            self.node.newer_records.report(newer);
            return Next::InPlace(pause);
        }
        let error = joined(&fault.chain());
        if !reruns.may_stall(pause) {
            let error = format!("a store was unavailable for longer than `patience` ({patience:?}): {error}");
            return self.give_up(Fault::new(error), reruns.failures.attempts, work);
        }
        if reruns.outages >= OUTAGES_REPORTED_AT {
            reruns.report(work, error.clone());
        }
        if let Some(messages) = self.node.outage_lines.delayed.count() {
            work.log(|| warn!(messages, error, "a handler's store is unavailable; messages are delayed"));
        }
        Next::InPlace(pause)
    }

    fn give_up(&self, fault: Fault, attempts: u32, work: &HandlerWork) -> Next {
        self.policy.report(&work.server, &work.arrived, self.policy.final_fate(), &fault);
        if self.policy.on_give_up == GiveUp::Skip {
            let error = joined(&fault.chain());
            work.log(|| error!(attempts, error, "a view failed to handle an event and skipped it"));
        }
        Next::End(RunsEnded::GaveUp { fault, attempts })
    }

    /// Makes the context of a run. It is built outside the future, which it would enlarge.
    fn context(
        &self,
        work: &HandlerWork,
        record: RecordedIn<'_>,
        attempts_before: u32,
        fence: Option<Fence>,
    ) -> Arc<Context> {
        let incoming = &work.arrived.incoming;
        let mut cx = Context::new(work.server.clone(), incoming.clone(), work.endpoint().deadline(None));
        cx.set_attempts_before(attempts_before);
        cx.set_leading(fence);
        cx.set_replayed(work.arrived.replay.is_some());
        cx.set_may_repeat(
            incoming.position.is_some_and(|at| at.sequence <= self.repeats_until.load(Ordering::Relaxed)),
        );
        match record {
            RecordedIn::Claim(OwnedClaim {
                key, holder, since, attempt, message_id, fingerprint, ..
            }) => {
                cx.set_claim(holder.fence, *message_id);
                if self.policy.is_job {
                    // A replay can outlive the record of its first claim.
                    let is_first = *attempt == 1 && work.arrived.replay.is_none();
                    let is_checked = is_first && !work.endpoint().circuit.cancels(&self.node, incoming);
                    cx.set_job(*fingerprint, is_checked.then_some(*since));
                }
                cx.set_place(|| OutcomeRecord::Claim(Box::new((*key).clone())));
            }
            RecordedIn::Checkpoint(scope) => cx.set_place(|| OutcomeRecord::Checkpoint(Arc::clone(scope))),
            RecordedIn::Nothing => {}
        }
        Arc::new(cx)
    }
}

fn answered(answer: Answer, cx: &Context, work: &HandlerWork) -> RunsEnded {
    work.server.node.failing.works(work.title());
    work.count_delivered();
    // A rerun after a write conflict has all of a fixed number of attempts again.
    if let Some(reruns) = work.reruns.get().filter(|_| !work.endpoint().retries.is_patient) {
        reruns.lock().failures = FailureCount::default();
    }
    RunsEnded::Answered(answer, cx.take_staged(), cx.ended_steps(), cx.exclusive.get().cloned())
}

/// Returns `true` if the message gives up its slot between attempts. No event can pass that of a view.
fn leaves_slot(work: &HandlerWork) -> bool {
    work.endpoint().retries.is_patient && !work.endpoint().info.options.view
}

/// The time since the handler started, without its wait for a limit.
fn run_time(cx: &Context) -> Duration {
    cx.endpoint().timeout.saturating_sub(cx.remaining())
}

/// Tells the circuit if the handler completed or finished a step.
pub(super) fn report_progress(work: &HandlerWork, cx: &Context, is_completed: bool) {
    let circuit = &work.endpoint().circuit;
    if !circuit.is_engaged() || !(is_completed || cx.got_on()) {
        return;
    }
    let started = work.server.node.transport.now_ms().saturating_sub(millis(run_time(cx)));
    let (tenant, did_work) = (work.tenant().unwrap_or_default(), is_completed && !cx.only_replayed_steps());
    let got_past = |step: &str| if step.is_empty() { is_completed } else { cx.has_run_step(step) };
    let id = work.rerun(|reruns| reruns.id);
    let has_recovered = circuit.change(|state| {
        state.left(id, None);
        state.succeeded(tenant, started, did_work, got_past)
    });
    if has_recovered {
        info!(handler = work.title(), "a failing handler is succeeding again");
    }
}

/// Keeps a claim from counting as a crash.
async fn spare_claim(policy: &Policy, work: &HandlerWork, record: RecordedIn<'_>, is_spared: &mut bool) {
    if let RecordedIn::Claim(claim) = record
        && (work.endpoint().info.options.group.is_some() && work.endpoint().retries.is_patient
            || policy.counts_job_crashes)
        && !std::mem::replace(is_spared, true)
    {
        note_survived(policy, work, claim).await;
    }
}
