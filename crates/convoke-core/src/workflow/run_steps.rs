//! What every kind of step does: look for a stored result, run, and store the new result.
use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use tokio::{
    sync::{MappedMutexGuard, MutexGuard, Notify},
    time::Instant,
};
use uuid::Uuid;

use super::{
    job::record::JobRecord,
    steps_record::{FailedTries, StepsRecord, StoredStep, Unfinished},
    trail::{StepTrail, TrailStep},
    transaction::WatchedTransaction,
    turns::Ahead,
    wait::WaitTarget,
};
use crate::{
    BoxError,
    backend::{
        format::NewerFormat,
        store::{StoreError, StoreErrorKind, VersionedRecord},
    },
    base::sync::{Mutex, requeue},
    message::{MessageKind, error::joined, outcome::Fault},
    runtime::context::Context,
};

/// The largest record of all steps that a handler takes for one message. Every store accepts as much.
const RECORD_BYTES_MAX: usize = 512 * 1024;
/// The most characters of an error that are stored with an abandoned step.
const ERROR_CHARS_MAX: usize = 256;

/// The steps of a handler for one message, as one attempt sees them.
#[derive(Default)]
pub(crate) struct RunSteps {
    /// The fingerprint of the message, if it is an enqueued command.
    pub(super) job_fingerprint: Option<u128>,
    /// True if the store had no claim of the job before this one.
    pub(super) is_first_claim: bool,
    /// When the job's first claim was requested, or its record was last checked. No unseen cancellation is older.
    pub(super) checked_at: Mutex<Option<Instant>>,
    pub(super) trail: Mutex<StepTrail>,
    /// Notified when a step ends or goes idle.
    pub(super) changed: Notify,
    /// Waits take turns, so that two of them cannot pick the same event.
    pub(super) wait_turn: tokio::sync::Mutex<()>,
    /// The transaction step that is being polled. Staged messages belong to it.
    pub(super) staging_step: Mutex<Option<Arc<str>>>,
    pub(super) transactions: Mutex<Vec<WatchedTransaction>>,
    /// The first step of this attempt whose writes only the outcome commits.
    pub(super) uncommitted_step: Mutex<Option<String>>,
    /// The wire name of a message that was staged when a wait turned out to be open.
    pub(super) staged_at_wait: Mutex<Option<&'static str>>,
    /// The job's record, as this attempt last read it.
    pub(super) job_record: Mutex<Option<VersionedRecord<JobRecord>>>,
    /// True if the attempt reached its deadline while it waited for another service.
    pub(super) has_unanswered_call: AtomicBool,
    /// The record of a newer release at which a step stopped.
    newer: Mutex<Option<NewerFormat>>,
    /// True if the attempt stored the result of a step.
    got_on: AtomicBool,
    is_loaded: AtomicBool,
    cached: tokio::sync::Mutex<Option<CachedSteps>>,
}

/// The attempt's copy of the record. Its version keeps an attempt that lost its lease from overwriting its successor.
pub(super) struct CachedSteps {
    pub(super) record: VersionedRecord<StepsRecord>,
    state: CacheState,
}

#[derive(PartialEq, Eq)]
enum CacheState {
    Current,
    /// A write failed or was dropped, and may or may not have taken effect.
    Stale,
    /// Another attempt has written the record, so this one may take no further step.
    TakenOver,
}

/// A step between its first poll and its end.
pub(super) struct RunningStep<'a> {
    pub(super) cx: &'a Context,
    pub(super) name: &'a str,
    has_ended: bool,
}

/// What earlier attempts left of a step.
pub(super) enum EarlierStep {
    Finished(StoredStep),
    Abandoned(Unfinished),
    Nothing,
}

/// The error of a step.
#[derive(Debug, thiserror::Error)]
#[error("step `{step}` has no result")]
pub(super) struct NoAnswer {
    pub(super) step: String,
    pub(super) source: BoxError,
}

impl RunSteps {
    pub(crate) fn of_job(fingerprint: u128, first_claimed: Option<Instant>) -> Self {
        Self {
            job_fingerprint: Some(fingerprint),
            is_first_claim: first_claimed.is_some(),
            checked_at: Mutex::new(first_claimed),
            ..Self::default()
        }
    }

    /// Begins a new attempt in the same context, which takes the same steps again.
    pub(crate) fn begin(&self) {
        *self.trail.lock() = StepTrail::default();
        *self.newer.lock() = None;
    }

    /// The name of the transaction step that is being polled.
    pub(crate) fn staging_step(&self) -> Option<Arc<str>> {
        self.staging_step.lock().clone()
    }

