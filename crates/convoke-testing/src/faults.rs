//! Faults between a node and everything outside of it, drawn from a seed.

mod deliveries;
mod dice;
mod fate;
mod partitions;
mod plan;

use std::{env, time::Duration};

pub(crate) use deliveries::FaultyDeliveries;
pub(crate) use fate::LossError;
pub(crate) use plan::FaultPlan;

use crate::outside::CrashPoint;

/// The environment variable that sets the seed, to reproduce a test run.
pub const SEED_VARIABLE: &str = "CONVOKE_SEED";

/// The default limit on injected faults per run. After that, the system can settle.
pub const FAULTS_MAX: usize = 1000;

/// The kinds and probabilities of faults to inject into a test app. See [`TestApp::of`](crate::TestApp::of).
///
/// Probabilities range from 0 to 1. The seed alone determines whether the n-th call of each kind, or the n-th
/// delivery of each message name, is affected. The seed is printed, and you can reproduce a run with
/// `CONVOKE_SEED=.. cargo test ..`. Message IDs and backoff jitter still differ between runs.
///
/// ```
/// # use std::time::Duration;
/// use convoke_testing::{Faults, outside::CrashPoint};
///
/// let faults = Faults::seeded()
///     .duplicate(0.1)
///     .drop(0.05)
///     .delay(0.2, Duration::from_millis(300))
///     .reorder(0.2)
///     .crash_at(CrashPoint::after(12));
/// # let _ = faults;
/// ```
#[doc(alias = "chaos", alias = "fault injection")]
#[derive(Debug, Clone, PartialEq)]
pub struct Faults {
    seed: u64,
    duplicate: f64,
    drop: f64,
    delay: f64,
    delay_max: Duration,
    reorder: f64,
    reorder_within_keys: bool,
    crash: f64,
    crash_points: Vec<CrashPoint>,
    at_most: usize,
}

impl Faults {
    /// Creates an empty set of faults, seeded from the `CONVOKE_SEED` environment variable or at random.
    ///
    /// # Panics
    /// Panics if the variable is not a number.
    #[must_use]
    pub fn seeded() -> Self {
        let seed = match env::var(SEED_VARIABLE) {
            Ok(text) => text
                .trim()
                .parse()
                .unwrap_or_else(|_| panic!("{SEED_VARIABLE} must be a number, not {text:?}")),
            Err(_) => dice::new_seed(),
        };
        Self::from_seed(seed)
    }

    /// Creates an empty set of faults with this seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        Self {
            seed,
            duplicate: 0.0,
            drop: 0.0,
            delay: 0.0,
            delay_max: Duration::ZERO,
            reorder: 0.0,
            reorder_within_keys: false,
            crash: 0.0,
            crash_points: Vec::new(),
            at_most: FAULTS_MAX,
        }
    }

    /// Delivers events and enqueued commands twice, either concurrently or again after they are settled.
    #[must_use]
    #[track_caller]
    pub fn duplicate(mut self, chance: f64) -> Self {
        self.duplicate = checked(chance);
        self
    }

    /// Drops a node's calls to other nodes, the broker and the stores, or their responses. The caller sees a
    /// timeout or a lost connection.
    #[must_use]
    #[track_caller]
    pub fn drop(mut self, chance: f64) -> Self {
        self.drop = checked(chance);
        self
    }

    /// Delays a node's outgoing calls and incoming deliveries by up to `most`.
    #[must_use]
    #[track_caller]
    pub fn delay(mut self, chance: f64, most: Duration) -> Self {
        self.delay = checked(chance);
        self.delay_max = most;
        self
    }

    /// Holds back events and enqueued commands so that others overtake them.
    ///
    /// As on a real bus, order is preserved within a key, within each of the 64 partitions, and for views.
    #[must_use]
    #[track_caller]
    pub fn reorder(mut self, chance: f64) -> Self {
        self.reorder = checked(chance);
        self
    }

    /// Also reorders messages with the same key, which a real bus never does.
    #[must_use]
    pub fn reorder_within_keys(mut self) -> Self {
        self.reorder_within_keys = true;
        self
    }

    /// Crashes the node at this external call, and restarts it with the same bus and stores.
    ///
    /// Call it again to add a crash point for each restart.
    #[must_use]
    pub fn crash_at(mut self, point: CrashPoint) -> Self {
        self.crash_points.push(point);
        self
    }

    /// Crashes the node at random external calls, before or after they take effect.
    #[must_use]
    #[track_caller]
    pub fn crash(mut self, chance: f64) -> Self {
        self.crash = checked(chance);
        self
    }

    /// Limits the number of injected faults. Default: [`FAULTS_MAX`].
    #[must_use]
    pub fn at_most(mut self, faults: usize) -> Self {
        self.at_most = faults;
        self
    }

    /// The seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }
}

#[track_caller]
fn checked(chance: f64) -> f64 {
    assert!((0.0..=1.0).contains(&chance), "a probability must be from 0 to 1, not {chance}");
    chance
}
