//! A handler's pause, and what this node has seen of its failures and successes.
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use uuid::Uuid;

use super::orders::{MessageNames, OperatorOrder};
use crate::base::{clock, log_limit::LogLimit, test_clock::TestClock};

/// A handler is reported as failing after this long without a success.
const FAILING_AFTER: Duration = Duration::from_secs(30);
/// If this many messages have failed, it is reported after [`MANY_FAILING_AFTER`].
const MANY_MESSAGES: usize = 5;
const MANY_FAILING_AFTER: Duration = Duration::from_secs(2);
/// Counted failures are forgotten after an outage of this length, so that rare successes in a long one do not add up.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);
/// Successes are noted for this long after a retry is due, because it may wait behind a backlog.
const WATCHED_FOR: Duration = Duration::from_hours(1);
/// The most failing steps of a tenant whose successes are noted. Failures at other steps end with `patience`.
const WATCHED_STEPS_MAX: usize = 256;
/// Health forgets a requeued job this long after it was due, because another node may have finished it.
const REQUEUED_FOR: Duration = Duration::from_mins(1);
/// Beyond this many failing messages, health forgets a job as soon as it is requeued.
const REQUEUED_MAX: usize = 256;
/// Beyond this many failing messages, their failures are logged once a second.
const LOGGED_MAX: usize = 32;
/// The interval between the log lines about one outage of one handler.
const LOG_EVERY: Duration = Duration::from_mins(5);
const SWEEP_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct CircuitState {
    pub(super) test_clock: Option<Arc<TestClock>>,
    /// The reason for the pause, and its start.
    pub(super) paused: Option<(Arc<str>, Instant)>,
    /// The length of all earlier pauses.
    paused_for: Duration,
    pub(super) is_held: bool,
    /// When the oldest message that waits for the end of the pause was stored.
    pub(super) oldest_paused: Option<SystemTime>,
    pub(super) orders: Vec<OperatorOrder>,
    pub(crate) failing: HashMap<Uuid, FailingMessage>,
    /// By tenant and workflow step, either of which may be empty.
    watched: HashMap<String, HashMap<String, WatchedStep>>,
    streak: Option<FailureStreak>,
    long_outage_ended: u64,
    swept: Option<Instant>,
    log: LogLimit,
}

/// A message that has failed on this node, and will be tried again.
#[derive(Debug)]
pub(crate) struct FailingMessage {
    /// Its name and ID.
    pub(crate) shown: String,
    pub(crate) names: MessageNames,
    pub(crate) stored: Option<SystemTime>,
    pub(crate) error: String,
    pub(crate) failed_at: Instant,
    pub(crate) failing_for: Duration,
    /// When to forget a job that has gone back to its queue.
    pub(crate) requeued_until: Option<Instant>,
}

#[derive(Debug)]
struct WatchedStep {
    /// When the latest attempt that got past the step started.
    succeeded: u64,
    until: Instant,
}

/// When other messages succeeded, in milliseconds on the broker's clock. Zero means never.
#[derive(Clone, Copy)]
pub(crate) struct Successes {
    /// For the same tenant and step.
    pub(super) latest: u64,
    pub(super) after_long_outage: u64,
}

/// The failures since the last success.
#[derive(Debug)]
struct FailureStreak {
    since: Instant,
    since_wall: SystemTime,
    /// Up to [`MANY_MESSAGES`].
    messages: BTreeSet<Uuid>,
    logged: Option<Instant>,
}

/// What the log should say about a failed attempt.
pub(crate) enum FailureLine {
    Retry,
    Outage,
}

