//! Convoke on Postgres and SQLite: a handler's rows, its outcome and its events are committed in one transaction.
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
//! let for_the_app: convoke_core::Stores = stores.clone().into();
//! # Ok(())
//! # }
//! ```
//!
//! A handler that takes a [`Tx`] writes in the transaction that commits its outcome. The features `postgres` and `sqlite`
//! choose the databases.

mod check;
mod claims;
mod cleanup;
mod commit;
mod database;
mod error;
mod group_commit;
mod inbox;
mod outbox;
mod outbox_admin;
mod outbox_append;
mod statement;
mod stores;
mod transaction;

pub use database::SqlDatabase;
pub use error::{Error, ErrorKind};
pub use stores::Stores;
pub use transaction::Tx;

/// The version of sqlx that a [`Tx`] works with.
pub use sqlx;
