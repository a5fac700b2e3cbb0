//! Conformance tests for custom Convoke transports, stores and outboxes. Add this crate to your backend's
//! `dev-dependencies`.
//!
//! You provide one fixture function, and a macro generates one test per guarantee:
//!
//! ```
//! async fn fixture(_test: &str) -> Option<convoke_conformance::stores::Fixture> {
//!     let stores = convoke_core::in_process::stores_in_process(); // yours, connected twice
//!     Some(convoke_conformance::stores::Fixture::new(stores.clone(), stores))
//! }
//! convoke_conformance::stores!(fixture);
//! # fn main() {}
//! ```
//!
//! - [`stores`](mod@stores), [`outbox`](mod@outbox), [`projections`](mod@projections) and [`transport`](mod@transport) contain the suites.
//! - [`history`] checks concurrent histories for linearizability.
//! - [`TcpProxy`] and [`NatsCluster`] inject network and server failures.

#[cfg(unix)]
mod nats_cluster;
pub mod outbox;
pub mod projections;
#[cfg(unix)]
mod redis_sentinels;
pub mod stores;
pub mod transport;

#[cfg(unix)]
#[doc(inline)]
pub use convoke_testing::Disk;
#[doc(inline)]
pub use convoke_testing::{history, is_soak, proptest_cases, proxy::TcpProxy};
#[cfg(unix)]
pub use nats_cluster::NatsCluster;
#[cfg(unix)]
pub use redis_sentinels::RedisSentinels;

/// Generates one `#[tokio::test]` per outbox guarantee.
///
/// Pass the path of an `async fn(test: &str) -> Option<stores::Fixture>` whose stores have an outbox. Your
/// crate must depend on tokio.
pub use crate::__conformance_outbox as outbox;

/// Tests that an outbox keeps the order of every key of a commit. Use it next to [`outbox!`], with the same argument, if your store
/// implements `commit_by_key`.
pub use crate::__conformance_outbox_key_order as outbox_key_order;

/// Tests `OutboxStore::drained`, which fresh queries need. Use it next to [`outbox!`], with the same argument.
pub use crate::__conformance_outbox_draining as outbox_draining;

/// Tests the store that `OutboxStore::projections` returns. Use it next to [`outbox!`], with the same argument.
pub use crate::__conformance_projections as projections;

/// Tests `Transport::event_range`, `last_event` and `read_events`, which fresh queries and projections need. Use it next to
/// [`transport!`], with the same argument.
pub use crate::__conformance_transport_reading as transport_reading;

/// Tests `IdempotencyStore::look`. Use it next to [`stores!`], with the same argument, if your store implements that method.
pub use crate::__conformance_looks as looks;

/// Tests that a store recognises a redelivered message by its id, whatever its fingerprint. Use it next to [`stores!`], with the
/// same argument.
pub use crate::__conformance_redelivery as redelivery;

/// Generates one `#[tokio::test]` per store guarantee.
///
/// Pass the path of an `async fn(test: &str) -> Option<Fixture>`. Your crate must depend on tokio.
pub use crate::__conformance_stores as stores;

/// Generates one `#[tokio::test]` per transport guarantee.
///
/// Pass the path of an `async fn(test: &str) -> Option<impl Fixture>`. Your crate must depend on tokio.
pub use crate::__conformance_transport as transport;
