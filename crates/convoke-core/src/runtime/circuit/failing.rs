//! Decides whether a failing message is the problem, or the handler's dependency.
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

/// A message is dead-lettered when it has failed for this long while others succeeded, even if it has attempts left.
const BLAMED_MAX: Duration = Duration::from_mins(8);
/// The most time that one counted failure adds, so that it takes at least five of them.
const BLAMED_PER_FAILURE_MAX: Duration = Duration::from_secs(100);

/// A message that has failed and will be tried again. Its instants are on the circuit's clock.
#[derive(Debug)]
pub(super) struct FailingMessage {
    /// Its name and ID.
    pub(super) shown: String,
    pub(super) stored: Option<SystemTime>,
    pub(super) error: String,
    /// The workflow step that failed.
    pub(super) step: Option<String>,
    /// The number of its latest failure in the circuit's sequence.
    pub(super) failure: u64,
    pub(super) failed_at: Instant,
    pub(super) since: Instant,
    /// True if an attempt that started after its latest failure has succeeded.
    pub(super) was_passed: bool,
    /// True if it had been passed when its current attempt started. A later success says nothing about this attempt.
    pub(super) is_suspect: bool,
    /// True if it has counted towards opening the circuit since the last success.
    pub(super) is_in_streak: bool,
    /// True if its first retry failed while the handler was working normally.
    pub(super) began_alone: bool,
    pub(super) failures: u32,
    /// The failures that count against the message, and the time that they cover.
    counted: u32,
    blamed_for: Duration,
    last_counted: Instant,
}

impl FailingMessage {
    pub(super) fn new(shown: String, stored: Option<SystemTime>, now: Instant) -> Self {
        Self {
            shown,
            stored,
            error: String::new(),
            step: None,
            failure: 0,
            failed_at: now,
            since: now,
            was_passed: false,
            is_suspect: false,
            is_in_streak: false,
            began_alone: false,
            failures: 0,
            counted: 1,
            blamed_for: Duration::ZERO,
            last_counted: now,
        }
    }

    /// Records a failure. Returns `true` if the message has used up its attempts.
    pub(super) fn fail(&mut self, now: Instant, attempts_max: u32, is_closed: bool) -> bool {
        self.failures = self.failures.saturating_add(1);
        if !std::mem::take(&mut self.is_suspect) {
            return false;
        }
        self.began_alone |= self.failures == 2 && is_closed;
        let gap = now - std::mem::replace(&mut self.last_counted, now);
        self.counted += 1;
        self.blamed_for += gap.min(BLAMED_PER_FAILURE_MAX);
        self.counted >= attempts_max || self.blamed_for >= BLAMED_MAX
    }

    /// Follows a success of another message. After a long outage, the counted failures are forgotten.
    pub(super) fn leave_streak(&mut self, was_long_outage: bool) {
        self.is_in_streak = false;
        if was_long_outage {
            (self.counted, self.blamed_for) = (0, Duration::ZERO);
        }
    }

    /// Returns `true` if it would probably be a dead letter by now, had other messages found room to succeed.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.began_alone && now - self.since >= BLAMED_MAX
    }
}
