//! Runs a handler until it succeeds or its retries are exhausted.
use std::{
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{GiveUp, HandlerWork, Policy, survival::note_survived};
use crate::{
    backend::{coordinator::leadership::Fence, format::NewerFormat},
    base::clock::millis,
    handler::behavior::{Answer, Delivered, Delivery},
    message::{error::joined, outcome::Fault},
    runtime::{
        circuit::{HandlerCircuit, Stage, TrackedMessage, Verdict},
        claim::{Conflicts, OwnedClaim, Waiter},
        context::{Context, OutcomeRecord},
        dispatch::AttemptEnd,
        limits::ExclusiveKey,
        node::NodeInner,
        shared::{AWAY_PAUSE, store_backoff},
        staging::StagedMessages,
    },
    workflow::{EndedSteps, FailedRun},
};

/// The shortest delay of a postponed message, so that a delay of zero is not a busy loop.
const POSTPONEMENT_MIN: Duration = Duration::from_millis(100);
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

/// The pause before the next run, or the end of all runs.
type Next = ControlFlow<RunsEnded, Duration>;

/// The end of a handler's runs.
pub(super) enum RunsEnded {
    /// The handler answered, staged this, and had these steps. Its exclusive key is held until the commit.
    Answered(Answer, StagedMessages, Option<EndedSteps>, Option<Arc<ExclusiveKey>>),
    /// The message is not tried again, for this reason.
    GaveUp { fault: Fault, attempts: u32 },
    /// The handler waits for an event, and its command comes again.
    Waits,
    /// The message is nacked. The node is stopping, has lost the leadership that the handler needs, or has no room for a wait.
    Stopping,
}

/// The runs of a message that have ended without an outcome on this node.
pub(super) struct Reruns<'a> {
    tracked: TrackedMessage<'a>,
    /// The failed runs.
    attempts: u32,
    /// The runs that met an unavailable store.
    outages: u32,
    /// Since when the message has been waiting for a dependency without making progress, on its circuit's clock.
    stalled_since: Option<Instant>,
    /// True once the claim is known not to have crashed the node.
    has_survived: bool,
    /// True if the latest run began while the node rejected commands and queries, because it was replaying its views.
    began_in_replay: bool,
    /// True if the next run waits for the end of that replay.
    awaits_replay: bool,
    /// The conflicts of statements and steps. Those of the last commit are counted where it is made.
    conflicts: Conflicts,
}

impl<'a> Reruns<'a> {
    pub(super) fn new(work: &'a HandlerWork) -> Self {
        Self {
            tracked: TrackedMessage::new(&work.server, &work.arrived.incoming),
            attempts: 0,
            outages: 0,
            stalled_since: None,
            has_survived: false,
            began_in_replay: false,
            awaits_replay: false,
            conflicts: Conflicts::default(),
        }
    }

    /// Keeps the runs for the next claim. The wait for that claim must not hold up other messages.
    pub(super) fn interrupt(mut self) -> Box<Self> {
        self.tracked.leave_queue();
        self.has_survived = false;
        Box::new(self)
    }

    fn stalled_for(&self, circuit: &HandlerCircuit) -> Duration {
        self.stalled_since.map(|since| circuit.clock() - since).unwrap_or_default()
    }

    /// Returns `true` if the message may stall for `delay` more.
    fn may_stall(&mut self, delay: Duration, work: &HandlerWork) -> bool {
        let now = work.endpoint().circuit.clock();
        (now - *self.stalled_since.get_or_insert(now)).saturating_add(delay)
            <= work.server.node.config.patience
    }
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
    /// Runs the handler until it returns an outcome or its attempts are used up. Only runs that faulted are attempts.
    /// Under a claim, each run sees the message ID of the key's first claim.
    pub(super) async fn run(&self, work: &HandlerWork, record: RecordedIn<'_>) -> RunsEnded {
        self.resume(work, record, &mut Reruns::new(work)).await
    }

