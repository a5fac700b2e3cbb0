//! The order in which the steps of one attempt began and ended.
//!
//! A step can end without a result: a wait is still open, `select!` or `timeout` drops it, or it fails. If the handler then
//! begins a new step, it has chosen a branch that depends on the missing result. The step is *abandoned*, and must end in the
//! same way in every later attempt.
//!
//! Under `join!`, the new step may belong to an unrelated branch. The handler then returns the abandoned step's error after
//! all, which *reopens* the step.
//!
//! A step that ended without a result may be tried again under the same name. Its tries are counted.
use std::{
    collections::{HashMap, VecDeque},
    task::Waker,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    steps_record::{FailedTries, StepsRecord, Unfinished},
    turns::Ahead,
    wait::WaitTarget,
};
use crate::message::outcome::Fault;

/// The longest retry loop whose failures are stored with the result that ends it. Replaying them repeats the loop's pauses, which
/// must not use up the handler's timeout.
const RETRIES_REPLAYED_MAX: Duration = Duration::from_secs(5);

/// The steps of one attempt.
#[derive(Default)]
pub(super) struct StepTrail {
    /// Advances whenever a step begins or ends.
    clock: u32,
    /// How often each kind of unnamed step was created.
    counts: HashMap<String, u32>,
    steps: HashMap<String, TrailStep>,
    /// Advances whenever a step begins, goes idle, or ends without having been idle.
    activity: u64,
    /// Advances whenever a step is polled.
    polls: u64,
    /// The steps whose stored results the handler has yet to receive, oldest first. `None` until the record is read.
    unreturned: Option<VecDeque<String>>,
}

/// What one attempt knows about one step.
pub(super) struct TrailStep {
    begun: u32,
    /// `u32::MAX` while the step runs.
    ended: u32,
    unfinished: Option<Unfinished>,
    /// What the step waits for, if it is a wait.
    pub(super) wait: Option<WaitTarget>,
    /// The earlier tries of this name in this attempt.
    pub(super) failed: FailedTries,
    first_tried: Instant,
    /// The time from the start of the first try to the start of this one.
    retried_for: Duration,
    /// The number of the latest poll, and its waker.
    polled: Option<(u64, Waker)>,
    /// True while the step is being polled, which includes the polls of steps in its closure.
    pub(super) is_in_poll: bool,
    /// True if the step gets no result in this attempt, but has not ended yet.
    is_idle: bool,
    /// True if the step did not run, because an earlier attempt abandoned it.
    pub(super) is_replayed: bool,
    pub(super) is_abandoned: bool,
    /// True if the step was dropped before the attempt could know whether it has a stored result.
    pub(super) is_dropped_early: bool,
    /// True if the step got its result in this attempt, and not from the record.
    pub(super) has_run: bool,
}

impl TrailStep {
    /// The earlier tries that later attempts should repeat before they return this try's result.
    pub(super) fn tries_to_replay(&self) -> Option<FailedTries> {
        (self.failed.count() > 0 && self.retried_for <= RETRIES_REPLAYED_MAX).then(|| self.failed.clone())
    }

    /// All tries so far, if the latest has ended without a result.
    fn failed_tries(&self) -> Option<FailedTries> {
        Some(self.failed.clone().and(self.unfinished.clone()?))
    }

    fn is_answered(&self) -> bool {
        self.ended != u32::MAX && self.unfinished.is_none()
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.begun < other.ended && other.begun < self.ended
    }
}

impl StepTrail {
    /// Counts another step of this kind, and returns its number, starting at 1.
    pub(super) fn number(&mut self, kind: &str) -> u32 {
        let count = self.counts.entry(kind.to_owned()).or_default();
        *count += 1;
        *count
    }

    pub(super) fn begin(&mut self, name: &str, wait: Option<WaitTarget>) -> Result<(), Fault> {
        let before = self.steps.get(name);
        if before.is_some_and(|step| step.unfinished.is_none()) {
            return Err(Fault::poison(format!(
                "two steps of one handler are named `{name}`, so the second would get the result of the first: give \
                 each a unique name"
            )));
        }
        self.clock += 1;
        self.activity += 1;
        let first_tried = before.map_or_else(Instant::now, |step| step.first_tried);
        let step = TrailStep {
            begun: self.clock,
            ended: u32::MAX,
            unfinished: None,
            wait,
            failed: before.and_then(TrailStep::failed_tries).unwrap_or_default(),
            first_tried,
            retried_for: first_tried.elapsed(),
            polled: None,
            is_in_poll: false,
            is_idle: false,
            is_replayed: false,
            is_abandoned: false,
            is_dropped_early: false,
            has_run: false,
        };
        self.steps.insert(name.to_owned(), step);
        Ok(())
    }

