//! A handler's rows, its outcome and its events are one transaction, on Postgres and on SQLite.
#![cfg(all(unix, feature = "nats", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod batches;
mod dashboard_without_nats;
mod deployments;
mod first_start;
mod gaps;
mod group_progress;
mod growth;
mod killed_without_nats;
mod large_rows;
mod late_commits;
mod ledger;
mod long_statements;
mod lost_consumer;
mod message_ids;
mod migrations;
mod mixed_processes;
mod moves;
mod newer_progress;
mod on_postgres;
mod on_sqlite;
mod pairing;
mod projection;
mod restores;
mod row_security;
mod shop;
mod skipped_time;
mod snapshots;
mod sql;
mod test_app;
mod versions;
mod without_nats;

use convoke::{Command, Event, Rejection};
use serde::{Deserialize, Serialize};

/// Writes the number into the table `orders`, and ends as it says.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "transactions.place.v1", reply = i64, error = Rejection, idempotent)]
struct Place {
    number: i64,
    ends: Ends,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Ends {
    Well,
    Refused,
    /// By an error behind the insert.
    Faulted,
    /// With the transaction in somebody else's hands.
    Leaked,
    /// With a second event, which has a key.
    Keyed,
    /// With a second transaction, behind one that it rolled back.
    SecondTry,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "transactions.placed.v1")]
struct Placed {
    number: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "transactions.shelved.v1", key = shelf)]
struct Shelved {
    shelf: String,
}

/// The tables of the tests. `shipped` is a projection: it would show each repetition.
const TABLES: &str =
    "CREATE TABLE orders (number BIGINT PRIMARY KEY); CREATE TABLE shipped (node TEXT, number BIGINT)";
