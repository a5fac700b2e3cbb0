//! A clock that a test moves forward, for tests that cannot pause Tokio's time because they use a database.
use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::sync::Mutex;

/// Tokio's time plus the time that a test has skipped. It times delayed commands, schedules and retries, but no deadline or
/// lease, so a skip never fails a call that is in flight.
#[derive(Debug)]
pub struct TestClock {
    start: Instant,
    skipped: watch::Sender<Duration>,
    timers: Mutex<Timers>,
}

#[derive(Debug, Default)]
struct Timers {
    /// When each timer is due, and the handler if it precedes a retry.
    by_id: HashMap<u64, (Duration, Option<String>)>,
    last_id: u64,
    /// When the latest retry began, and its handler.
    last_retry: Option<(Duration, String)>,
}

impl TestClock {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now(), skipped: watch::Sender::default(), timers: Mutex::default() }
    }

    /// Returns the time since the clock was created.
    pub fn now(&self) -> Duration {
        self.start.elapsed().saturating_add(self.skipped())
    }

    /// Returns the sum of all skips.
    pub fn skipped(&self) -> Duration {
        *self.skipped.borrow()
    }

    /// Skips to the next timer, or by `most` if that is less.
    pub fn skip(&self, most: Duration) {
        let step = self.until_next().map_or(most, |next| next.min(most));
        self.skipped.send_modify(|skipped| *skipped = skipped.saturating_add(step));
    }

    /// Returns `true` if a timer is due, and its owner has not finished the work that follows.
    pub fn is_busy(&self) -> bool {
        self.until_next().is_some_and(|next| next.is_zero())
    }

    /// Returns the number of messages that are waiting for a retry.
    pub fn retries(&self) -> usize {
        self.timers.lock().by_id.values().filter(|(_, handler)| handler.is_some()).count()
    }

    /// Returns a handler that has been waiting for a retry at or after `time`.
    pub fn retried_since(&self, time: Duration) -> Option<String> {
        let timers = self.timers.lock();
        let last = timers.last_retry.as_ref().filter(|(at, _)| *at >= time).map(|(_, handler)| handler);
        timers.by_id.values().find_map(|(_, handler)| handler.as_ref()).or(last).cloned()
    }

    fn until_next(&self) -> Option<Duration> {
        let next = self.timers.lock().by_id.values().map(|(due, _)| *due).min()?;
        Some(next.saturating_sub(self.now()))
    }
}

/// A delay that follows the test clock, if there is one. Once it is due, the clock is busy until it is dropped.
pub(crate) struct Timer {
    length: Duration,
    /// The clock, the timer's ID and the time at which it is due.
    tested: Option<(Arc<TestClock>, u64, Duration)>,
}

impl Timer {
    /// Creates a timer. `retried` names the handler if the timer precedes a retry.
    pub(crate) fn new(clock: Option<&Arc<TestClock>>, length: Duration, retried: Option<&str>) -> Self {
        let tested = clock.map(|clock| {
            let (due, mut timers) = (clock.now().saturating_add(length), clock.timers.lock());
            timers.last_id += 1;
            let id = timers.last_id;
            timers.by_id.insert(id, (due, retried.map(str::to_owned)));
            (clock.clone(), id, due)
        });
        Self { length, tested }
    }

    pub(crate) async fn wait(&self) {
        let Some((clock, _, due)) = &self.tested else { return sleep(self.length).await };
        let mut skips = clock.skipped.subscribe();
        while clock.now() < *due {
            tokio::select! {
                () = sleep(due.saturating_sub(clock.now())) => {}
                _ = skips.changed() => {}
            }
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let Some((clock, id, _)) = &self.tested else { return };
        let mut timers = clock.timers.lock();
        if let Some((_, Some(handler))) = timers.by_id.remove(id) {
            timers.last_retry = Some((clock.now(), handler));
        }
    }
}
