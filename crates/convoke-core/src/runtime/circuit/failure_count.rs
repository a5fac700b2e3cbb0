//! What one message's failures add up to: its next delay, and whether it becomes a dead letter.
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::state::Successes;
use crate::{
    backend::{format::RecordFormat, store::RecordContent},
    base::{backoff::shortened, clock::millis},
    config::{Config, edition::ATTEMPTS_2027},
    handler::Options,
};

/// A message is dead-lettered when it has failed for this long while others succeeded, even if it has attempts left.
const BLAMED_MAX: Duration = Duration::from_mins(8);
/// The most time that one counted failure adds, so that it takes at least five of them.
const BLAMED_PER_FAILURE_MAX: Duration = Duration::from_secs(100);
/// In an outage, the delay is its length so far divided by this.
const OUTAGE_DIVISOR: u32 = 8;
/// The longest such delay. It makes about 400 attempts a day.
const OUTAGE_DELAY_MAX: Duration = Duration::from_mins(5);

/// The failures of a message since it last made progress. It is stored, and its times are milliseconds on the broker's clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailureCount {
    format: u8,
    pub(crate) attempts: u32,
    /// The times of the first and the latest failure, and the delay after the latest.
    pub(crate) first: u64,
    last: u64,
    pub(crate) delay: u64,
    /// The time in attempts and their delays. Time for which a retry was overdue, as in a pause, is left out.
    failing_for: u64,
    /// The retries that failed although another message had succeeded, and the time that they cover.
    counted: u32,
    blamed_for: u64,
    /// The value of `failing_for` at the latest of them.
    last_counted: u64,
}

impl RecordContent for FailureCount {
    const FORMAT: RecordFormat = RecordFormat::new("count of failures", 1);
}

impl FailureCount {
    /// Adds an attempt that failed `now`. It counts against the message if another has succeeded since the previous one.
    pub(crate) fn add(&mut self, now: u64, took: Duration, others: Successes) {
        if self.attempts == 0 {
            *self = Self { format: 1, attempts: 1, first: now, last: now, ..Self::default() };
            return;
        }
        let previous = std::mem::replace(&mut self.last, now);
        let passed = now.saturating_sub(previous).min(self.delay.saturating_add(millis(took)));
        self.attempts = self.attempts.saturating_add(1);
        self.failing_for = self.failing_for.saturating_add(passed);
        if others.after_long_outage >= previous {
            (self.counted, self.blamed_for) = (0, 0);
        }
        if others.latest >= previous {
            let gap = self.failing_for.saturating_sub(self.last_counted).min(millis(BLAMED_PER_FAILURE_MAX));
            (self.counted, self.last_counted) = (self.counted.saturating_add(1), self.failing_for);
            self.blamed_for = self.blamed_for.saturating_add(gap);
        }
    }

    /// Continues from what an earlier delivery has stored.
    pub(crate) fn continue_from(&mut self, stored: Self) {
        if stored.attempts > 0 {
            let attempts = stored.attempts.saturating_add(self.attempts);
            let failing_for = stored.failing_for.saturating_add(self.failing_for);
            *self = Self { attempts, failing_for, last: self.last, delay: self.delay, ..stored };
        }
    }

    pub(crate) fn failing_for(&self) -> Duration {
        Duration::from_millis(self.failing_for)
    }

    /// Returns `true` if the message is the problem, and not the handler's dependency.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.counted >= ATTEMPTS_2027 - 1 || self.blamed_for >= millis(BLAMED_MAX)
    }

    /// The least delay. It grows for as long as no other message succeeds.
    pub(crate) fn outage_delay(&self, patience: Duration) -> Duration {
        let outage = Duration::from_millis(self.failing_for.saturating_sub(self.last_counted));
        let delay = shortened((outage / OUTAGE_DIVISOR).min(OUTAGE_DELAY_MAX));
        delay.min(patience.saturating_sub(self.failing_for()))
    }
}

/// The parts of the default rule that a handler's settings leave in force.
#[derive(Clone, Copy)]
pub(crate) struct RetryRule {
    /// True if the handler waits for outages to end. Otherwise every failure counts as an attempt.
    pub(crate) is_patient: bool,
    /// True if its delays grow beyond `backoff_max` in an outage.
    pub(crate) slows_down: bool,
}

impl RetryRule {
    pub(crate) fn of(options: &Options, config: &Config) -> Self {
        let default = Config::default();
        let has_attempts = options.attempts.is_some()
            || config.attempts_max != ATTEMPTS_2027
            || config.is_set("attempts_max");
        let has_backoff = options.backoff.is_some()
            || (config.backoff, config.backoff_max) != (default.backoff, default.backoff_max)
            || config.is_set("backoff")
            || config.is_set("backoff_max");
        let is_patient = config.edition.is_2027() && !has_attempts;
        // A view retries one event at a time, and all others wait for it.
        Self { is_patient, slows_down: is_patient && !has_backoff && !options.view }
    }
}