    /// Reads the cached record, if the store is known to have all of it.
    pub(super) fn with_confirmed<T>(&self, read: impl FnOnce(&StepsRecord) -> T) -> Option<T> {
        let cached = self.cached.try_lock().ok()?;
        cached
            .as_ref()
            .filter(|cached| cached.state == CacheState::Current)
            .map(|cached| read(&cached.record.value))
    }

    pub(super) async fn unload(&self) {
        *self.cached.lock().await = None;
    }

    /// Reads the cached record after the attempt has ended, if it may be stored.
    pub(super) fn with_stored<T>(&self, read: impl FnOnce(&StepsRecord) -> T) -> Option<T> {
        let cached = self.cached.try_lock().ok()?;
        let CachedSteps { record, state } = cached.as_ref()?;
        (record.version().is_some() || *state == CacheState::Stale).then(|| read(&record.value))
    }
}

impl CachedSteps {
    /// Changes the record and stores it.
    pub(super) async fn save(&mut self, change: impl FnOnce(&mut StepsRecord)) -> Result<(), Fault> {
        let bytes = self.prepare(change)?;
        let saved = self.record.save_encoded(bytes).await;
        self.confirm(saved)
    }

    /// Changes the record, and encodes it for a write whose result goes to [`confirm`](Self::confirm).
    pub(super) fn prepare(&mut self, change: impl FnOnce(&mut StepsRecord)) -> Result<Bytes, Fault> {
        self.state = CacheState::Stale;
        change(&mut self.record.value);
        let bytes = self.record.encode().map_err(Fault::new)?;
        if bytes.len() > RECORD_BYTES_MAX {
            return Err(Fault::poison(
                "the results of all steps together are larger than 512 KiB: keep them in a store, and return their \
                 keys",
            ));
        }
        Ok(bytes)
    }

    pub(super) fn confirm(&mut self, written: Result<(), StoreError>) -> Result<(), Fault> {
        match written {
            Ok(()) => self.state = CacheState::Current,
            Err(error) if error.kind() == StoreErrorKind::Conflict => {
                self.state = CacheState::TakenOver;
                return Err(taken_over());
            }
            Err(error) => return Err(Fault::new(error)),
        }
        Ok(())
    }
}

impl<'a> RunningStep<'a> {
    /// Returns the stored result, or `None` if the step has to run. An abandoned step ends as it did before.
    pub(super) async fn stored(&self) -> Result<Option<StoredStep>, Fault> {
        yield_to_siblings().await;
        match self.earlier(None).await? {
            EarlierStep::Finished(step) => Ok(Some(step)),
            EarlierStep::Abandoned(how) => Err(self.repeat(how).await),
            EarlierStep::Nothing => Ok(None),
        }
    }

    /// Looks the step up. Before a new step can have an effect, this stores which steps the handler has left behind.
    ///
    /// `first_wait` is the name of the first wait for the same event and key, if this step repeats it.
    pub(super) async fn earlier(&self, first_wait: Option<&str>) -> Result<EarlierStep, Fault> {
        let (cx, name) = (self.cx, self.name);
        if !cx.may_run_again() {
            return Ok(EarlierStep::Nothing);
        }
        let mut cached = cx.lock_steps().await?;
        let earlier = self.find(&cached.record.value, first_wait);
        if matches!(earlier, EarlierStep::Nothing) {
            cx.check_store_is_writable(name)?;
            let left_behind = cx.steps().trail.lock().left_behind_by(name);
            cx.abandon_steps(&mut cached, left_behind).await?;
        }
        Ok(earlier)
    }

    fn find(&self, record: &StepsRecord, first_wait: Option<&str>) -> EarlierStep {
        let (name, mut trail) = (self.name, self.cx.steps().trail.lock());
        trail.learn_order(record);
        let (is_wait, tries) =
            trail.get(name).map_or((false, 0), |step| (step.wait.is_some(), step.failed.count()));
        let how = match (record.abandoned(name).get(tries), record.finished(name)) {
            (Some(how), _) => how,
            (None, Some(step)) => return EarlierStep::Finished(step.clone()),
            (None, None) if is_wait && record.was_passed(name, |name| trail.get(name).is_some()) => {
                // An older node answered a repeated wait like the first, and the workflow has acted on that.
                match first_wait.and_then(|first| record.finished(first)).filter(|step| step.is_legacy()) {
                    Some(first) => return EarlierStep::Finished(first.clone()),
                    None => Unfinished::Suspended,
                }
            }
            (None, None) => return EarlierStep::Nothing,
        };
        trail.change(name, |step| (step.is_replayed, step.is_abandoned) = (true, true));
        EarlierStep::Abandoned(how)
    }

