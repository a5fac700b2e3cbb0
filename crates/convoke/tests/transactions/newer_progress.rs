//! A node meets a checkpoint or a partition record that a later release wrote.
use std::time::SystemTime;

use convoke::{
    App, Event, Handled, Node, OrFault as _, State,
    codec::{Codec, Limits},
    handler, nats,
    sql::{
        Stores, Tx,
        sqlx::{self, PgPool, Postgres},
    },
};
use convoke_testing::eventually_within;
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::ledger::{EVENTS, Ledger, PATIENCE, Posted, enter, in_group, on_node};

const NEWER: &str = "a newer release of Convoke wrote the";
const PARTITIONS: &str = "$KV.CONVOKE_NODES.partitions.ledger.books";

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.jotted.v1")]
struct Jotted(i64);

#[handler(group = "books")]
async fn without_key(Jotted(number): Jotted, tx: Tx<Postgres>) -> Handled {
    enter(tx, "unkeyed", number).await
}

/// Its row is not committed with the checkpoint, so each run shows.
#[handler]
async fn without_tx(event: Posted, State(pool): State<PgPool>) -> Handled {
    let insert = sqlx::query("INSERT INTO entries (who, number) VALUES ('plain', $1)");
    insert.bind(event.number).execute(&pool).await.or_fault()?;
    Ok(())
}

fn app() -> App {
    App::new("ledger").function(on_node).function(in_group).function(without_key)
}

impl Ledger {
    async fn start_unready(&self) -> Node {
        let stores = Stores::connect(&self.pool).await.unwrap();
        let transport = nats::Transport::connect_with(self.nats_config.clone()).await.unwrap();
        let app = app().node("n1").config(self.config.clone()).stores(stores.clone()).state(stores);
        app.transport(transport).start().await.unwrap()
    }

    async fn checkpoint(&self) -> Value {
        let query =
            sqlx::query_scalar("SELECT record FROM convoke_checkpoints WHERE scope = 'convoke:ledger:n1'");
        let record: Vec<u8> = query.fetch_one(&self.pool).await.unwrap();
        Codec::MessagePack.decode(&record, &Limits::default()).unwrap()
    }

    async fn set_checkpoint(&self, record: &Value) {
        let update = "UPDATE convoke_checkpoints SET version = version + 1, record = $1 WHERE scope = 'convoke:ledger:n1'";
        let record = Codec::MessagePack.encode(record).unwrap().to_vec();
        assert_eq!(sqlx::query(update).bind(record).execute(&self.pool).await.unwrap().rows_affected(), 1);
    }

    async fn partitions(&self) -> Value {
        let bucket = self.jetstream().await.get_stream("KV_CONVOKE_NODES").await.unwrap();
        serde_json::from_slice(&bucket.get_last_raw_message_by_subject(PARTITIONS).await.unwrap().payload)
            .unwrap()
    }

    async fn set_partitions(&self, record: &Value) {
        self.jetstream().await.publish(PARTITIONS, record.to_string().into()).await.unwrap().await.unwrap();
    }

    /// Publishes an event with a key and one without, and waits until the node's own handler has the first.
    async fn post_both(&self, number: i64) {
        self.mediator().publish(Jotted(number)).timeout(PATIENCE).await.unwrap();
        self.post(number..number + 1).await;
        self.counts("SELECT count(*) FROM entries WHERE who = 'node'", number + 1).await;
    }

    async fn group_has_each_once(&self, count: i64) {
        self.has_each_once("group", 0..count).await;
        self.has_each_once("unkeyed", 0..count).await;
    }

    async fn rows_of(&self, who: &str) -> i64 {
        let query = sqlx::query_scalar("SELECT count(*) FROM entries WHERE who = $1");
        query.bind(who.to_owned()).fetch_one(&self.pool).await.unwrap()
    }
}

