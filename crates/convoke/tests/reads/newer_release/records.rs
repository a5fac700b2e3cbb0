//! Claims, outbox rows, schedules, projections, leases and node records.
use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use convoke::{
    App, Command, Config, Handled, Leadership, Outcome, State, Tick,
    backend::outbox::{CompletionRecord, OutboxCommit, RelaySettings, StagedRow},
    codec::Codec,
    handler,
    nats::{self, async_nats::jetstream},
    redis,
};
use convoke_testing::eventually_within;
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::{on_stores, reports_newer, start};
use crate::{
    lab::{Lab, PATIENCE, Store, publish, reports},
    service::{Added, Fold, base, v1},
};

type Runs = Arc<AtomicU32>;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "newer.pay.v1", reply = u32, idempotent)]
struct Pay {}

#[handler(on_store_error = "proceed")]
async fn pay(_: Pay, State(runs): State<Runs>) -> Outcome<Pay> {
    Ok(runs.fetch_add(1, Ordering::SeqCst) + 1)
}

#[handler(every = "1h")]
async fn hourly(_: Tick) -> Handled {
    Ok(())
}

fn later() -> Bytes {
    Codec::MessagePack.encode(&json!({"format": 2, "entries": [1]})).unwrap()
}

async fn bucket(lab: &Lab, name: &str) -> jetstream::kv::Store {
    jetstream::new(lab.client().await).get_key_value(name).await.unwrap()
}

/// Rewrites the only claim, and returns what it was.
async fn swap_claim(lab: &Lab, change: impl FnOnce(&[u8]) -> Vec<u8>) -> Vec<u8> {
    if let Store::Redis(server) = &lab.store {
        let connection = redis::Stores::connect(server.url()).await.unwrap().connection();
        let keys: Vec<String> = connection.query(redis::redis::cmd("KEYS").arg("*:claim:*")).await.unwrap();
        let before: Vec<u8> = connection.query(redis::redis::cmd("GET").arg(&keys[0])).await.unwrap();
        connection.query::<()>(redis::redis::cmd("SET").arg(&keys[0]).arg(change(&before))).await.unwrap();
        return before;
    }
    let claims = bucket(lab, "CONVOKE_CLAIMS").await;
    let keys: Vec<String> = claims.keys().await.unwrap().try_collect().await.unwrap();
    let key = keys.iter().find(|key| key.contains("newer.pay")).unwrap();
    let before = claims.get(key).await.unwrap().unwrap();
    claims.put(key, change(&before).into()).await.unwrap();
    before.into()
}

async fn a_newer_claim_never_runs_its_command_again(lab: Lab) {
    let runs = Runs::default();
    let (node, _) = start(&lab, App::new("newer").state(runs.clone()).function(pay)).await;
    let mediator = node.mediator();
    assert_eq!(mediator.send(Pay {}).idempotency_key("p").await.unwrap(), 1);
    let later: &[u8] = if matches!(lab.store, Store::Nats) { b"\x92\x02\xa4done" } else { b"2|done" };
    let today = swap_claim(&lab, |_| later.to_vec()).await;

    let repeated = mediator.send(Pay {}).idempotency_key("p").timeout(Duration::from_secs(3)).await;
    let error = repeated.expect_err("even `proceed` must not run it");
    assert!(format!("{error:?}").contains("a newer release of Convoke wrote the claim"), "{error:?}");
    reports_newer(&node, "claim").await;
    assert_eq!(swap_claim(&lab, |_| today).await, later);
    assert_eq!(mediator.send(Pay {}).idempotency_key("p").await.unwrap(), 1);

    if matches!(lab.store, Store::Nats) {
        swap_claim(&lab, |today| [&[today[0] + 1], &today[1..], b"\xa5added"].concat()).await;
        assert_eq!(
            mediator.send(Pay {}).idempotency_key("p").await.unwrap(),
            1,
            "a field more is compatible"
        );
    }
    assert_eq!(runs.load(Ordering::SeqCst), 1);
}
on_stores!(a_newer_claim_never_runs_its_command_again: nats, redis);