    /// Ends without a result, in the given way.
    pub(super) async fn repeat(&self, how: Unfinished) -> Fault {
        match how {
            Unfinished::Dropped => {
                self.go_idle();
                pending().await
            }
            Unfinished::Suspended => {
                self.go_idle();
                Box::pin(self.let_pass(Ahead::InProgress)).await;
                Fault::waiting(format!(
                    "the handler is suspended at `{}`: propagate this with `?`",
                    self.name
                ))
            }
            Unfinished::Failed(error) => Fault::new(error),
        }
    }

    /// Stores the result.
    pub(super) async fn finish(&self, step: StoredStep) -> Result<(), Fault> {
        if self.cx.may_run_again() {
            self.lock_unfinished().await?.save(|record| self.finish_in(record, step)).await?;
            self.cx.note_progress();
        }
        Ok(())
    }

    /// Adds the result to the record, with the failed tries that led to it.
    pub(super) fn finish_in(&self, record: &mut StepsRecord, step: StoredStep) {
        let mut trail = self.cx.steps().trail.lock();
        if let Some(tries) = trail.get(self.name).and_then(TrailStep::tries_to_replay) {
            record.abandon(self.name, tries);
        }
        record.finish(self.name, step);
        trail.queue_result(self.name);
        trail.change(self.name, |step| step.has_run = true);
    }

    /// Locks the record for storing this step's result.
    pub(super) async fn lock_unfinished(&self) -> Result<MappedMutexGuard<'a, CachedSteps>, Fault> {
        let cached = self.cx.lock_steps().await?;
        match cached.record.value.finished(self.name) {
            Some(step) if !step.is_uncommitted => Err(taken_over()), // it appeared with a reload
            _ => Ok(cached),
        }
    }

    /// Records how the step ended, and passes its result on.
    pub(super) fn end<T>(mut self, result: Result<T, Fault>) -> Result<T, Fault> {
        if let Some(newer) = result.as_ref().err().and_then(|fault| NewerFormat::find(fault.source())) {
            self.cx.node_inner().newer_records.report(newer);
            *self.cx.steps().newer.lock() = Some(newer.clone());
        }
        let unfinished = result.as_ref().err().map(|fault| match fault.is_waiting() {
            true => Unfinished::Suspended,
            false => Unfinished::Failed(joined(&fault.chain()).chars().take(ERROR_CHARS_MAX).collect()),
        });
        self.cx.steps().trail.lock().end(self.name, unfinished);
        self.has_ended = true;
        result.map_err(|fault| fault.of_step(self.name))
    }
}

impl Drop for RunningStep<'_> {
    fn drop(&mut self) {
        let steps = self.cx.steps();
        if !self.has_ended {
            let mut trail = steps.trail.lock();
            trail.end(self.name, Some(Unfinished::Dropped));
            trail.change(self.name, |step| step.is_dropped_early = !steps.is_loaded.load(Ordering::Relaxed));
        }
        steps.changed.notify_waiters();
    }
}

