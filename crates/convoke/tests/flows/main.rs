//! Handlers whose steps are stored, and that can wait: they may die anywhere, and each step has one effect.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(all(unix, feature = "nats", feature = "redis", feature = "postgres", feature = "sqlite"))]
mod clocks;
mod commits;
mod cron;
mod identity;
mod job_answers;
mod job_handles;
mod lab;
mod lost_steps;
mod model;
mod outages;
mod overlaps;
mod patience;
mod races;
mod records;
mod repeated_waits;
mod schedules;
#[cfg(all(feature = "nats", feature = "redis"))]
mod servers;
mod services;
mod shapes;
mod shop;
#[cfg(all(feature = "postgres", feature = "sqlite"))]
mod sql_steps;
mod steering;
mod step_faults;
mod steps;
#[cfg(all(feature = "nats", feature = "redis"))]
mod steps_on_servers;
mod stopping;
mod upgrades;
mod waits;
