//! Redis-backed idempotency, inbox and outbox stores. Enable the `redis` feature of `convoke` and use this
//! crate as `convoke::redis`.
//!
//! ```no_run
//! # async fn start() -> Result<(), convoke_redis::Error> {
//! let stores = convoke_redis::Stores::connect("redis://127.0.0.1:6379").await?;
//! let app = convoke_core::App::new("orders").stores(stores.clone()).state(stores.connection());
//! # Ok(())
//! # }
//! ```
//!
//! - [`Stores`] connects to Redis, and [`Config`] holds its settings.
//! - [`Commit`] adds your own writes to a handler's commit.
//! - [`Connection`] runs your own commands and scripts.
//!
//! Every change is one command or one Lua script, so it is atomic. On Redis Cluster, all keys of a change
//! share one hash slot. The stores are only as durable as Redis. For example, a failover loses writes that
//! were not replicated yet, unless you set [`Config::wait_replicas`].
//!
//! The URL can name a single server, a cluster or Sentinels. Valkey works like Redis.

mod check;
mod claims;
mod commit;
mod config;
mod connection;
mod error;
mod inbox;
mod keys;
mod old_names;
mod outbox;
mod outbox_admin;
mod outbox_drain;
mod pool;
mod recent_fences;
mod reply;
mod script;
mod slot;
mod stores;
mod waiters;

pub use check::check;
pub use commit::Commit;
pub use config::Config;
pub use connection::Connection;
pub use error::{Error, ErrorKind};
pub use inbox::CHECKPOINT_BYTES_MAX;
#[doc(hidden)]
pub use old_names::*;
pub use script::LuaScript;
pub use slot::Slot;
pub use stores::Stores;

/// The underlying client, for building the commands that [`Connection::query`] takes.
pub use redis::{self, cmd};

/// The input of people, for fuzzers. Not part of the API.
#[doc(hidden)]
pub mod __private {
    /// Checks a configuration.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(config: &crate::Config) -> Result<(), crate::Error> {
        config.validate()
    }
}