impl Context {
    pub(super) fn begin_step<'a>(
        &'a self,
        name: &'a str,
        wait: Option<WaitTarget>,
    ) -> Result<RunningStep<'a>, Fault> {
        if let Some(replay) = self.endpoint().info.replay() {
            return Err(Fault::poison(replay.may_not("use steps")));
        }
        self.check_steps_format()?;
        self.steps().trail.lock().begin(name, wait)?;
        Ok(RunningStep { cx: self, name, has_ended: false })
    }

    /// Fails if a step of this attempt stopped at a record of a newer release. The handler may have taken that for the step's
    /// own error and gone on, so the attempt must neither take another step nor have an outcome.
    pub(crate) fn check_steps_format(&self) -> Result<(), Fault> {
        let newer = self.used_steps().and_then(|steps| steps.newer.lock().clone());
        newer.map_or(Ok(()), |newer| Err(Fault::new(StoreError::from(newer))))
    }

    /// Locks the record, and loads it if necessary.
    pub(super) async fn lock_steps(&self) -> Result<MappedMutexGuard<'_, CachedSteps>, Fault> {
        let steps = self.steps();
        let mut cached = steps.cached.lock().await;
        if cached.as_ref().is_none_or(|cached| cached.state == CacheState::Stale) {
            let record = VersionedRecord::load(&self.node_inner().stores.inbox, self.steps_scope()).await;
            *cached = Some(CachedSteps { record: record.map_err(Fault::new)?, state: CacheState::Current });
            steps.is_loaded.store(true, Ordering::Relaxed);
        }
        MutexGuard::try_map(cached, |cached| {
            cached.as_mut().filter(|cached| cached.state == CacheState::Current)
        })
        .map_err(|_| taken_over())
    }

    /// Creates the record if a step has begun and nothing is stored yet. The step may have had its effect, so a cancellation
    /// must not keep the handler from running again.
    pub(super) async fn note_begun_step(&self) {
        let mut cached = self.steps().cached.lock().await;
        let is_absent = |cached: &&mut CachedSteps| {
            cached.state == CacheState::Current && cached.record.version().is_none()
        };
        if let Some(cached) = cached.as_mut().filter(is_absent)
            && let Err(error) = cached.save(|_| {}).await
        {
            self.log(|| tracing::warn!(%error, "failed to store that a job has begun a step"));
        }
    }

    /// Stores that the handler went on without these steps.
    pub(super) async fn abandon_steps(
        &self,
        cached: &mut CachedSteps,
        mut steps: Vec<(String, FailedTries)>,
    ) -> Result<(), Fault> {
        steps.retain(|(name, tries)| cached.record.value.abandoned(name).count() < tries.count());
        for (name, _) in &steps {
            let mut trail = self.steps().trail.lock();
            if trail.get(name).is_some_and(|step| step.is_dropped_early)
                && cached.record.value.finished(name).is_some()
            {
                return Err(Fault::away(format!(
                    "step `{name}` finished in an earlier attempt, but was dropped before the store returned its result"
                )));
            }
            trail.change(name, |step| step.is_abandoned = true);
        }
        if steps.is_empty() {
            return Ok(());
        }
        cached.save(|record| steps.into_iter().for_each(|(name, tries)| record.abandon(&name, tries))).await
    }

    /// Fails if storing a step would wait for the handler's own transaction.
    fn check_store_is_writable(&self, step: &str) -> Result<(), Fault> {
        if self.node_inner().stores.inbox.has_one_writer() && !self.open_transactions().is_empty() {
            return Err(Fault::poison(format!(
                "step `{step}` cannot be stored while the handler has a transaction open, because the database has one \
                 writer: use `cx.transaction` instead of a `Tx` argument"
            )));
        }
        Ok(())
    }

    /// The ID of a step, which is the same in every attempt.
    pub(crate) fn step_id(&self, name: &str) -> Uuid {
        self.derived_id(&format!("{}/{name}", self.steps_owner()), 0)
    }

    /// The command's name, because its handler may be renamed. An event has several handlers, so there it is the handler's
    /// name, with the node's if every node runs it.
    fn steps_owner(&self) -> String {
        match (self.kind(), self.endpoint().info.options.group) {
            (MessageKind::Event, None) => format!("{}@{}", self.handler(), self.node()),
            (MessageKind::Event, Some(_)) => self.handler().to_owned(),
            _ => self.name().to_owned(),
        }
    }

    pub(crate) fn steps_scope(&self) -> String {
        let identity = &self.node_inner().identity;
        identity.steps_scope(&identity.service, &self.steps_owner(), self.id())
    }

    /// Returns `true` if the handler may run again for this message: it came from a stream, or holds a claim.
    pub(crate) fn may_run_again(&self) -> bool {
        self.is_stored() || self.fence().is_some()
    }

    pub(super) fn note_progress(&self) {
        self.steps().got_on.store(true, Ordering::Relaxed);
    }

    /// Returns `true` if this attempt finished a step, and so got further than the one before.
    pub(crate) fn got_on(&self) -> bool {
        self.used_steps().is_some_and(|steps| steps.got_on.load(Ordering::Relaxed))
    }

    /// The step at which this attempt failed or timed out.
    pub(crate) fn failed_step(&self, fault: &Fault) -> Option<String> {
        let in_trail = || self.used_steps()?.trail.lock().last_failed().map(str::to_owned);
        fault.step().map(str::to_owned).or_else(in_trail)
    }

    /// Returns `true` if this attempt ran the step to its result. A stored result says nothing about the step's dependency.
    pub(crate) fn has_run_step(&self, name: &str) -> bool {
        self.used_steps().is_some_and(|steps| steps.trail.lock().get(name).is_some_and(|step| step.has_run))
    }

    /// Returns `true` if this attempt used stored results, and finished no new step.
    pub(crate) fn only_replayed_steps(&self) -> bool {
        !self.got_on() && self.used_steps().is_some_and(|steps| steps.trail.lock().has_stored_results())
    }
}

/// Lets the other branches of a `join!` or `select!` be polled once.
///
/// Every step starts with this. Otherwise a step that is ready immediately could end before its siblings have begun, and the
/// trail would show them one after the other, or not at all.
pub(super) async fn yield_to_siblings() {
    requeue().await;
}

fn taken_over() -> Fault {
    Fault::new("another attempt of this handler has taken over")
}
