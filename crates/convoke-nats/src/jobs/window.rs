//! Limits the commands that a node has in flight, for each queue and in total.

use std::sync::Arc;

use convoke_core::backend::sync::Mutex;

/// Commands that every queue may have in flight or requested, whatever the other queues hold.
const RESERVED: usize = 16;
/// Queues that can reach `in_flight_max` at the same time.
const FULL_QUEUES_MAX: usize = 4;

/// The places that a node's queues share, beyond those reserved for each.
#[derive(Debug)]
pub(super) struct JobPool(Arc<Mutex<usize>>);

impl JobPool {
    pub(super) fn new(in_flight_max: usize) -> Self {
        Self(Arc::new(Mutex::new(in_flight_max.saturating_mul(FULL_QUEUES_MAX))))
    }

    pub(super) fn window(&self, in_flight_max: usize) -> JobWindow {
        JobWindow { free: Arc::clone(&self.0), in_flight_max: in_flight_max.max(1), borrowed: 0, backlog: 0 }
    }
}

/// The places of one queue. It borrows from the pool only for commands that are there, so idle queues hold none.
#[derive(Debug)]
pub(crate) struct JobWindow {
    free: Arc<Mutex<usize>>,
    in_flight_max: usize,
    borrowed: usize,
    backlog: usize,
}

impl JobWindow {
    /// Records how many commands wait behind the one that was just delivered.
    pub(crate) fn delivered(&mut self, backlog: u64) {
        self.backlog = usize::try_from(backlog).unwrap_or(usize::MAX);
    }

    /// Returns how many commands may now be in flight or requested.
    pub(crate) fn limit(&mut self, in_flight: usize, requested: usize) -> usize {
        let reserved = RESERVED.min(self.in_flight_max);
        // The backlog counts once: other nodes are draining it too.
        let backlog = std::mem::take(&mut self.backlog);
        // The server takes turns among pull requests, so a second one would give this node more than its share.
        let is_covered = requested > 0 && requested >= backlog;
        let more = if is_covered { requested } else { backlog.saturating_add(reserved) };
        let limit = in_flight.saturating_add(more).min(self.in_flight_max);
        let wanted = limit.saturating_sub(reserved);
        if wanted != self.borrowed {
            let mut free = self.free.lock();
            let available = *free + self.borrowed;
            self.borrowed = wanted.min(available);
            *free = available - self.borrowed;
        }
        limit.min(reserved + self.borrowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlogs_share_the_pool_and_every_queue_keeps_its_reserve() {
        let pool = JobPool::new(256);
        let mut windows: Vec<_> = (0..6).map(|_| pool.window(256)).collect();
        assert!(
            windows.iter_mut().all(|window| window.limit(0, 0) == RESERVED),
            "idle queues borrow nothing"
        );
        let flooded = |window: &mut JobWindow| {
            window.delivered(100_000);
            window.limit(1, 0)
        };
        let limits: Vec<_> = windows.iter_mut().map(flooded).collect();
        assert_eq!(limits, [256, 256, 256, 256, 80, RESERVED]);
        assert_eq!(windows[0].limit(0, 256), 256, "requested commands may still arrive");
        assert_eq!(windows[0].limit(0, 0), RESERVED);
        assert_eq!(flooded(&mut windows[5]), 256);
    }

    #[test]
    fn a_second_request_is_made_only_for_a_backlog() {
        let mut window = JobPool::new(256).window(256);
        assert_eq!(window.limit(2, 3), 5);
        window.delivered(4);
        assert_eq!(window.limit(2, 3), 2 + 4 + RESERVED);
    }

    #[test]
    fn a_limit_below_the_reserve_holds() {
        let mut window = JobPool::new(2).window(2);
        window.delivered(u64::MAX);
        assert_eq!(window.limit(1, 0), 2);
    }
}
