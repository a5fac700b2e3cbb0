//! Lines that an outage, or a stranger, would have written for each request.
use std::{mem, time::Duration};

use crate::base::sync::Mutex;
use tokio::time::Instant;

/// The interval at which a line of one kind is written at most.
const LINE_EVERY: Duration = Duration::from_secs(1);

/// The limits of the lines about a node's stores and its broker while requests meet their absence.
#[derive(Debug, Default)]
pub(crate) struct OutageLines {
    /// Idempotent commands that were refused.
    pub(crate) refused: LogLimit,
    /// Idempotent commands that ran without a claim.
    pub(crate) unclaimed: LogLimit,
    /// Runs whose staged messages went past the outbox.
    pub(crate) past_outbox: LogLimit,
    /// Runs whose staged messages were not stored.
    pub(crate) unstored: LogLimit,
    /// Broker calls that failed and are retried.
    pub(crate) retried: LogLimit,
    /// Events and enqueued commands that wait for a store.
    pub(crate) delayed: LogLimit,
    /// Handled messages whose outcome is not stored yet.
    pub(crate) unrecorded: LogLimit,
    /// Messages that their handler postponed.
    pub(crate) postponed: LogLimit,
    /// Conflicts of messages that have had many.
    pub(crate) conflicts: LogLimit,
    /// Attempts that lost their claim.
    pub(crate) lost_leases: LogLimit,
    /// Fresh queries that got `NotReady`.
    pub(crate) not_fresh: LogLimit,
    /// Failures of projections to reach the store or the broker.
    pub(crate) projections: LogLimit,
}

/// Limits a repeating log message to one line per second, and counts the occurrences.
///
/// ```
/// let limit = convoke_core::backend::transport::LogLimit::default();
/// assert_eq!(limit.count(), Some(1)); // write a line
/// assert_eq!(limit.count(), None); // the next line's count includes this occurrence
/// ```
#[derive(Debug, Default)]
pub struct LogLimit(Mutex<CountedOccasions>);

#[derive(Debug, Default)]
struct CountedOccasions {
    last_line: Option<Instant>,
    occasions: u64,
}

impl LogLimit {
    /// Counts an occurrence. If a line is due, returns the number of occurrences since the previous line.
    pub fn count(&self) -> Option<u64> {
        let now = Instant::now();
        let mut counted = self.0.lock();
        counted.occasions += 1;
        if counted.last_line.is_some_and(|last| now < last + LINE_EVERY) {
            return None;
        }
        counted.last_line = Some(now);
        Some(mem::take(&mut counted.occasions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_line_a_second_stands_for_all_since_the_last_one() {
        let limit = LogLimit::default();
        let mut lines = Vec::new();
        for _ in 0..2500 {
            lines.extend(limit.count());
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert_eq!(lines, [1, 1000, 1000]);
    }
}
