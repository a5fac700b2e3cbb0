//! `convoke outbox`.

use std::time::Duration;

use convoke_core::backend::outbox::{
    Committed, CompletionRecord, OutboxCommit, OutboxStore, RelaySettings, RowResult, SlotLease, StagedRow,
};
use convoke_sql::{
    SqlDatabase, Stores,
    sqlx::{PgPool, Pool, SqlitePool},
};
use convoke_testing::servers::{PostgresServer, RedisServer};
use serde_json::Value;
use uuid::Uuid;

use crate::support::{Ran, convoke, with_variables};

/// Leaves this many waiting, and as many put aside, in the outbox of `orders`.
async fn fill(stores: &dyn OutboxStore, count: usize) {
    let outbox = RelaySettings {
        scope: "convoke:orders".into(),
        relay: Uuid::now_v7(),
        lease: Duration::from_secs(60),
        rows_max: 1000,
        batch_max: 100,
    };
    for near in 0..count {
        let rows = [0, 1].map(|_| StagedRow { id: Uuid::now_v7(), bytes: "of another version".into() });
        let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: &near.to_string() };
        let commit = OutboxCommit { record, rows: &rows, writes: &[] };
        let Committed::Stored(stored) = stores.commit(&outbox, commit).await.expect("it answers") else {
            panic!("it is recorded")
        };
        let taken = stores.take(&outbox, stored.slot).await.expect("it answers");
        let batch = taken.batch.expect("there are rows");
        let place = batch.rows.last().expect("there are rows").0.clone();
        let aside = RowResult { place, set_aside: Some("too large\u{1b}[2J".into()) };
        let hold = SlotLease { slot: stored.slot, fence: batch.fence };
        stores.settle(&outbox, hold, &[aside]).await.expect("it answers");
    }
}

/// Runs a command on the outbox that these arguments lead to.
fn outbox(server: [&str; 2], arguments: &[&str]) -> Ran {
    convoke(&[&["outbox"], arguments, &["--service", "orders"], &server[..]].concat())
}

#[tokio::test]
async fn what_was_put_aside_in_redis_is_listed_and_waits_again() {
    let Some(server) = RedisServer::start_or_skip("outbox").await else { return };
    let stores = convoke_redis::Stores::connect(server.url()).await.expect("it connects");
    what_was_put_aside_is_listed_and_waits_again(&stores, ["--redis", &server.url()]).await;
}

#[tokio::test]
async fn what_was_put_aside_in_postgres_is_listed_and_waits_again() {
    let Some(server) = PostgresServer::start_or_skip("outbox").await else { return };
    let pool = PgPool::connect(&server.url()).await.expect("it connects");
    what_was_put_aside_is_listed_and_waits_again(&stores_in(&pool).await, ["--database", &server.url()])
        .await;
}

#[tokio::test]
async fn what_was_put_aside_in_sqlite_is_listed_and_waits_again() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let url = format!("sqlite:{}", file.path().display());
    let pool = SqlitePool::connect(&url).await.expect("it opens");
    what_was_put_aside_is_listed_and_waits_again(&stores_in(&pool).await, ["--database", &url]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_redis_and_a_database_the_outbox_is_read_where_the_service_keeps_it() {
    let Some(redis) = RedisServer::start_or_skip("outbox, two stores").await else { return };
    let file = tempfile::NamedTempFile::new().expect("a file");
    let url = format!("sqlite:{}", file.path().display());
    let stores = stores_in(&SqlitePool::connect(&url).await.expect("it opens")).await;
    let redis_url = redis.url();
    let variables = [("DATABASE_URL", &*url), ("REDIS_URL", &*redis_url)];
    let list = || with_variables(&["outbox", "list", "--service", "orders"], &variables).ended(0);
    list().said(&["0 waiting", "reading Redis, because the database has no record of orders"]);
    let database = convoke_sql::Database::connect(&url).await.expect("it opens");
    let node = database.add_to(convoke::App::new("orders")).start().await.expect("it starts");
    node.ready(Duration::from_mins(1)).await.expect("it is ready");
    node.stop().await;
    fill(&stores, 2).await;
    list().said(&["2 waiting, 2 quarantined"]);
}

async fn stores_in<D: SqlDatabase>(pool: &Pool<D>) -> Stores<D> {
    Stores::migrate(pool).await.expect("the tables are made");
    Stores::connect(pool).await.expect("the tables are there")
}

async fn what_was_put_aside_is_listed_and_waits_again(stores: &dyn OutboxStore, server: [&str; 2]) {
    outbox(server, &["list"]).ended(0).said(&["0 waiting, 0 quarantined"]);
    fill(stores, 7).await;
    let text =
        outbox(server, &["list"]).ended(0).said(&["7 waiting, 7 quarantined", "unreadable", "too large"]);
    assert!(!text.stdout.contains('\u{1b}'), "{text:?}");
    assert!(text.stdout.lines().all(|line| line.chars().count() <= 80), "{}", text.stdout);

    let mut places = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let mut asked = vec!["list", "--limit", "3", "--output", "json"];
        asked.extend(after.iter().flat_map(|after| ["--after", after.as_str()]));
        let page = outbox(server, &asked).ended(0).json();
        assert_eq!([&page["set_aside"], &page["parked"]], [7, 7]);
        let rows = page["rows"].as_array().expect("a list");
        places.extend(rows.iter().map(|row| row["place"].as_str().expect("text").to_owned()));
        let Some(next) = page["next"].as_str() else { break };
        after = Some(next.to_owned());
    }
    assert_eq!(places.len(), 7);

    let counted = |arguments: &[&str]| -> (Value, Value) {
        let done = outbox(server, &[&["retry", "--output", "json"], arguments].concat()).ended(0).json();
        (done["wanted"].clone(), done["done"].clone())
    };
    outbox(server, &["retry"]).ended(2).said(&["--yes", "--dry-run"]);
    assert_eq!(counted(&["--dry-run"]), (7.into(), 0.into()));
    assert_eq!(counted(&[&places[0], &places[1]]), (2.into(), 2.into()));
    assert_eq!(counted(&["--yes"]), (5.into(), 5.into()));
    outbox(server, &["list", "--waiting"]).ended(0).said(&["14 waiting, 0 quarantined"]);
    outbox(server, &["retry", "0:0"]).ended(0).said(&["0 of 1 requeued"]);
    outbox(server, &["retry", "nowhere"]).ended(1).said(&["\"nowhere\" is not an outbox position"]);
}

#[tokio::test]
async fn without_a_redis_it_is_told_within_five_seconds() {
    let Some(server) = RedisServer::start_or_skip("outbox, away").await else { return };
    convoke(&["outbox", "list", "--service", "orders"]).ended(2).said(&["--redis", "REDIS_URL"]);
    server.kill();
    outbox(["--redis", &server.url()], &["list"]).ended(1).soon().said(&["redis", "is not responding"]);
}
