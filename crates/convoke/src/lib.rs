//! Convoke is a framework for message-driven services (CQRS) on NATS.
//!
//! You write typed handlers for commands, queries and events. Convoke provides routing, retries, idempotency,
//! a transactional outbox and dead letters. The same code runs in one process without any server, or on many
//! nodes.
//!
//! - A [**command**](trait@Command) changes state. One node handles it and replies.
//! - A [**query**](trait@Query) reads state. Any node that has its handler can reply.
//! - An [**event**](trait@Event) records that something happened. It is delivered at least once to every
//!   node, or to one node of each consumer group.
//!
//! # Example
//!
//! ```no_run
//! use convoke::{App, Command, Context, Event, Handled, Outcome, Rejection, handler};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Serialize, Deserialize, Command)]
//! #[command(name = "orders.place.v1", reply = u32, error = Rejection, idempotent)]
//! struct PlaceOrder { quantity: u32 }
//!
//! #[derive(Clone, Serialize, Deserialize, Event)]
//! #[event(name = "orders.placed.v1")]
//! struct OrderPlaced { cents: u32 }
//!
//! #[handler]
//! async fn place(order: PlaceOrder, cx: &Context) -> Outcome<PlaceOrder> {
//!     if !(1..=100).contains(&order.quantity) {
//!         Err(Rejection::new("order.quantity", "order between 1 and 100 items"))?;
//!     }
//!     let cents = order.quantity * 450;
//!     cx.publish(OrderPlaced { cents }); // published only if this handler succeeds
//!     Ok(cents)
//! }
//!
//! // One node of the group handles each event.
//! #[handler(group = "billing")]
//! async fn bill(event: OrderPlaced) -> Handled {
//!     println!("billing {} cents", event.cents);
//!     Ok(())
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let node = App::new("orders").edition(2027).discover().start().await?;
//!     let mediator = node.mediator();
//!     let cents = mediator.send(PlaceOrder { quantity: 2 }).idempotency_key("cart-17").await?;
//!     assert_eq!(cents, 900);
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! This program needs no server. With the `run` feature, `convoke::run(app).await` turns an app into a
//! complete service with HTTP, a dashboard, metrics and graceful shutdown. Set `NATS_URL` to run that service
//! on several nodes.
//!
//! # Capabilities
//!
//! The last column names the page of the manual, which is in the repository's `docs` directory.
//!
//! | To | Use | Manual |
//! |---|---|---|
//! | Define messages | [`Command`](macro@Command), [`Query`](macro@Query), [`Event`](macro@Event) | `guides/messages.md` |
//! | Write handlers | [`handler`](macro@handler), [`Service`](macro@Service), [`State`], [`Context`] | `guides/handlers.md` |
//! | Build and run a service | [`App`], [`Config`], [`Node`] | `start/tutorial.md` |
//! | Send, query and publish | [`Mediator`] | `guides/messages.md` |
//! | Handle errors and retry with backoff | [`Rejection`], [`Failure`], [`SendError`], [`behavior::Retry`] | `guides/errors.md` |
//! | Inspect and replay dead letters | [`dead_letter`] | `guides/errors.md` |
//! | Deduplicate commands | [`Call::idempotency_key`](request::Call::idempotency_key), [`Context::id`] | `guides/idempotency.md` |
//! | Use consumer groups and in-memory views | The `group` and `view` options of [`handler`](macro@handler) | `guides/events.md` |
//! | Build a read model in SQL | The `projection` and `reads` options of [`handler`](macro@handler), [`App::keeps`] | `guides/read-models.md` |
//! | Read your own writes on any node | The `fresh` option of [`handler`](macro@handler) | `guides/read-models.md` |
//! | Run background jobs | [`Mediator::enqueue`] | `guides/jobs.md` |
//! | Limit a rate, or run one at a time per key | The `rate` and `exclusive` options of [`handler`](macro@handler), [`Failure::later`] | `guides/backlogs-and-limits.md` |
//! | Run handlers on a schedule | [`Tick`] | `guides/jobs.md` |
//! | Write long-running workflows | [`Context::call`], [`Context::once`], [`Context::wait`] | `guides/workflows.md` |
//! | Use a transactional outbox | [`Context::publish`], `sql::Tx`, `redis::Commit` | `guides/outbox.md` |
//! | Run on Postgres or SQLite, with migrations | `Program::database`, `sql::AnyTx`, `sql::Migration` | `guides/outbox.md` |
//! | Serve HTTP and OpenAPI | The `http` module, [`Problem`] | `guides/http.md` |
//! | Authenticate callers and separate tenants | [`Caller`], [`Denied`], [`App::tenant`] | `guides/tenants.md` |
//! | Write middleware | [`behavior::Behavior`], [`App::layer`] | `guides/handlers.md` |
//! | See or erase what is stored about a key | [`Mediator::history`], [`Mediator::erase`] | `operations/history.md` |
//! | Elect a leader, with fencing tokens | [`App::cluster`], [`Singleton`], [`Fence`] | `guides/leader-election.md` |
//! | Replicate data and take locks | The `cluster` module | `guides/key-value-and-locks.md` |
//! | Shut down gracefully | [`Node::run_until`], [`signal`] | `operations/deployment.md` |
//! | Test a service | The `convoke-testing` crate | `guides/testing.md` |
//! | Add a transport or store | [`backend`] | `../maintainers/custom-backends.md` |
//!
//! # Cargo features
//!
//! No feature is enabled by default. Most services need only `run`, or `run-lean` for a faster build.
//!
//! | Feature | Adds |
//! |---|---|
//! | `run` | `run` and `Settings`: a complete service in one call. Implies `dashboard`, `nats`, `redis`, `telemetry` and `figment`. |
//! | `run-lean` | The same without Redis, the dashboard, the OTLP exporter and YAML. Add `redis`, `dashboard`, `otlp` or `yaml` to get one. |
//! | `yaml` | Settings files in YAML and JSON, for `run-lean`. `run`, `figment`, `clap` and `cluster` include them. |
//! | `otlp` | The export of traces and metrics to a collector, for `run-lean`. `run` and `telemetry` imply it. |
//! | `nats` | The `nats` module: the NATS transport, stores and leader lease |
//! | `redis` | The `redis` module: Redis stores with an outbox |
//! | `postgres`, `sqlite` | The `sql` module: SQL stores with an outbox and handler transactions |
//! | `axum` | The `http` module: routes, problem+json, health checks and a hardened server |
//! | `dashboard` | `http::dashboard`: the web dashboard. Implies `axum`. |
//! | `cluster` | The `cluster` module: embedded Raft with locks and a key-value store |
//! | `telemetry` | The `telemetry` module: setup of logs, traces and metrics |
//! | `schemars` | JSON schemas of messages, for OpenAPI, AsyncAPI and contract checks |
//! | `garde` | Message validation with `garde`: `#[command(.., validate)]` |
//! | `figment` | The `config_file` module: a reader for files and variables whose errors never show values |
//! | `clap` | The same rules for variables in a `clap` command line. Implies `figment`. |

