//! The query side: fresh queries and projections, on every store that supports them.
#![cfg(all(unix, feature = "nats", feature = "redis", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod erasure;
mod faults;
mod fresh;
mod incomplete;
mod lab;
mod newer_release;
mod other_publishers;
mod planted;
mod projections;
mod rebuilds;
mod service;
mod sessions;
mod stalls;
mod stopped;
mod view_gaps;
mod wiring;
