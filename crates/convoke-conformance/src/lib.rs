//! Tests for a transport, a store or an outbox of your own: one per promise, from one fixture and one line.
//!
//! ```
//! async fn fixture(_test: &str) -> Option<convoke_conformance::stores::Fixture> {
//!     let stores = convoke_core::in_process::stores_in_process(); // yours, connected twice
//!     Some(convoke_conformance::stores::Fixture::new(stores.clone(), stores))
//! }
//! convoke_conformance::stores!(fixture);
//! # fn main() {}
//! ```

#[cfg(unix)]
mod disk;
pub mod history;
#[cfg(unix)]
mod nats_cluster;
pub mod outbox;
mod proxy;
mod soak;
pub mod stores;
pub mod transport;

#[cfg(unix)]
pub use disk::Disk;
#[cfg(unix)]
pub use nats_cluster::NatsCluster;
pub use proxy::TcpProxy;
pub use soak::{is_soak, proptest_cases};

/// One `#[tokio::test]` per promise of an outbox; its argument is the path of an
/// `async fn(test: &str) -> Option<stores::Fixture>` whose stores have one. The crate that uses it depends on tokio.
pub use crate::__conformance_outbox as outbox;

/// Tests that an outbox keeps the order of every key of a commit. Use it next to [`outbox!`], with the same argument, if your store
/// implements `commit_by_key`.
pub use crate::__conformance_outbox_key_order as outbox_key_order;

/// Tests that a store recognises a redelivered message by its id, whatever its fingerprint. Use it next to [`stores!`], with the
/// same argument.
pub use crate::__conformance_redelivery as redelivery;

/// One `#[tokio::test]` per promise of the stores; its argument is the path of an
/// `async fn(test: &str) -> Option<Fixture>`. The crate that uses it depends on tokio.
pub use crate::__conformance_stores as stores;

/// One `#[tokio::test]` per promise of a transport; its argument is the path of an
/// `async fn(test: &str) -> Option<impl Fixture>`. The crate that uses it depends on tokio.
pub use crate::__conformance_transport as transport;
