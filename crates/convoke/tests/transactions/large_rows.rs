//! Large messages that pile up in the outbox leave in batches of a limited size.
use std::time::Duration;

use convoke::{
    Stores,
    backend::outbox::{
        Committed, CompletionRecord, OutboxCommit, RelaySettings, RowResult, SlotLease, StagedRow,
    },
    in_process::InProcessStores,
    sql::Database,
};
use convoke_testing::servers::PostgresServer;
use uuid::Uuid;

const KIB: usize = 1024;

async fn check(stores: Stores) {
    let store = stores.outbox.unwrap();
    let (relay, lease) = (Uuid::now_v7(), Duration::from_secs(600));
    let outbox = RelaySettings { scope: "large".into(), relay, lease, rows_max: 1000, batch_max: 40 };
    // Each has the sizes of one batch.
    let batches = [
        vec![2048 * KIB],
        vec![400 * KIB; 3],
        vec![32 * KIB; 32],
        vec![10; 40],
        vec![10, 1024 * KIB],
        vec![10; 16],
    ];
    let row = |size: &usize| StagedRow { id: Uuid::now_v7(), bytes: vec![7; *size].into() };
    let rows: Vec<_> = batches.iter().flatten().map(row).collect();
    let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "k" };
    let committed = store.commit(&outbox, OutboxCommit { record, rows: &rows, writes: &[] }).await.unwrap();
    let Committed::Stored(receipt) = committed else { panic!("{committed:?}") };

    let (slot, mut left, mut counts) = (receipt.slot, Vec::new(), Vec::new());
    let mut state = store.take(&outbox, slot).await.unwrap();
    while let Some(batch) = state.batch {
        let (places, rows): (Vec<_>, Vec<_>) = batch.rows.into_iter().unzip();
        counts.push(rows.len());
        left.extend(rows);
        let results: Vec<_> = places.into_iter().map(|place| RowResult { place, set_aside: None }).collect();
        state = store.settle(&outbox, SlotLease { slot, fence: batch.fence }, &results).await.unwrap();
    }
    assert_eq!(counts, batches.map(|sizes| sizes.len()));
    assert_eq!(left, rows);
}

#[tokio::test]
async fn a_batch_ends_at_a_mebibyte_in_the_process() {
    check(Stores::with_outbox(InProcessStores::default())).await;
}

#[tokio::test]
async fn a_batch_ends_at_a_mebibyte_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    check(Database::connect(&format!("sqlite://{}/a.db", folder.path().display())).await.unwrap().into())
        .await;
}

#[tokio::test]
async fn a_batch_ends_at_a_mebibyte_on_postgres() {
    let Some(server) = PostgresServer::start_or_skip("large rows").await else { return };
    check(Database::connect(&server.url()).await.unwrap().into()).await;
}

mod on_nats {
    use convoke::{App, Command, Context, Event, Outcome, handler};
    use convoke_conformance::TcpProxy;
    use convoke_testing::eventually_within;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::ledger::{EVENTS, Ledger, PATIENCE, start};

    #[derive(Debug, Clone, Serialize, Deserialize, Command)]
    #[command(name = "ledger.scan.v1", idempotent)]
    struct Scan;

    #[derive(Debug, Clone, Serialize, Deserialize, Event)]
    #[event(name = "ledger.scanned.v1")]
    struct Scanned(String);

    #[handler]
    async fn scan(_: Scan, cx: &Context) -> Outcome<Scan> {
        for _ in 0..3 {
            cx.publish(Scanned("x".repeat(520 * KIB)));
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn published_rows_behind_a_full_batch_are_not_published_again_after_the_duplicate_window() {
        let window = Duration::from_secs(1);
        let opened = Ledger::open_with("large repeats", |events| events.duplicate_window = window);
        let Some(ledger) = opened.await else { return };
        let link = TcpProxy::to_port(ledger.nats.port()).await.unwrap();
        let mut through_link = ledger.nats_config.clone();
        through_link.urls = vec![format!("nats://{}", link.address())];
        let writer = start(App::new("ledger").node("w1").function(scan), through_link, &ledger.pool).await;
        let stream = ledger.jetstream().await.get_stream(EVENTS).await.unwrap();
        let stored = async || stream.get_info().await.unwrap().state.messages;

        link.drop_replies();
        writer.mediator().send(Scan).local().await.unwrap();
        eventually_within(PATIENCE, "the broker has the events", async || stored().await == 3).await;
        link.refuse();
        tokio::time::sleep(3 * window).await; // the passing of the window is what is tested
        link.heal();
        ledger.counts("SELECT count(*) FROM convoke_outbox", 0).await;
        assert_eq!(stored().await, 3);
    }
}

#[cfg(feature = "redis")]
mod on_redis {
    use convoke::{
        backend::store::{ClaimKey, IdempotencyStore as _},
        redis,
    };
    use convoke_testing::{eventually, servers::RedisServer};

    use super::*;

    #[tokio::test]
    async fn a_batch_ends_at_a_mebibyte_on_redis() {
        let Some(server) = RedisServer::start_or_skip("large rows").await else { return };
        let config = redis::Config::new(server.url()).command_timeout(Duration::from_secs(20));
        check(redis::Stores::connect_with(config).await.unwrap().into()).await;
    }

    #[tokio::test]
    async fn the_limit_on_the_replies_to_subscribers_does_not_apply_to_the_stores() {
        let server = RedisServer::builder().option("client-output-buffer-limit", "pubsub 64kb 0 0");
        let Some(server) = server.start_or_skip("a subscriber's limit").await else { return };
        let config = redis::Config::new(server.url()).command_timeout(Duration::from_secs(20));
        let stores = redis::Stores::connect_with(config).await.unwrap();
        eventually("a waiter has subscribed", async || {
            stores
                .changed(&ClaimKey { scope: "large".into(), key: "k".into() }, Duration::from_secs(5))
                .await;
            server.ask("PUBSUB NUMSUB convoke:changed").await.unwrap().trim_end().ends_with(":1")
        })
        .await;
        let large = redis::LuaScript::new("return string.rep('x', 1000000)");
        let reply: String = stores.connection().invoke(&large, &[], &[]).await.unwrap();
        assert_eq!(reply.len(), 1_000_000);
    }
}
