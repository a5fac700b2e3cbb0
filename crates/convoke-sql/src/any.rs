//! A database that is chosen at run time by its URL, so that one set of handlers works on Postgres and on SQLite.

/// Evaluates an expression for whichever database an [`AnyKind`] holds.
macro_rules! on_either {
    ($kind:expr, $inner:ident => $then:expr) => {
        match $kind {
            #[cfg(feature = "postgres")]
            AnyKind::Postgres($inner) => $then,
            #[cfg(feature = "sqlite")]
            AnyKind::Sqlite($inner) => $then,
        }
    };
}

// These use `on_either!`, so they are declared after it.
mod borrowed;
#[cfg(feature = "postgres")]
mod client_check;
mod database;
mod migration;
mod pool;
mod rows;
mod transaction;

pub use database::Database;
pub use migration::Migration;
#[cfg(feature = "sqlite")]
pub use pool::check_sqlite_log;
pub use transaction::AnyTx;