async fn a_newer_outbox_row_waits_with_those_behind_it(lab: Lab) {
    let mut config = Config::default();
    config.outbox_sweep = Duration::from_millis(200);
    let (node, stores) = start(&lab, App::new("newer").config(config)).await;
    let row = |format| {
        let envelope = "1 AZqWc3-_fGqhN2x1LQvKbw 0 0 - - - -";
        let row = json!({
            "format": format, "added": true, "name": "reads.added.v1", "command": false, "partition": 1, "due": null,
            "codec": "application/json", "payload": "{}", "envelope": envelope, "traceparent": null, "headers": [],
        });
        StagedRow { id: Uuid::now_v7(), bytes: Codec::MessagePack.encode(&row).unwrap() }
    };
    let (scope, lease) = ("convoke:newer".to_owned(), Duration::from_millis(1));
    let relay = RelaySettings { scope, relay: Uuid::now_v7(), lease, rows_max: 10, batch_max: 10 };
    let record = CompletionRecord::Alone { call: Uuid::now_v7(), slot_key: "a" };
    let commit = OutboxCommit { record, rows: &[row(1), row(2), row(1)], writes: &[] };
    stores.outbox.unwrap().commit(&relay, commit).await.unwrap();
    reports_newer(&node, "outbox row").await;
    eventually_within(PATIENCE, "only the first row has left", async || {
        let lag = node.outbox().unwrap();
        if (lag.waiting, lag.set_aside) == (2, 0) { Ok(()) } else { Err(lag) }
    })
    .await;
}
on_stores!(a_newer_outbox_row_waits_with_those_behind_it: redis, postgres, sqlite);

async fn a_newer_schedule_is_left_alone(lab: Lab) {
    let (_other, stores) = start(&lab, App::new("other").node("other")).await;
    let scope = "convoke:newer:schedule:hourly";
    let version = stores.inbox.save(scope, later(), None).await.unwrap();
    let (node, _) = start(&lab, App::new("newer").node("n1").function(hourly)).await;
    reports_newer(&node, "schedule").await;
    assert_eq!(stores.inbox.load(scope).await.unwrap(), Some((later(), version)));
}
on_stores!(a_newer_schedule_is_left_alone: nats, redis, postgres, sqlite);

async fn a_newer_projection_record_stops_the_projection(lab: Lab) {
    const SET: &str = "UPDATE convoke_projections SET version = version + 1, record = ";
    let change = async |record: &str| {
        lab.tables.count(format!("{SET}{record} WHERE name = 'sums.v1' RETURNING version").leak()).await
    };
    let node = lab.start(v1("n1").keeps::<Added>()).await;
    change(r#"replace(record, '"format":1', '"format":2,"added":7')"#).await;
    publish(&node.mediator(), 1..3).await;
    reports_newer(&node, "projection").await;
    assert!(node.mediator().projections().unwrap().forget("sums.v1").await.is_err());
    assert_eq!(lab.tables.fold("v1").await.unwrap(), Fold::default());
    change(r#"replace(record, '"format":2', '"format":1')"#).await;
    lab.has_fold("v1", Fold::of(1..3)).await;
    let kept = r#"SELECT count(*) FROM convoke_projections WHERE record LIKE '%"added":7%'"#;
    assert_eq!(lab.tables.count(kept).await, 1);
}
on_stores!(a_newer_projection_record_stops_the_projection: postgres, sqlite);

async fn a_newer_row_of_the_history_cannot_be_skipped(lab: Lab) {
    let publisher = lab.start(base("publisher").keeps::<Added>()).await;
    publish(&publisher.mediator(), 1..4).await;
    // {"format": 2}
    lab.tables
        .count(
            "UPDATE convoke_history SET event = x'81a6666f726d617402' WHERE sequence = 2 RETURNING sequence",
        )
        .await;
    let node = lab.start_unready(v1("n1")).await;
    reports_newer(&node, "kept event").await;
    lab.has_fold("v1", Fold::of(1..2)).await;
    reports(&node, "it cannot continue").await;
    assert_eq!(node.mediator().projections().unwrap().skip("sums.v1").await.unwrap(), None);
}
on_stores!(a_newer_row_of_the_history_cannot_be_skipped: sqlite);

async fn a_newer_lease_and_a_newer_node_record_are_not_taken_over(lab: Lab) {
    const LATER: &str = r#"{"format":2,"holder":"n9"}"#;
    let lease = nats::Lease::new().ttl(Duration::from_secs(1));
    let (node, _) = start(&lab, App::new("newer").node("n1").cluster(lease)).await;
    let leads = async || matches!(node.health().await.cluster.unwrap().leadership, Leadership::Leader { .. });
    eventually_within(PATIENCE, "it leads", leads).await;
    let nodes = bucket(&lab, "CONVOKE_NODES").await;
    for key in ["newer__leader", "n2"] {
        nodes.put(key, LATER.into()).await.unwrap();
    }
    reports_newer(&node, "lease").await;
    reports(&node, "there is no leader").await;

    let second = lab.wire(App::new("newer").node("n2"), |stores| stores).await;
    let started = async { second.start().await?.ready(PATIENCE).await };
    let error = started.await.expect_err("the ID is a newer node's");
    assert!(error.to_string().contains("a newer release of Convoke wrote the node record"), "{error}");
    for key in ["newer__leader", "n2"] {
        assert_eq!(nodes.get(key).await.unwrap().unwrap(), LATER);
    }
    nodes.delete("newer__leader").await.unwrap();
    eventually_within(PATIENCE, "it leads again", leads).await;
}
on_stores!(a_newer_lease_and_a_newer_node_record_are_not_taken_over: nats);