async fn reports_newer(node: &Node, kind: &str) {
    eventually_within(PATIENCE, "health names the newer record", async || {
        let health = node.health().await.to_string();
        if health.contains(&format!("{NEWER} {kind}")) { Ok(()) } else { Err(health) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_on_a_newer_checkpoint_handles_nothing_and_leaves_it_alone() {
    let Some(ledger) = Ledger::open("newer checkpoint at startup").await else { return };
    let node = ledger.start(app()).await;
    ledger.post(0..2).await;
    ledger.has_each_once("node", 0..2).await;
    node.stop().await;
    let (today, later) = (ledger.checkpoint().await, json!({"format": 2, "handled": "1-2"}));
    ledger.set_checkpoint(&later).await;
    ledger.post(2..4).await;

    let node = ledger.start_unready().await;
    ledger.counts("SELECT count(*) FROM entries WHERE who = 'group'", 4).await;
    assert_eq!((ledger.checkpoint().await, ledger.rows_of("node").await), (later.clone(), 2));
    reports_newer(&node, "checkpoint").await;
    assert!(!node.health().await.is_ready());
    node.stop().await;
    assert_eq!((ledger.checkpoint().await, ledger.rows_of("node").await), (later, 2));

    ledger.set_checkpoint(&today).await;
    let _node = ledger.start(app()).await;
    ledger.has_each_once("node", 0..4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_commits_nothing_over_a_newer_checkpoint() {
    let Some(ledger) = Ledger::open("newer checkpoint and a transaction").await else { return };
    let node = ledger.start(app()).await;
    ledger.post(0..2).await;
    ledger.has_each_once("node", 0..2).await;
    let today = ledger.checkpoint().await;
    let mut later = today.clone();
    later["format"] = 2.into(); // it still decodes, but means something else
    ledger.set_checkpoint(&later).await;
    ledger.post(2..4).await;
    ledger.counts("SELECT count(*) FROM entries WHERE who = 'group'", 4).await;
    reports_newer(&node, "checkpoint").await;
    assert_eq!((ledger.checkpoint().await, ledger.rows_of("node").await), (later, 2));

    ledger.set_checkpoint(&today).await;
    ledger.has_each_once("node", 0..4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_starts_no_handler_once_it_has_met_a_newer_checkpoint() {
    let Some(ledger) = Ledger::open("newer checkpoint while running").await else { return };
    let node = ledger.start(App::new("ledger").function(without_tx).state(ledger.pool.clone())).await;
    let later = json!({"format": 2});
    ledger.run("INSERT INTO held VALUES (0)").await;
    ledger.post(0..1).await;
    ledger.post(0..1).await; // waits for its key
    ledger.counts("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", 1).await;
    ledger.set_checkpoint(&later).await;
    ledger.post(1..2).await; // the write of its checkpoint finds the newer one
    reports_newer(&node, "checkpoint").await;
    ledger.post(2..3).await;
    ledger.run("DELETE FROM held").await;
    ledger.counts("SELECT count(DISTINCT number) FROM entries WHERE number < 2", 2).await;
    node.stop().await;
    assert_eq!((ledger.checkpoint().await, ledger.rows_of("plain").await), (later, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_starts_on_a_newer_partition_record_handles_nothing_and_leaves_it_alone() {
    let Some(ledger) = Ledger::open("newer partitions at startup").await else { return };
    let node = ledger.start(app()).await;
    ledger.post_both(0).await;
    ledger.group_has_each_once(1).await;
    node.stop().await;
    let (today, later) = (ledger.partitions().await, json!({"format": 3, "shards": 128}));
    ledger.set_partitions(&later).await;
    ledger.mediator().publish(Jotted(1)).await.unwrap();

    let node = ledger.start_unready().await;
    assert_eq!(ledger.partitions().await, later);
    reports_newer(&node, "partition record").await;
    assert!(!node.health().await.is_ready());
    let transport = nats::Transport::connect(ledger.nats.url()).await.unwrap();
    transport.reach(PATIENCE).await.unwrap();
    let groups = transport.client_of("convoke").unwrap().groups();
    let rewound = groups.rewind("ledger", "books", SystemTime::UNIX_EPOCH).await;
    for error in [groups.list().await.unwrap_err(), rewound.unwrap_err()] {
        assert!(error.to_string().contains(NEWER), "{error}");
    }
    ledger.post(1..2).await;
    ledger.counts("SELECT count(*) FROM entries WHERE who = 'node'", 2).await;
    assert_eq!((ledger.rows_of("group").await, ledger.rows_of("unkeyed").await), (1, 1));
    assert_eq!(ledger.partitions().await, later);

    ledger.set_partitions(&today).await;
    node.ready(PATIENCE).await.unwrap();
    ledger.group_has_each_once(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_stops_reading_when_its_partition_record_becomes_newer() {
    let Some(ledger) = Ledger::open("newer partitions while running").await else { return };
    let node = ledger.start(app()).await;
    ledger.post_both(0).await;
    ledger.group_has_each_once(1).await;
    let today = ledger.partitions().await;
    let mut later = today.clone();
    later["format"] = 3.into(); // it still decodes, but means something else
    ledger.set_partitions(&later).await;
    reports_newer(&node, "partition record").await;
    let stream = ledger.jetstream().await.get_stream(EVENTS).await.unwrap();
    eventually_within(PATIENCE, "no consumer of the group is read", async || {
        let consumers: Vec<_> = stream.consumers().try_collect().await.unwrap();
        !consumers.iter().any(|info| info.name.contains("__group__") && info.num_waiting > 0)
    })
    .await;
    ledger.post_both(1).await;
    assert_eq!((ledger.rows_of("group").await, ledger.rows_of("unkeyed").await), (1, 1));
    assert_eq!(ledger.partitions().await, later);

    ledger.set_partitions(&today).await;
    ledger.group_has_each_once(2).await;
    eventually_within(PATIENCE, "health recovers", async || !node.health().await.to_string().contains(NEWER))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_that_a_later_release_added_to_a_checkpoint_or_partition_record_are_kept() {
    let Some(ledger) = Ledger::open("added fields").await else { return };
    let node = ledger.start(app()).await;
    ledger.post_both(0).await;
    ledger.group_has_each_once(1).await;
    node.stop().await;
    let added = json!({"zones": ["a", 1]});
    let (mut checkpoint, mut partitions) = (ledger.checkpoint().await, ledger.partitions().await);
    partitions["ranges"][0]["added"] = added.clone();
    for record in [&mut checkpoint, &mut partitions] {
        record["added"] = added.clone();
        record.as_object_mut().unwrap().remove("format"); // as earlier releases write it
    }
    ledger.set_checkpoint(&checkpoint).await;
    ledger.set_partitions(&partitions).await;

    let _node = ledger.start(app()).await;
    ledger.post_both(1).await;
    ledger.group_has_each_once(2).await;
    ledger.has_each_once("node", 0..2).await;
    let (checkpoint, partitions) = (ledger.checkpoint().await, ledger.partitions().await);
    assert_eq!(partitions["ranges"][0]["added"], added);
    for record in [checkpoint, partitions] {
        assert_eq!((&record["added"], &record["format"]), (&added, &1.into()));
    }
}
