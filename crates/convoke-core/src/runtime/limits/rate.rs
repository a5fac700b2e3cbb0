use std::time::Duration;

use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

use crate::{
    message::error::DeliveryError,
    runtime::{claim::Waiter, node::NodeInner},
};

/// The shortest interval that a node claims. It bounds the calls to the store at high rates.
pub(crate) const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// A lease lasts this many times as long as the previous claim took, so that a slow store costs a fifth of the rate.
const LEASE_PER_LATENCY: u32 = 4;
/// The longest lease of several intervals. Other nodes wait for it, even if its holder has nothing to run.
const LONG_LEASE_MAX: Duration = Duration::from_secs(1);

/// Paces a handler's runs across nodes.
///
/// The rate is one claim that is never released. Its lease is an interval, or several if the store is slow, and its holder
/// may start their runs.
pub(super) struct Rate {
    subject: String,
    pub(super) interval: Duration,
    runs_per_interval: u32,
    /// Runs queue for this lock, so only one of them asks the store.
    claimed: Mutex<Option<ClaimedIntervals>>,
}

/// The intervals count from the store's reply, because the first may be over by then if counted from the request.
struct ClaimedIntervals {
    /// The end of the current interval.
    ends: Instant,
    runs_left: u32,
    intervals_left: u32,
    /// When a new request would reach the store at the end of the lease.
    claim_again: Instant,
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
            claimed: Mutex::new(None),
        }
    }

    /// Waits until another run may start.
    pub(super) async fn wait(&self, node: &NodeInner, waiter: Waiter) -> Result<(), DeliveryError> {
        let mut claimed = self.claimed.lock().await;
        let mut intervals = 1;
        if let Some(claimed) = claimed.as_mut() {
            loop {
                if claimed.runs_left > 0 && Instant::now() < claimed.ends {
                    claimed.runs_left -= 1;
                    return Ok(());
                }
                if claimed.intervals_left == 0 {
                    break;
                }
                sleep_until(claimed.ends).await;
                claimed.ends += self.interval;
                (claimed.runs_left, claimed.intervals_left) =
                    (self.runs_per_interval, claimed.intervals_left - 1);
            }
            if Instant::now() < claimed.claim_again {
                sleep_until(claimed.claim_again).await;
            }
            let lease = LONG_LEASE_MAX.min(claimed.latency * LEASE_PER_LATENCY);
            intervals = u32::try_from(lease.as_millis() / self.interval.as_millis()).unwrap_or(1).max(1);
        }
        let lease = self.interval * intervals;
        let grant = node.claim_limit(&node.limit_key("rate", &self.subject), lease, waiter).await?;
        let now = Instant::now();
        *claimed = Some(ClaimedIntervals {
            ends: now + self.interval,
            runs_left: self.runs_per_interval - 1,
            intervals_left: intervals - 1,
            claim_again: grant.since + lease,
            latency: now - grant.since,
        });
        Ok(())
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
