//! Idempotent commands, each with a row of the application and an event, on real databases. The node is in this process and
//! on the in-process bus, so that the database is what is measured.

mod bare;
mod by_hand;
mod orders;
pub(crate) mod relayed;

use convoke_testing::servers::{PostgresServer, RedisServer};

use bare::BareTransactions;
use orders::Orders;

use crate::{
    BoxError, Plan,
    idempotent::measure,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit},
    rounds::{self, Side},
};

/// Commands, or transactions, at a time.
const IN_FLIGHT: usize = 64;
/// SQLite makes up for its additional statements by committing several handlers together.
const SQLITE_RATIO_MIN: f64 = 1.0;
/// Connections to Postgres for the transactions of handlers, and for the bare ones.
const CONNECTIONS: u32 = 32;
/// The application's row, which each side writes.
const INSERT_ORDER: &str = "INSERT INTO orders (id, number) VALUES ($1, $2)";
const ORDERS: &str = "CREATE TABLE orders (id TEXT PRIMARY KEY, number BIGINT NOT NULL)";

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let postgres = place.run(PostgresServer::start())?;
    let redis = place.run(RedisServer::builder().append_only().start())?;
    let directory = tempfile::tempdir()?;
    let on_postgres = place.run(Orders::on_postgres(postgres.url()))?;
    let on_sqlite = place.run(Orders::on_sqlite(directory.path().join("orders.db"), false))?;
    let sharing = place.run(Orders::on_sqlite(directory.path().join("sharing.db"), true))?;
    let on_redis = place.run(Orders::on_redis(redis.url()))?;
    let bare = place.run(BareTransactions::connect(postgres.url()))?;
    let bare_sqlite = place.run(BareTransactions::open(directory.path().join("bare.db")))?;
    let sides = vec![
        Side::new("convoke, postgres", |time| measure(&place, &on_postgres, time)),
        Side::new("bare transaction, postgres", |time| measure(&place, &bare, time)),
        Side::new("convoke, sqlite", |time| measure(&place, &on_sqlite, time)),
        Side::new("convoke, sqlite, share_commits", |time| measure(&place, &sharing, time)),
        Side::new("bare transaction, sqlite", |time| measure(&place, &bare_sqlite, time)),
        Side::new("convoke, redis", |time| measure(&place, &on_redis, time)),
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    let title = format!("idempotent commands with a row and an event, {IN_FLIGHT} in flight");
    report.table(&title, Unit { name: "commands/s, higher is better", decimals: 0 }, &sides);
    report.note("The bare transaction inserts three rows, with no key check, expiry or relay. Convoke runs without NATS, \
         an event key or a caller's key, which saves it a disk sync.");
    report.ratio(&sides[0], &sides[1], Goal::None);
    report.ratio(&sides[2], &sides[4], Goal::None);
    report.ratio(&sides[3], &sides[4], Goal::AtLeast(SQLITE_RATIO_MIN));
    Ok(())
}
