//! An order service.
mod handlers;
pub mod messages;

use convoke::{App, sql::Migration};

/// The schema. To change it, add a migration at the end.
pub const MIGRATIONS: &[Migration] = &[
    Migration::new(
        "orders",
        "CREATE TABLE orders (
            id TEXT PRIMARY KEY, customer TEXT NOT NULL, item TEXT NOT NULL, quantity BIGINT NOT NULL
        )",
    ),
    Migration::new("review requests", "CREATE TABLE review_requests (order_id TEXT NOT NULL)"),
];

/// Describes the service, for the program and for its tests.
pub fn app() -> App {
    App::new("shop").edition(2027).discover()
}
