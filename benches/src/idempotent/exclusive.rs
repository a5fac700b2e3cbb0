//! An idempotent command under `exclusive` with distinct keys, next to the same command without it.

use convoke_testing::servers::{NatsServer, PostgresServer, RedisServer};

use super::{IN_FLIGHT, measure, ours};
use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit},
    rounds::{self, Side},
};

/// Far more than are in flight, so that no run waits for its key.
const RECURRING_KEYS: u32 = 1024;

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let redis = place.run(RedisServer::builder().append_only().start())?;
    let nats = place.run(NatsServer::start())?;
    let postgres = place.run(PostgresServer::start())?;
    let folder = tempfile::tempdir()?;
    let nodes = [
        ("Redis", place.run(ours::on_redis(redis.url()))?),
        ("NATS", place.run(ours::on_nats(nats.url()))?),
        ("Postgres", place.run(ours::on_postgres(postgres.url()))?),
        ("SQLite", place.run(ours::on_sqlite(folder.path().join("ours.db")))?),
    ];
    let mut sides = Vec::new();
    for (store, node) in &nodes {
        let (place, new, recurring) = (&place, node.exclusive(u32::MAX), node.exclusive(RECURRING_KEYS));
        sides.push(Side::new(format!("exclusive, {store}"), move |time| measure(place, &new, time)));
        sides.push(Side::new(format!("recurring keys, {store}"), move |time| {
            measure(place, &recurring, time)
        }));
        sides.push(Side::new(format!("without, {store}"), move |time| measure(place, node, time)));
    }
    let figures = rounds::run(plan, sides)?;
    let title = format!("idempotent commands with distinct keys, {IN_FLIGHT} in flight");
    report.table(&title, Unit { name: "commands/s, higher is better", decimals: 0 }, &figures);
    for store in figures.chunks(3) {
        report.ratio(&store[0], &store[2], Goal::None);
        report.ratio(&store[1], &store[2], Goal::None);
    }
    Ok(())
}
