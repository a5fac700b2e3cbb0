use std::time::Duration;

use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

use crate::{
    base::sync,
    message::error::DeliveryError,
    runtime::{claim::Waiter, node::NodeInner},
};

/// The shortest interval that a node claims. It bounds the calls to the store at high rates.
pub(crate) const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// A lease of one interval must have this much time left when the store replies. Otherwise the next lease is longer.
const TURN_MIN: Duration = Duration::from_millis(50);
/// A longer lease lasts this many times as long as the previous claim took.
const LEASE_PER_LATENCY: u32 = 8;
/// The most time that a longer lease has left when the store replies. Other nodes wait, even if its holder has nothing to run.
const LONG_TURN_MAX: Duration = Duration::from_secs(1);

/// Paces a handler's runs across nodes.
///
/// The rate is one claim that is never released. Its lease is an interval, or several if the store is slow, and its holder
/// may start their runs.
pub(super) struct Rate {
    subject: String,
    pub(super) interval: Duration,
    runs_per_interval: u32,
    /// Runs queue for this lock, so only one of them asks the store.
    turn: Mutex<Option<RateTurn>>,
    /// The end of the latest interval whose runs this node has used up.
    used_until: sync::Mutex<Instant>,
}

/// The time in which a node is sure to hold the lease: from the store's reply until the lease's length after the request.
///
/// Only the first interval may be cut short. The lease is at least as long as one, so intervals of two nodes never overlap.
struct RateTurn {
    ends: Instant,
    interval_ends: Instant,
    runs_left: u32,
    /// How long the claim took.
    latency: Duration,
}

impl Rate {
    pub(super) fn new(handler: &str, runs: u32, period: Duration) -> Self {
        // A changed rate has its own claim, so that it does not wait out a long interval of the old one.
        let subject = format!("{handler} {runs}/{}", period.as_millis());
        let (runs, period) = (u128::from(runs.max(1)), period.as_nanos().max(1));
        let runs_per_interval = (INTERVAL_MIN.as_nanos() * runs).div_ceil(period);
        // Rounded up, because stores count leases in milliseconds.
        let interval_ms = (period * runs_per_interval).div_ceil(runs * 1_000_000);
        Self {
            subject,
            interval: Duration::from_millis(interval_ms.try_into().unwrap_or(u64::MAX)),
            runs_per_interval: runs_per_interval.try_into().unwrap_or(u32::MAX),
            turn: Mutex::new(None),
            used_until: sync::Mutex::new(Instant::now()),
        }
    }

    /// Returns `true` if this node may still start runs under its lease, or is asking for one.
    pub(super) fn is_held(&self) -> bool {
        self.turn.try_lock().map_or(true, |turn| turn.as_ref().is_some_and(|turn| Instant::now() < turn.ends))
    }

    /// The least time until a run can start, if this many are `ahead` of it.
    pub(super) fn least_wait(&self, ahead: u32) -> Duration {
        let (left, intervals) = (
            self.used_until.lock().saturating_duration_since(Instant::now()),
            ahead / self.runs_per_interval,
        );
        // An interval with runs left may be about to end.
        left.saturating_add(self.interval.saturating_mul(intervals.saturating_sub(left.is_zero().into())))
    }

    /// Waits until another run may start.
    pub(super) async fn wait(&self, node: &NodeInner, waiter: Waiter) -> Result<(), DeliveryError> {
        let mut held = self.turn.lock().await;
        loop {
            if let Some(turn) = held.as_mut() {
                if turn.runs_left > 0 && Instant::now() < turn.interval_ends {
                    turn.runs_left -= 1;
                    if turn.runs_left == 0 {
                        *self.used_until.lock() = turn.interval_ends;
                    }
                    return Ok(());
                }
                if turn.interval_ends + self.interval <= turn.ends {
                    sleep_until(turn.interval_ends).await;
                    turn.interval_ends += self.interval;
                    turn.runs_left = self.runs_per_interval;
                    continue;
                }
                if Instant::now() < turn.ends {
                    sleep_until(turn.ends).await;
                }
            }
            let latency = held.as_ref().map_or(Duration::ZERO, |turn| turn.latency);
            let lease = if latency + TURN_MIN <= self.interval {
                self.interval
            } else {
                (latency * LEASE_PER_LATENCY).min(latency + LONG_TURN_MAX)
            };
            let grant = node.claim_limit(&node.limit_key("rate", &self.subject), lease, waiter).await?;
            let (now, ends) = (Instant::now(), grant.since + lease);
            *held = Some(RateTurn {
                ends,
                interval_ends: ends.min(now + self.interval),
                runs_left: self.runs_per_interval,
                latency: now - grant.since,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_at_least_100_ms_and_never_exceeds_the_rate() {
        for (runs, seconds, expected) in [
            (10, 1, (100, 1)),
            (1, 60, (60_000, 1)),
            (1000, 1, (100, 100)),
            (15, 1, (134, 2)),
            (7, 1, (143, 1)),
        ] {
            let rate = Rate::new("", runs, Duration::from_secs(seconds));
            assert_eq!(
                (rate.interval.as_millis(), rate.runs_per_interval),
                expected,
                "{runs} in {seconds} s"
            );
        }
    }
}
