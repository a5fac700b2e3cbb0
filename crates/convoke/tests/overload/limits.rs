//! Waiting is not an attempt: for a slot, a store, a rate or an exclusive key.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod exclusive;
mod fairness;
mod leases;
#[cfg(all(unix, feature = "nats", feature = "redis", feature = "postgres", feature = "sqlite"))]
mod on_servers;
mod postponed;
mod rate;
mod slots;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use convoke::App;
use convoke_testing::eventually_within;
use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);

/// The times at which runs started, kept outside the nodes.
#[derive(Clone, Default)]
struct Starts(Arc<Mutex<Vec<Instant>>>);

impl Starts {
    /// Notes a run, and returns its number, starting at 1.
    fn note(&self) -> usize {
        let mut starts = self.0.lock().unwrap();
        starts.push(Instant::now());
        starts.len()
    }

    fn times(&self) -> Vec<Instant> {
        self.0.lock().unwrap().clone()
    }

    fn count(&self) -> usize {
        self.times().len()
    }

    async fn reach(&self, count: usize) {
        eventually_within(120 * SECOND, "the runs have started", async || {
            if self.count() >= count { Ok(()) } else { Err(self.count()) }
        })
        .await;
    }

    fn app(&self) -> App {
        App::new("limits").state(self.clone())
    }
}
