//! A Redis that is short of memory.

use std::time::Duration;

use convoke_core::backend::{
    outbox::{Committed, CompletionRecord, OutboxCommit, OutboxStore, RelaySettings, StagedRow},
    store::{ClaimKey, IdempotencyStore},
};
use convoke_redis::Config;
use convoke_testing::servers::RedisServer;
use uuid::Uuid;

use crate::support::{LONG, connect, done, key, own, run};

#[tokio::test]
async fn a_full_redis_stores_the_outcome_and_the_messages_of_a_running_command() {
    let Some(server) = RedisServer::start_or_skip("a_full_redis_stores_the_outcome").await else { return };
    let (stores, key, outcome) = (connect(Config::new(server.url())).await, key("k"), done());
    let holder = own(&stores, &key, LONG).await;
    run(&server, "CONFIG SET maxmemory 1").await;
    let (scope, relay) = ("convoke:it".into(), Uuid::now_v7());
    let outbox = RelaySettings { scope, relay, lease: LONG, rows_max: 1000, batch_max: 100 };
    let rows = &[StagedRow { id: Uuid::now_v7(), bytes: "placed".into() }];
    let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "x" };
    stores.commit(&outbox, OutboxCommit { record, rows, writes: &[] }).await.expect_err("it has no claim");
    let record = CompletionRecord::Claim { key: &key, holder, outcome: &outcome, retention: LONG };
    let committed = stores.commit(&outbox, OutboxCommit { record, rows, writes: &[] }).await;
    assert!(matches!(committed, Ok(Committed::Stored(_))), "{committed:?}");
}

#[tokio::test]
async fn a_nearly_full_redis_warns_and_keeps_only_the_claims_of_groups_for_less_time() {
    let Some(server) = RedisServer::start_or_skip("a_nearly_full_redis_warns").await else { return };
    let stores = connect(Config::new(server.url())).await;
    run(&server, "CONFIG SET maxmemory 64mb").await;
    stores.ping().await.expect("it has room");
    assert_eq!(stores.warning(), None);
    run(&server, "SETRANGE filler 56000000 x").await;
    stores.ping().await.expect("it has room");
    assert!(stores.warning().is_some_and(|warning| warning.contains("% full")), "{:?}", stores.warning());
    let of_group = ClaimKey { scope: "convoke:mail:billing:book".into(), key: "event".into() };
    for key in [key("command"), of_group] {
        let holder = own(&stores, &key, LONG).await;
        assert!(stores.complete(&key, holder, done(), Duration::from_secs(86_400)).await.expect("it fits"));
    }
    for (name, is_short) in [("command", false), ("event", true)] {
        let script = format!(r#"EVAL "return redis.call('TTL', redis.call('KEYS', '*{name}')[1])" 0"#);
        let seconds: String = run(&server, &script).await.chars().filter(char::is_ascii_digit).collect();
        assert_eq!(seconds.parse::<u64>().expect("a number") <= 600, is_short, "{name}: {seconds}");
    }
    stores.ping().await.expect("it has room");
    assert!(stores.warning().is_some_and(|warning| warning.contains("for only 10m")));
}
