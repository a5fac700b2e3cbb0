//! A ledger of accounts for many tenants.
//!
//! Commands change the `accounts` table and publish an event for each entry. A projection turns those events into the
//! `statements` table, from which queries read.
pub mod accounts;
mod http;
pub mod messages;
pub mod statements;
mod tokens;

use convoke::{App, sql::Migration};

pub use http::routes;
use messages::EntryPosted;

/// The schema. To change it, add a migration at the end.
pub const MIGRATIONS: &[Migration] = &[accounts::TABLE, statements::TABLE];

/// Describes the service, for the program and for its tests.
pub fn app() -> App {
    App::new("ledger")
        .edition(2027)
        .tenant("tenant") // every request names its tenant, and tenants share no keys
        .live::<EntryPosted>() // every node can stream the entries to its clients
        .discover()
}