    pub(super) fn end(&mut self, name: &str, unfinished: Option<Unfinished>) {
        self.clock += 1;
        if let Some(step) = self.steps.get_mut(name) {
            // A try that is replayed as failed leaves the stored result to a later try.
            if let Some(unreturned) = self.unreturned.as_mut().filter(|_| !step.is_replayed) {
                unreturned.retain(|other| other != name);
            }
            self.activity += u64::from(!step.is_idle || unfinished.is_none());
            (step.ended, step.unfinished, step.polled) = (self.clock, unfinished, None);
        }
    }

    /// Takes the order of the stored results from the record, the first time that it is read.
    pub(super) fn learn_order(&mut self, record: &StepsRecord) {
        self.unreturned.get_or_insert_with(|| {
            let ordered = record.history().into_iter().filter(|(_, at)| at.is_some());
            ordered.map(|(name, _)| name.to_owned()).collect()
        });
    }

    /// Puts a new result behind all others.
    pub(super) fn queue_result(&mut self, name: &str) {
        let unreturned = self.unreturned.get_or_insert_default();
        unreturned.retain(|other| other != name);
        unreturned.push_back(name.to_owned());
    }

    /// Returns `true` if this step's result has a place in the order, and it is not the first. Older nodes stored no order.
    pub(super) fn is_behind(&self, name: &str) -> bool {
        !self.is_next(name) && self.unreturned.iter().flatten().any(|other| other == name)
    }

    /// Returns `true` if this step's result is the oldest that the handler has yet to receive.
    pub(super) fn is_next(&self, name: &str) -> bool {
        self.unreturned.as_ref().and_then(VecDeque::front).is_none_or(|first| first == name)
    }

    pub(super) fn activity(&self) -> u64 {
        self.activity
    }

    pub(super) fn enter_poll(&mut self, name: &str, waker: &Waker) {
        self.polls += 1;
        if let Some(step) = self.steps.get_mut(name) {
            (step.polled, step.is_in_poll) = (Some((self.polls, waker.clone())), true);
        }
    }

    /// Marks the step that is being polled as idle, and the steps whose closures it runs in.
    pub(super) fn go_idle(&mut self) {
        self.activity += 1;
        self.steps.values_mut().filter(|step| step.is_in_poll).for_each(|step| step.is_idle = true);
    }

    /// Wakes the running steps that go before `name`. Returns the number of the latest poll, or `None` if there are none.
    pub(super) fn wake(&self, name: &str, ahead: Ahead) -> Option<u64> {
        let running = self.running_ahead(name, ahead);
        for (_, waker) in &running {
            waker.wake_by_ref();
        }
        (!running.is_empty()).then_some(self.polls)
    }

    /// Returns `true` if a running step that goes before `name` was polled after this poll.
    pub(super) fn was_polled_since(&self, name: &str, ahead: Ahead, poll: u64) -> bool {
        self.running_ahead(name, ahead).iter().any(|(latest, _)| *latest > poll)
    }

    fn running_ahead(&self, name: &str, ahead: Ahead) -> Vec<&(u64, Waker)> {
        let steps: Vec<_> = match ahead {
            Ahead::InProgress => self.steps.values().collect(),
            Ahead::EarlierResults => {
                let unreturned = || self.unreturned.iter().flatten();
                let place = unreturned().position(|other| other == name).unwrap_or(0);
                unreturned().take(place).filter_map(|other| self.steps.get(other)).collect()
            }
        };
        let running = steps.into_iter().filter(|step| !step.is_idle && !step.is_in_poll);
        running.filter_map(|step| step.polled.as_ref()).collect()
    }

    pub(super) fn get(&self, name: &str) -> Option<&TrailStep> {
        self.steps.get(name)
    }