// The glob includes the names of earlier releases. The documentation shows only the names listed after it.
#[cfg(any(feature = "figment", feature = "clap", feature = "cluster", feature = "run-lean"))]
pub use convoke_core::config_file;
#[doc(hidden)]
pub use convoke_core::*;
pub use convoke_core::{
    App, BoxError, BoxFuture, Caller, Catalog, Command, Config, Context, DeliveryError, Denied, Error,
    ErrorKind, Event, Executed, Extract, Failure, Fault, Fence, Handled, Handler, Invalid, LeaderInfo,
    Leadership, Mediator, Message, MessageKind, Never, Node, NotLeader, OrFault, Outcome, Problem, Profile,
    Provide, Query, Rejection, SendError, Service, Singleton, SingletonContext, State, StatusCode, Stores,
    Tick, Violation, backend, behavior, catalog, codec, crates, dead_letter, description, health, in_process,
    job, projection, report, request, wiring,
};
pub use convoke_macros::{Command, Event, Query, Service, handler, handlers};

#[cfg(feature = "run-lean")]
mod program;
#[cfg(feature = "run-lean")]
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
#[cfg(any(feature = "run-lean", feature = "telemetry"))]
pub use convoke_telemetry as telemetry;

#[cfg(feature = "run-lean")]
pub use program::{Program, run};
#[cfg(feature = "run-lean")]
pub use settings::{DatabaseSettings, Settings};

#[doc(hidden)]
pub use convoke_core::__private;

/// Waits for Ctrl-C or SIGTERM. Pass it to `Node::run_until` for a graceful shutdown.
///
/// After this call, neither signal terminates the process by itself.
///
/// # Panics
/// Panics outside a Tokio runtime, or if the process cannot install signal handlers.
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

/// Waits for Ctrl-C. Pass it to `Node::run_until` for a graceful shutdown.
///
/// # Panics
/// Panics if the process cannot install signal handlers.
#[cfg(not(unix))]
pub async fn signal() {
    tokio::signal::ctrl_c().await.expect("the process may handle Ctrl-C");
}

/// The manual's Rust blocks, as doc tests.
///
/// Doc tests share one program, and so share their handlers and wire names. A block that starts an app therefore needs
/// `standalone_crate`, which costs a link. Mark the others `no_run`. The `orders` package tests the README, and `shop` the tutorial.
#[cfg(all(doctest, feature = "run"))]
mod manual {
    #[doc = include_str!("../../../macros/convoke-macros/docs/command.md")]
    struct CommandMacro;
    #[doc = include_str!("../../../macros/convoke-macros/docs/query.md")]
    struct QueryMacro;
    #[doc = include_str!("../../../macros/convoke-macros/docs/event.md")]
    struct EventMacro;
    #[doc = include_str!("../../../macros/convoke-macros/docs/service.md")]
    struct ServiceMacro;
    #[doc = include_str!("../../../macros/convoke-macros/docs/handler.md")]
    struct HandlerMacro;
    #[doc = include_str!("../../../README.md")]
    struct Readme;
    #[doc = include_str!("../../../docs/guides/backlogs-and-limits.md")]
    struct BacklogsAndLimits;
    #[doc = include_str!("../../../maintainers/custom-backends.md")]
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
    #[doc = include_str!("../../../docs/guides/nats-and-redis.md")]
    struct NatsAndRedis;
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../../../docs/guides/outbox.md")]
    struct Outbox;
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../../../docs/guides/read-models.md")]
    struct ReadModels;
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../../../docs/start/recipes.md")]
    struct Recipes;
    #[doc = include_str!("../../../docs/guides/tenants.md")]
    struct Tenants;
    #[cfg(feature = "sqlite")]
    #[doc = include_str!("../../../docs/guides/testing.md")]
    struct Testing;
    #[doc = include_str!("../../../docs/operations/logs-and-traces.md")]
    struct LogsAndTraces;
    #[doc = include_str!("../../../docs/operations/security.md")]
    struct Security;
}
