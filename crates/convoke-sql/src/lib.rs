//! Postgres and SQLite stores with a transactional outbox. A handler's rows, outcome and events are committed
//! in one transaction.
//!
//! Enable the `postgres` or `sqlite` feature of `convoke` and use this crate as `convoke::sql`.
//!
//! ```no_run
//! # #[cfg(feature = "postgres")]
//! # async fn start() -> Result<(), Box<dyn std::error::Error>> {
//! use convoke_sql::Stores;
//! use sqlx::PgPool;
//!
//! let pool = PgPool::connect("postgres://127.0.0.1/orders").await?;
//! Stores::migrate(&pool).await?;
//! let stores = Stores::connect(&pool).await?;
//! let app = convoke_core::App::new("orders").stores(stores.clone()).state(stores);
//! # Ok(())
//! # }
//! ```
//!
//! [`Stores`] creates the tables and connects. A handler that takes a [`Tx`] argument writes in the
//! transaction that commits its outcome.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod any;
mod base;
mod database;
mod pool;
mod records;
mod stores;
mod transaction;

#[cfg(feature = "sqlite")]
#[doc(hidden)]
pub use any::check_sqlite_log;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub use any::{AnyTx, Database, Migration};
pub use base::{
    config::Config,
    error::{Error, ErrorKind},
    url::check_single_host,
};
pub use database::SqlDatabase;
pub use stores::Stores;
pub use transaction::Tx;

/// The version of sqlx that a [`Tx`] works with.
pub use sqlx;