    /// Like [`run`](Self::run), after the runs in `reruns`.
    pub(super) async fn resume(
        &self,
        work: &HandlerWork,
        record: RecordedIn<'_>,
        reruns: &mut Reruns<'_>,
    ) -> RunsEnded {
        let (node, endpoint) = (&self.node, work.endpoint());
        while !node.is_stopping() && reruns.tracked.turn(Stage::Attempt).await {
            reruns.began_in_replay = node.is_replaying() && !endpoint.info.options.view;
            if endpoint.admit_run(node).is_err() || (reruns.awaits_replay && reruns.began_in_replay) {
                reruns.tracked.end_attempt(false);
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
            let cx = self.context(work, record, reruns.attempts, fence);
            let witness = if let RecordedIn::Claim(claim) = record { Some(claim.witness(&cx)) } else { None };
            let delivered = endpoint.run(node, Delivery { body: work.body.clone(), cx: cx.clone() }).await;
            drop(witness);
            report_progress(reruns, &cx, &delivered);
            let delivered = match delivered {
                // It was cancelled, which is not an attempt.
                Err(_) if fence.is_some_and(|fence| !node.leads_in(fence.term)) => {
                    return RunsEnded::Stopping;
                }
                Err(error) => {
                    match Box::pin(cx.end_failed_run(error, reruns.stalled_for(&endpoint.circuit))).await {
                        FailedRun::Failed(error) => Err(error),
                        FailedRun::RunAgain => continue,
                        FailedRun::Suspended => return RunsEnded::Waits,
                        FailedRun::HandBack => return RunsEnded::Stopping,
                    }
                }
                answered => answered,
            };
            let next = match AttemptEnd::of(delivered, &cx) {
                AttemptEnd::Completed(answer) => {
                    node.failing.works(work.title());
                    work.count_delivered();
                    if answer.is_rejected() {
                        reruns.tracked.end_attempt(true);
                        Box::pin(cx.withdraw_lost_waits()).await;
                    }
                    return RunsEnded::Answered(
                        answer,
                        cx.take_staged(),
                        cx.ended_steps(),
                        cx.exclusive.get().cloned(),
                    );
                }
                end => self.decide_rerun(end, &cx, work, reruns),
            };
            if let ControlFlow::Break(RunsEnded::GaveUp { .. }) = next {
                Box::pin(cx.withdraw_lost_waits()).await;
            }
            drop(cx); // releases the exclusive key
            let pause = match next {
                ControlFlow::Continue(pause) => pause,
                ControlFlow::Break(ended) => return ended,
            };
            if let RecordedIn::Claim(claim) = record {
                claim.note_lease_kept();
            }
            Box::pin(spare_claim(&self.policy, work, record, reruns)).await;
            Box::pin(node.backoff_pause(work.title(), pause)).await;
        }
        Box::pin(spare_claim(&self.policy, work, record, reruns)).await;
        RunsEnded::Stopping
    }

    fn decide_rerun(
        &self,
        end: AttemptEnd,
        cx: &Context,
        work: &HandlerWork,
        reruns: &mut Reruns<'_>,
    ) -> Next {
        if cx.got_on() {
            (reruns.attempts, reruns.outages, reruns.stalled_since) = (0, 0, None);
            reruns.conflicts = Conflicts::default();
        }
        let next = match end {
            AttemptEnd::Completed(_) | AttemptEnd::NotAdmitted => {
                reruns.tracked.end_attempt(false);
                return ControlFlow::Continue(AWAY_PAUSE);
            }
            AttemptEnd::Failed(fault) if let Some(conflict) = fault.conflict() => {
                match reruns.conflicts.next_pause(conflict, &work.server, Waiter::Stream) {
                    Ok(pause) => ControlFlow::Continue(pause),
                    Err(end) => self.after_failure(end.into(), cx, work, reruns),
                }
            }
            AttemptEnd::Postponed(delay) => self.after_postponement(delay, work, reruns),
            AttemptEnd::StoreUnavailable(fault) => self.after_store_outage(&fault, work, reruns),
            AttemptEnd::Failed(fault) => self.after_failure(fault, cx, work, reruns),
        };
        reruns.tracked.end_attempt(true);
        if let (ControlFlow::Continue(_), Some(metrics)) = (&next, &work.endpoint().metrics) {
            metrics.retries.add(1);
        }
        next
    }

    fn after_failure(&self, fault: Fault, cx: &Context, work: &HandlerWork, reruns: &mut Reruns<'_>) -> Next {
        reruns.attempts = reruns.attempts.saturating_add(1);
        let (endpoint, attempts, is_patient) =
            (work.endpoint(), reruns.attempts, reruns.tracked.is_patient());
        if fault.is_poison() || (!is_patient && attempts >= endpoint.attempts_max) {
            return self.after_last_attempt(fault, work, reruns);
        }
        let (error, patience) = (joined(&fault.chain()), self.node.config.patience);
        if is_patient && !reruns.may_stall(Duration::ZERO, work) {
            let error = format!("the handler failed for longer than `patience` ({patience:?}): {error}");
            return self.give_up(Fault::new(error), attempts, work);
        }
        let pause = fault.retry_after().unwrap_or_else(|| self.node.backoff(endpoint.backoff, attempts));
        match reruns.tracked.failed(work.arrived.shown(), cx.failed_step(&fault), fault.to_string()) {
            Verdict::Exhausted => return self.after_last_attempt(fault, work, reruns),
            Verdict::Retry => {
                let again_in = Duration::from_millis(millis(pause)); // nobody reads nanoseconds
                cx.log(|| warn!(attempts, ?again_in, error, "a handler failed; retrying"));
            }
            Verdict::Outage { is_log_due: true } => {
                let waiting = endpoint.circuit.status().waiting;
                cx.log(|| warn!(waiting, error, "a handler keeps failing; its messages are waiting"));
            }
            Verdict::Outage { is_log_due: false } => {}
        }
        ControlFlow::Continue(pause)
    }

    /// The handler may have failed only because its own node was not ready, so it gets one more attempt after the replay.
    fn after_last_attempt(&self, fault: Fault, work: &HandlerWork, reruns: &mut Reruns<'_>) -> Next {
        if fault.is_poison() || !reruns.began_in_replay {
            return self.give_up(fault, reruns.attempts, work);
        }
        let error = joined(&fault.chain());
        work.log(|| warn!(error, "a handler failed; retrying once the views are replayed"));
        reruns.awaits_replay = true;
        ControlFlow::Continue(AWAY_PAUSE)
    }

    fn after_postponement(&self, delay: Duration, work: &HandlerWork, reruns: &mut Reruns<'_>) -> Next {
        let (delay, patience) = (delay.max(POSTPONEMENT_MIN), self.node.config.patience);
        if !reruns.may_stall(delay, work) {
            let error =
                format!("the handler postponed the message for longer than `patience` ({patience:?})");
            return self.give_up(Fault::new(error), reruns.attempts, work);
        }
        if let Some(messages) = self.node.outage_lines.postponed.count() {
            work.log(|| info!(messages, ?delay, "a handler postponed a message"));
        }
        ControlFlow::Continue(delay)
    }

    fn after_store_outage(&self, fault: &Fault, work: &HandlerWork, reruns: &mut Reruns<'_>) -> Next {
        reruns.outages = reruns.outages.saturating_add(1);
        let (pause, patience) = (store_backoff(reruns.outages), self.node.config.patience);
        // It waits for an upgrade, however long that takes.
        if let Some(newer) = NewerFormat::find(fault.source()) {
            self.node.newer_records.report(newer);
            return ControlFlow::Continue(pause);
        }
        let error = joined(&fault.chain());
        if !reruns.may_stall(pause, work) {
            let error = format!("a store was unavailable for longer than `patience` ({patience:?}): {error}");
            return self.give_up(Fault::new(error), reruns.attempts, work);
        }
        if reruns.outages >= OUTAGES_REPORTED_AT {
            reruns.tracked.report_failure(work.arrived.shown(), None, error.clone());
        }
        if let Some(messages) = self.node.outage_lines.delayed.count() {
            work.log(|| warn!(messages, error, "a handler's store is unavailable; messages are delayed"));
        }
        ControlFlow::Continue(pause)
    }

    fn give_up(&self, fault: Fault, attempts: u32, work: &HandlerWork) -> Next {
        self.policy.report(&work.server, &work.arrived, self.policy.final_fate(), &fault);
        if self.policy.on_give_up == GiveUp::Skip {
            let error = joined(&fault.chain());
            work.log(|| error!(attempts, error, "a view failed to handle an event and skipped it"));
        }
        ControlFlow::Break(RunsEnded::GaveUp { fault, attempts })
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
                    cx.set_job(*fingerprint, is_first.then_some(*since));
                }
                cx.set_place(|| OutcomeRecord::Claim(Box::new((*key).clone())));
            }
            RecordedIn::Checkpoint(scope) => cx.set_place(|| OutcomeRecord::Checkpoint(Arc::clone(scope))),
            RecordedIn::Nothing => {}
        }
        Arc::new(cx)
    }
}

/// Tells the circuit if the handler completed or finished a step. A tick that a later one replaced has done neither.
fn report_progress(reruns: &Reruns<'_>, cx: &Context, delivered: &Delivered) {
    let is_completed =
        cx.attempt() > reruns.attempts && delivered.as_ref().is_ok_and(|answer| !answer.is_rejected());
    if is_completed || cx.got_on() {
        reruns.tracked.progressed(cx, is_completed);
    }
}

/// Keeps a claim from counting as a crash.
async fn spare_claim(policy: &Policy, work: &HandlerWork, record: RecordedIn<'_>, reruns: &mut Reruns<'_>) {
    if let RecordedIn::Claim(claim) = record
        && (work.endpoint().info.options.group.is_some() && reruns.tracked.is_patient()
            || policy.counts_job_crashes)
        && !std::mem::replace(&mut reruns.has_survived, true)
    {
        note_survived(policy, work, claim).await;
    }
}
