//! Idempotent commands that do nothing else, beside the two steps that each takes: claim the key, store the outcome. All of it is in
//! this process, so that the stores are what is measured.

mod by_hand;
pub(crate) mod exclusive;
mod ours;
mod raw;

use std::time::Duration;

use convoke_bench_driver::{Caller, Load, LoadResult, drive};
use convoke_testing::servers::{NatsServer, PostgresServer, RedisServer};

use self::by_hand::ByHand;
use crate::{
    BoxError, Plan,
    message::TEXT_BYTES,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit},
    rounds::{self, Latency, Sample, Side, cpu_time},
};

/// Commands at a time.
const IN_FLIGHT: usize = 64;
/// The share of the raw steps' throughput that is left at least.
const RATIO_MIN: f64 = 0.85;
/// The same on NATS, where each claim also has a TTL and a deadline.
const NATS_RATIO_MIN: f64 = 0.75;

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let redis = place.run(RedisServer::builder().append_only().start())?;
    let nats = place.run(NatsServer::start())?;
    let postgres = place.run(PostgresServer::start())?;
    let folder = tempfile::tempdir()?;
    let file = |name| folder.path().join(name);
    let ours = [
        ("Redis", place.run(ours::on_redis(redis.url()))?),
        ("NATS", place.run(ours::on_nats(nats.url()))?),
        ("Postgres", place.run(ours::on_postgres(postgres.url()))?),
        ("SQLite", place.run(ours::on_sqlite(file("ours.db")))?),
    ];
    let raw_redis = place.run(raw::OnRedis::connect(redis.url()))?;
    let raw_nats = place.run(raw::OnNats::connect(nats.url()))?;
    let raw_postgres = place.run(raw::OnPostgres::connect(postgres.url()))?;
    let raw_sqlite = place.run(raw::OnSqlite::open(file("raw.db")))?;
    let nats_by_hand = place.run(ByHand::on_nats(nats.url()))?;
    let beside = |index: usize| {
        let (store, node) = &ours[index];
        Side::new(format!("Convoke, {store}"), |time| measure(&place, node, time))
    };
    // Each beside its counterpart, so that both have the machine as it is then.
    let sides = vec![
        beside(0),
        Side::new("the two scripts, Redis", |time| measure(&place, &raw_redis, time)),
        beside(1),
        Side::new("create and update, NATS", |time| measure(&place, &raw_nats, time)),
        Side::new("the same steps by hand, NATS", |time| measure(&place, &nats_by_hand, time)),
        beside(2),
        Side::new("insert and update, Postgres", |time| measure(&place, &raw_postgres, time)),
        beside(3),
        Side::new("insert and update, SQLite", |time| measure(&place, &raw_sqlite, time)),
    ];
    let figures = rounds::run(&plan.with_goal_rounds(), sides)?;
    let title = format!("idempotent commands, {IN_FLIGHT} in flight");
    report.table(&title, Unit { name: "commands/s, higher is better", decimals: 0 }, &figures);
    for store in figures.chunk_by(|_, next| !next.name.starts_with("Convoke")) {
        let goal = if store[0].name.ends_with("NATS") { NATS_RATIO_MIN } else { RATIO_MIN };
        report.ratio(&store[0], &store[1], Goal::AtLeast(goal));
        if let Some(by_hand) = store.get(2) {
            report.ratio(&store[0], by_hand, Goal::None);
        }
    }
    Ok(())
}

/// Has so many callers in this process at a time, and measures its processor time.
pub(crate) fn measure(place: &NodeRuntime, caller: &impl Caller, time: Duration) -> Result<Sample, BoxError> {
    let (caller, load) =
        (caller.clone(), Load { in_flight: IN_FLIGHT, text_bytes: TEXT_BYTES, time, rate: None });
    let cpu = cpu_time();
    let LoadResult { requests, seconds, p50_us, p99_us } =
        place.run(async move { drive(&caller, load).await })?;
    let cpu_us = (cpu_time() - cpu).as_secs_f64() * 1e6 / requests as f64;
    Ok(Sample::new(requests as f64 / seconds).cpu_us(cpu_us).latency(Latency { p50_us, p99_us }))
}
