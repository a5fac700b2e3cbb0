//! Decides which of a handler's messages may start, and when.
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{sync::Notify, time::Instant};

use super::failing::FailingMessage;
use crate::base::{clock, test_clock::TestClock};

/// The circuit opens when this many messages have failed without a success. Fewer are only slowed by their own backoff.
const OPENS_AT: u32 = 5;
/// Retries count towards that only after this long, because a few bad messages on a busy handler often fail in a row.
const RETRIES_COUNT_AFTER: Duration = Duration::from_secs(2);
/// A handler whose circuit is not open is reported as failing after this long without a success.
const FAILING_AFTER: Duration = Duration::from_secs(30);
/// The shortest time between the starts of two trials.
const TRIAL_EVERY: Duration = Duration::from_secs(1);
/// A trial that is still running delays the next one by this much more. It may be slow, or wait for a key or a rate.
const RUNNING_TRIAL_DELAYS: Duration = Duration::from_secs(4);
/// Counted failures are forgotten after an outage of this length, so that rare successes in a long one do not add up.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);
/// After an outage, concurrency doubles with each round of successes, and at least this often.
const DOUBLES_EVERY: Duration = Duration::from_secs(3);
/// The concurrency at which the circuit closes, as a power of two.
const DOUBLINGS: u32 = 8;
/// The most overdue messages that are dead-lettered to make room, until an attempt succeeds.
const EVICTIONS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct CircuitState {
    pub(super) test_clock: Option<Arc<TestClock>>,
    /// The reason for the pause, and its start.
    pub(super) paused: Option<(Arc<str>, Instant)>,
    /// The length of all earlier pauses.
    paused_for: Duration,
    pub(super) is_held: bool,
    phase: Phase,
    /// The running attempts that started while the circuit was not closed.
    running: usize,
    /// Limited by the handler's messages in flight, as is `failing`.
    pub(super) waiters: Vec<WaitingMessage>,
    pub(super) failing: BTreeMap<u64, FailingMessage>,
    streak: Option<FailureStreak>,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Closed,
    /// Only trials run. Each [`Stage`] lets a message pass at its instant.
    Open([Instant; 2]),
    Recovering {
        since: Instant,
        successes: usize,
    },
}

/// What a message waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Taking its claim. Another node may hold that for long, so the message does not occupy the trial meanwhile.
    Claim,
    Attempt,
}

#[derive(Debug)]
pub(super) struct WaitingMessage {
    pub(super) id: u64,
    pub(super) stage: Stage,
    /// Its earlier runs on this node.
    pub(super) runs: u32,
    pub(super) position: u64,
    pub(super) stored: Option<SystemTime>,
    pub(super) wake: Arc<Notify>,
}

/// The failures since the last success.
#[derive(Debug)]
struct FailureStreak {
    since: Instant,
    since_wall: SystemTime,
    messages: u32,
    evictions: u32,
    logged: Option<Instant>,
}

impl CircuitState {
    /// The current time, plus what a test has skipped.
    pub(super) fn now(&self) -> Instant {
        let now = Instant::now();
        self.test_clock.as_ref().and_then(|clock| now.checked_add(clock.skipped())).unwrap_or(now)
    }

    pub(super) fn set_paused(&mut self, reason: Option<Arc<str>>) {
        let since = self.paused.take().map_or_else(|| self.now(), |(_, since)| since);
        match reason {
            Some(reason) => self.paused = Some((reason, since)),
            None => self.paused_for += self.now() - since,
        }
    }

    pub(super) fn clock(&self) -> Instant {
        self.paused.as_ref().map_or_else(|| self.now(), |(_, since)| *since) - self.paused_for
    }

    fn is_stopped(&self) -> bool {
        self.paused.is_some() || self.is_held
    }

    fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed)
    }

    fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open(_))
    }

    /// Returns `true` if a message must queue before it starts.
    pub(super) fn has_queue(&self) -> bool {
        self.is_stopped() || !self.is_closed() || !self.waiters.is_empty()
    }

    pub(super) fn is_engaged(&self) -> bool {
        self.has_queue() || !self.failing.is_empty()
    }

    pub(super) fn failing_since(&self) -> Option<SystemTime> {
        let streak = self.streak.as_ref()?;
        (self.is_open() || self.clock() - streak.since >= FAILING_AFTER).then_some(streak.since_wall)
    }

    pub(super) fn last_failed(&self) -> Option<&FailingMessage> {
        self.failing.values().max_by_key(|message| message.failure)
    }

    /// An open circuit needs one untried job at a time, because all those that have failed may be bad.
    pub(super) fn job_room(&self) -> Option<usize> {
        if self.is_stopped() {
            return Some(0);
        }
        self.is_open().then(|| usize::from(self.waiters.iter().all(|waiter| waiter.runs > 0)))
    }

    /// The next message of a stage. Among untried ones, a trial takes the newest, which is not behind a backlog of bad ones.
    pub(super) fn first(&self, stage: Stage) -> Option<&WaitingMessage> {
        self.waiters.iter().filter(|waiter| waiter.stage == stage).min_by_key(|waiter| match self.phase {
            Phase::Closed => (0, waiter.position),
            Phase::Open(_) => (waiter.runs, u64::MAX - waiter.position),
            Phase::Recovering { .. } => (waiter.runs, waiter.position),
        })
    }

    /// The time at which the first message of a stage should look again or, if it has come, may pass. `None` if it must wait
    /// for a change.
    pub(super) fn opens_at(&self, stage: Stage, now: Instant) -> Option<Instant> {
        match (&self.phase, stage) {
            _ if self.is_stopped() => None,
            (Phase::Open(next), Stage::Claim) => {
                self.first(Stage::Attempt).is_none_or(|first| first.runs > 0).then_some(next[stage as usize])
            }
            (Phase::Open(next), Stage::Attempt) => {
                Some(next[stage as usize] + RUNNING_TRIAL_DELAYS * u32::from(self.running > 0))
            }
            (_, Stage::Attempt) if self.recovery_limit().is_some_and(|limit| self.running >= limit) => {
                Some(now + TRIAL_EVERY)
            }
            _ => Some(now),
        }
    }

    /// The concurrency that is allowed after an outage, until that has reached its end.
    fn recovery_limit(&self) -> Option<usize> {
        let Phase::Recovering { since, successes } = self.phase else { return None };
        let doublings = 1 + (self.clock() - since).as_secs() / DOUBLES_EVERY.as_secs();
        let limit = (successes + 1).max(1 << doublings.min(DOUBLINGS.into()));
        (limit < 1 << DOUBLINGS).then_some(limit)
    }

    /// Lets a waiting message pass. Returns `true` if it must call [`end_attempt`](Self::end_attempt).
    pub(super) fn pass(&mut self, id: u64, stage: Stage, now: Instant) -> bool {
        self.waiters.retain(|waiter| waiter.id != id);
        if let Phase::Open(next) = &mut self.phase {
            next[stage as usize] = now + TRIAL_EVERY;
        }
        let is_limited = stage == Stage::Attempt && !self.is_closed();
        self.running += usize::from(is_limited);
        is_limited
    }

    /// A trial that did not reach the dependency does not delay the next one.
    pub(super) fn end_attempt(&mut self, has_called: bool) {
        self.running -= 1;
        let now = self.now();
        if let (Phase::Open(next), false) = (&mut self.phase, has_called) {
            *next = [now; 2];
        }
    }

    /// Records an attempt that passed the circuit at the number `started`. `got_past` says whether it ran a workflow step or,
    /// given `None`, all the code outside steps. Returns `true` if that is a success for the circuit, as it always is if the
    /// attempt completed and `did_work`.
    pub(super) fn succeeded(
        &mut self,
        started: u64,
        timeout: Duration,
        did_work: bool,
        got_past: impl Fn(Option<&str>) -> bool,
    ) -> bool {
        let (now, mut is_success) = (self.clock(), did_work || self.failing.is_empty());
        for message in self.failing.values_mut().filter(|message| got_past(message.step.as_deref())) {
            // Behind a backlog, the handler starts long after it has passed the circuit, but no earlier than `timeout` ago.
            message.was_passed |= message.failure <= started || now - message.failed_at > timeout;
            is_success = true;
        }
        if is_success {
            self.end_streak();
            if let Phase::Recovering { successes, .. } = &mut self.phase {
                *successes += 1;
            }
        }
        is_success
    }

    fn end_streak(&mut self) {
        if let Some(streak) = self.streak.take() {
            let was_long_outage = self.is_open() && self.clock() - streak.since > FORGOTTEN_AFTER;
            self.failing.values_mut().for_each(|message| message.leave_streak(was_long_outage));
        }
        if self.is_open() {
            self.phase = Phase::Recovering { since: self.clock(), successes: 0 };
        }
    }

    /// Records a failure of a message in `failing`, which may open the circuit. Returns `true` if it is not to be retried.
    pub(super) fn failed(&mut self, id: u64, attempts_max: u32, in_flight_max: usize) -> bool {
        let (now, is_closed, is_open) = (self.clock(), self.is_closed(), self.is_open());
        let is_crowded = self.failing.len() >= in_flight_max - in_flight_max / 4;
        let Some(message) = self.failing.get_mut(&id) else { return false };
        let streak = self.streak.get_or_insert_with(|| FailureStreak {
            since: now,
            since_wall: clock::now().into(),
            messages: 0,
            evictions: 0,
            logged: None,
        });
        if message.fail(now, attempts_max, is_closed) {
            return true;
        }
        // Bad messages that have taken all places leave none for a message that could show that they are bad.
        if is_crowded && message.is_overdue(now) && streak.evictions < EVICTIONS_MAX {
            streak.evictions += 1;
            return true;
        }
        let counts = message.failures == 1 || !is_closed || now - streak.since >= RETRIES_COUNT_AFTER;
        if counts && !std::mem::replace(&mut message.is_in_streak, true) {
            streak.messages = streak.messages.saturating_add(1);
        }
        if streak.messages >= OPENS_AT && !is_open {
            self.phase = Phase::Open([self.now(); 2]);
        }
        false
    }

    /// Returns `true` if the streak has not been logged for this long, and notes that it is now.
    pub(super) fn is_log_due(&mut self, every: Duration) -> bool {
        let is_due = |streak: &&mut FailureStreak| streak.logged.is_none_or(|at| at.elapsed() >= every);
        self.streak.as_mut().filter(is_due).map(|streak| streak.logged = Some(Instant::now())).is_some()
    }

    pub(super) fn was_logged(&self) -> bool {
        self.streak.as_ref().is_some_and(|streak| streak.logged.is_some())
    }

    /// Follows each change: advances the phase, and wakes the first message of each stage.
    pub(super) fn settle(&mut self) {
        if self.failing.is_empty() {
            self.end_streak();
        }
        if !self.is_open() && self.recovery_limit().is_none() {
            self.phase = Phase::Closed;
        }
        for first in [Stage::Claim, Stage::Attempt].into_iter().filter_map(|stage| self.first(stage)) {
            first.wake.notify_one();
        }
    }
}
