//! Services that talk through messages: *call one node, or call them all*.
//!
//! A **command** is handled once, by one of the nodes that can. A **query** reads, from any node. An **event**
//! reaches every node. Without anything else an app runs in one process; with a transport from `convoke::nats`
//! (feature `nats`) and stores from `convoke::redis` (feature `redis`) the same app runs on many nodes.

pub use convoke_core::*;
pub use convoke_macros::{Command, Event, Query, Service, handler, handlers};

#[cfg(feature = "run")]
mod program;
#[cfg(feature = "run")]
mod settings;

#[cfg(feature = "axum")]
pub use convoke_axum as http;
#[cfg(feature = "cluster")]
pub use convoke_cluster as cluster;
#[cfg(feature = "nats")]
pub use convoke_nats as nats;
#[cfg(feature = "redis")]
pub use convoke_redis as redis;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub use convoke_sql as sql;
#[cfg(feature = "telemetry")]
pub use convoke_telemetry as telemetry;

#[cfg(feature = "run")]
pub use program::{Program, run};
#[cfg(feature = "run")]
pub use settings::Settings;

#[doc(hidden)]
pub use convoke_core::__private;

/// Waits for Ctrl-C or SIGTERM: what `Node::run_until` takes. From this call on neither ends the process by itself.
///
/// # Panics
/// Outside of a Tokio runtime, and when the process may not install signal handlers.
#[cfg(unix)]
pub fn signal() -> impl Future<Output = ()> + Send {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt()).expect("the process may handle SIGINT");
    let mut terminate = signal(SignalKind::terminate()).expect("the process may handle SIGTERM");
    async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

/// Waits for Ctrl-C: what `Node::run_until` takes.
///
/// # Panics
/// When the process may not install signal handlers.
#[cfg(not(unix))]
pub async fn signal() {
    tokio::signal::ctrl_c().await.expect("the process may handle Ctrl-C");
}

/// The manual's Rust blocks, as doc tests.
///
/// Doc tests share one program, and so share their handlers and wire names. A block that starts an app therefore needs
/// `standalone_crate`, which costs a link. Mark the others `no_run`. The `hello` package tests the quick start and the tutorial.
#[cfg(all(doctest, feature = "run"))]
mod manual {
    #[doc = include_str!("../../../README.md")]
    struct Readme;
    #[doc = include_str!("../../../docs/background/comparison.md")]
    struct Comparison;
    #[doc = include_str!("../../../docs/guides/custom-backends.md")]
    struct CustomBackends;
    #[doc = include_str!("../../../docs/guides/errors.md")]
    struct Errors;
    #[doc = include_str!("../../../docs/guides/events.md")]
    struct Events;
    #[doc = include_str!("../../../docs/guides/handlers.md")]
    struct Handlers;
    #[doc = include_str!("../../../docs/guides/http.md")]
    struct Http;
    #[doc = include_str!("../../../docs/guides/idempotency.md")]
    struct Idempotency;
    #[doc = include_str!("../../../docs/guides/jobs.md")]
    struct Jobs;
    #[cfg(feature = "cluster")]
    #[doc = include_str!("../../../docs/guides/key-value-and-locks.md")]
    struct KeyValueAndLocks;
    #[cfg(feature = "cluster")]
    #[doc = include_str!("../../../docs/guides/leader-election.md")]
    struct LeaderElection;
    #[doc = include_str!("../../../docs/guides/messages.md")]
    struct Messages;
    #[doc = include_str!("../../../docs/guides/middleware.md")]
    struct Middleware;
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../../../docs/guides/outbox.md")]
    struct Outbox;
    #[doc = include_str!("../../../docs/guides/schedules.md")]
    struct Schedules;
    #[doc = include_str!("../../../docs/guides/testing.md")]
    struct Testing;
    #[doc = include_str!("../../../docs/operations/logs-and-traces.md")]
    struct LogsAndTraces;
    #[doc = include_str!("../../../docs/operations/security.md")]
    struct Security;
}