    pub(super) fn change(&mut self, name: &str, change: impl FnOnce(&mut TrailStep)) {
        if let Some(step) = self.steps.get_mut(name) {
            change(step);
        }
    }

    /// Returns `true` if a step returned the result of an earlier attempt.
    pub(super) fn has_stored_results(&self) -> bool {
        self.steps.values().any(|step| step.is_answered() && !step.has_run)
    }

    /// The latest step that ran and ended without a result, other than a wait.
    pub(super) fn last_failed(&self) -> Option<&str> {
        let has_failed = |step: &TrailStep| step.wait.is_none() && !step.is_replayed && !step.is_answered();
        let failed = self.steps.iter().filter(|(_, step)| has_failed(step));
        failed.max_by_key(|(_, step)| step.begun).map(|(name, _)| name.as_str())
    }

    /// The steps that the handler leaves behind by beginning the step `name`.
    pub(super) fn left_behind_by(&self, name: &str) -> Vec<(String, FailedTries)> {
        let Some(next) = self.steps.get(name) else { return Vec::new() };
        self.unfinished(|step, how| {
            // Open waits in a row are waits for the same moment, unless one of them was answered.
            let is_still_awaited =
                next.wait.is_some() && *how == Unfinished::Suspended && !self.has_lost(step);
            step.ended < next.begun && !is_still_awaited
        })
    }

    /// The open waits that have lost to another wait.
    pub(super) fn lost_waits(&self) -> Vec<(String, FailedTries)> {
        self.unfinished(|step, _| step.wait.is_some() && self.has_lost(step))
    }

    /// The abandoned steps that the handler turns out to need, because it returned the error of the step `cause`. An error
    /// of no step may wrap that of any failed step.
    pub(super) fn needed_after(&self, cause: Option<&str>) -> Vec<String> {
        let is_cause = |name: &str, step: &TrailStep| match cause {
            Some(cause) => name == cause,
            None => step.wait.is_none() && matches!(step.unfinished, Some(Unfinished::Failed(_))),
        };
        let causes = self.steps.iter().filter(|(name, step)| is_cause(name, step));
        let causes: Vec<_> = causes.map(|(_, step)| step).collect();
        let is_needed_with = |step: &TrailStep, cause: &TrailStep| {
            let is_sibling = if step.wait.is_some() { !self.has_lost(step) } else { cause.wait.is_none() };
            step.begun == cause.begun || (step.overlaps(cause) && is_sibling)
        };
        let abandoned = self.steps.iter().filter(|(_, step)| step.is_abandoned);
        let needed = abandoned.filter(|(_, step)| causes.iter().any(|cause| is_needed_with(step, cause)));
        needed.map(|(name, _)| name.clone()).collect()
    }

    /// The waits without a result, in the order in which they began, each with whether it is abandoned.
    pub(super) fn unanswered_waits(&self) -> Vec<(WaitTarget, bool)> {
        let mut steps: Vec<_> = self.steps.values().filter(|step| !step.is_answered()).collect();
        steps.sort_unstable_by_key(|step| step.begun);
        steps.into_iter().filter_map(|step| Some((step.wait.clone()?, step.is_abandoned))).collect()
    }

    /// The waits that are abandoned or have lost to another wait.
    pub(super) fn waits_left_behind(&self) -> Vec<WaitTarget> {
        let is_left = |step: &&TrailStep| !step.is_answered() && (step.is_abandoned || self.has_lost(step));
        self.steps.values().filter(is_left).filter_map(|step| step.wait.clone()).collect()
    }

    /// Returns `true` if another wait was answered after this one began.
    fn has_lost(&self, wait: &TrailStep) -> bool {
        self.steps.values().any(|step| step.wait.is_some() && step.is_answered() && step.ended > wait.begun)
    }

    fn unfinished(&self, include: impl Fn(&TrailStep, &Unfinished) -> bool) -> Vec<(String, FailedTries)> {
        let steps =
            self.steps.iter().filter_map(|(name, step)| Some((name, step, step.unfinished.as_ref()?)));
        let steps = steps.filter(|(_, step, how)| include(step, how));
        steps.filter_map(|(name, step, _)| Some((name.clone(), step.failed_tries()?))).collect()
    }
}