impl CircuitState {
    /// The current time, plus what a test has skipped.
    fn now(&self) -> Instant {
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

    pub(super) fn is_stopped(&self) -> bool {
        self.paused.is_some() || self.is_held
    }

    pub(super) fn is_engaged(&self) -> bool {
        self.is_stopped() || !self.failing.is_empty() || !self.watched.is_empty() || !self.orders.is_empty()
    }

    pub(super) fn failing_since(&self) -> Option<SystemTime> {
        let streak = self.streak.as_ref()?;
        let after = if streak.messages.len() < MANY_MESSAGES { FAILING_AFTER } else { MANY_FAILING_AFTER };
        (self.clock() - streak.since >= after).then_some(streak.since_wall)
    }

    pub(super) fn last_failed(&self) -> Option<&FailingMessage> {
        self.failing.values().max_by_key(|message| message.failed_at)
    }

    pub(crate) fn successes(&self, tenant: &str, step: &str) -> Successes {
        let watched = self.watched.get(tenant).and_then(|steps| steps.get(step));
        Successes {
            latest: watched.map_or(0, |step| step.succeeded),
            after_long_outage: self.long_outage_ended,
        }
    }

    /// Records an attempt that made progress. `got_past` says whether it ran a workflow step or, given an empty name, all
    /// the code outside steps. Returns `true` if that ends an outage which the log has reported.
    pub(crate) fn succeeded(
        &mut self,
        tenant: &str,
        started: u64,
        did_work: bool,
        got_past: impl Fn(&str) -> bool,
    ) -> bool {
        let (now, mut is_success) = (self.clock(), did_work);
        for (_, step) in self.watched.get_mut(tenant).into_iter().flatten().filter(|(name, _)| got_past(name))
        {
            step.succeeded = step.succeeded.max(started);
            is_success = true;
        }
        let Some(streak) = self.streak.take_if(|_| is_success) else { return false };
        if streak.messages.len() >= MANY_MESSAGES && now - streak.since > FORGOTTEN_AFTER {
            self.long_outage_ended = started;
        }
        streak.logged.is_some()
    }

    /// Records a failure that is retried after `delay`, and watches for the successes that would count against it.
    pub(crate) fn failed(
        &mut self,
        id: Uuid,
        tenant: &str,
        step: &str,
        delay: Duration,
    ) -> Option<FailureLine> {
        let now = self.clock();
        let until = now.checked_add(delay.saturating_add(WATCHED_FOR)).unwrap_or(now);
        let steps = self.watched.entry(tenant.to_owned()).or_default();
        if let Some(step) = steps.get_mut(step) {
            step.until = step.until.max(until);
        } else if steps.len() < WATCHED_STEPS_MAX {
            steps.insert(step.to_owned(), WatchedStep { succeeded: 0, until });
        }
        let is_outage = self.failing_since().is_some();
        let streak = self.streak.get_or_insert_with(|| FailureStreak {
            since: now,
            since_wall: clock::now().into(),
            messages: BTreeSet::new(),
            logged: None,
        });
        if streak.messages.len() < MANY_MESSAGES {
            streak.messages.insert(id);
        }
        if !is_outage {
            return (self.failing.len() <= LOGGED_MAX || self.log.count().is_some())
                .then_some(FailureLine::Retry);
        }
        streak.logged.is_none_or(|at| now - at >= LOG_EVERY).then(|| {
            streak.logged = Some(now);
            FailureLine::Outage
        })
    }

    /// Notes that a message has left this node. A requeued job comes back, to any node, after the given delay.
    pub(crate) fn left(&mut self, id: Uuid, requeued: Option<Duration>) {
        let requeued = requeued.filter(|_| self.failing.len() <= REQUEUED_MAX);
        match requeued.and_then(|delay| self.clock().checked_add(delay.saturating_add(REQUEUED_FOR))) {
            Some(until) if let Some(message) = self.failing.get_mut(&id) => {
                message.requeued_until = Some(until)
            }
            _ => drop(self.failing.remove(&id)),
        }
    }

    /// Follows each change, and forgets what is over.
    pub(super) fn settle(&mut self) {
        let now = self.clock();
        if self.swept.is_none_or(|at| now - at >= SWEEP_EVERY) {
            self.swept = Some(now);
            self.failing.retain(|_, message| message.requeued_until.is_none_or(|until| now < until));
            self.watched.retain(|_, steps| {
                steps.retain(|_, step| now < step.until);
                !steps.is_empty()
            });
        }
        if self.failing.is_empty() {
            self.streak = None;
        }
        if !self.is_stopped() {
            self.oldest_paused = None;
        }
    }
}
