//! The order system on each kind of server. `make matrix` runs these tests on several versions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoke::backend::sync::Mutex;
use convoke_conformance::RedisSentinels;
use convoke_testing::eventually_within;
use convoke_testing::servers::{NatsServer, PgBouncer, PostgresServer, RedisServer};
use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep};

use crate::process::Node;
use crate::timing::soak_limit;

const ORDERS: usize = 40;
const CALLER_PAUSE: Duration = Duration::from_millis(20);
const FAILOVER_WITHIN: Duration = Duration::from_secs(10);
const UNREADY_WITHIN: Duration = Duration::from_secs(5);
/// The limit for steps whose speed is not under test.
const PATIENCE: Duration = Duration::from_secs(60);

async fn two_nodes(nats: &NatsServer, store: &[&str]) -> Vec<Node> {
    let url = nats.url();
    let start = async |id| {
        let node = Node::start(&[&["--node", id, "--nats", &url], store].concat()).await;
        node.ready().await;
        node
    };
    join_all(["node1", "node2"].map(start)).await
}

/// Checks that every node lists exactly these orders, and has one event of each.
async fn each_is_there_once(nodes: &[Node], ids: &BTreeSet<String>) {
    let expected: Vec<_> = ids.iter().cloned().collect();
    for node in nodes {
        let mut listed = node.orders().await;
        listed.sort();
        assert_eq!(listed, expected);
        let events = async || {
            let events = node.get("/events?limit=10000").await.json();
            let order = |event: &serde_json::Value| event["orderId"].as_str().expect("an ID").to_owned();
            let mut orders: Vec<_> = events.as_array().expect("a list").iter().map(order).collect();
            orders.sort();
            if orders == expected { Ok(()) } else { Err((orders.len(), expected.len())) }
        };
        eventually_within(PATIENCE, "the node has one event per order", events).await;
    }
}

/// Places each order on two nodes.
async fn short_run(test: &str, store: &[&str]) {
    let Some(nats) = NatsServer::start_or_skip(test).await else { return };
    let nodes = two_nodes(&nats, store).await;
    let mut ids = BTreeSet::new();
    for key in (0..ORDERS).map(|at| format!("k-{at}")) {
        for answer in join_all(nodes.iter().map(|node| node.place(&key))).await {
            let answer = answer.expect("the node responds");
            assert_eq!(answer.status, 201, "{answer:?}");
            ids.insert(answer.text_of("orderId"));
        }
    }
    assert_eq!(ids.len(), ORDERS);
    each_is_there_once(&nodes, &ids).await;
}

#[tokio::test]
async fn orders_on_nats_are_placed_once() {
    short_run("orders_on_nats_are_placed_once", &[]).await;
}

#[tokio::test]
async fn orders_on_redis_are_placed_once() {
    let test = "orders_on_redis_are_placed_once";
    let Some(redis) = RedisServer::start_or_skip(test).await else { return };
    short_run(test, &["--redis", &redis.url()]).await;
}

#[tokio::test]
async fn orders_on_postgres_are_placed_once() {
    let test = "orders_on_postgres_are_placed_once";
    let Some(postgres) = PostgresServer::start_or_skip(test).await else { return };
    short_run(test, &["--database", &postgres.url()]).await;
}

#[tokio::test]
async fn orders_behind_pgbouncer_are_placed_once() {
    let test = "orders_behind_pgbouncer_are_placed_once";
    let Some(postgres) = PostgresServer::start_or_skip(test).await else { return };
    let pooler =
        PgBouncer::builder(&postgres).option("pool_mode", "session").option("default_pool_size", "80");
    let Some(pooler) = pooler.start_or_skip(test).await else { return };
    short_run(test, &["--database", &pooler.url()]).await;
}

#[tokio::test]
async fn a_node_is_not_ready_while_redis_rejects_writes() {
    let test = "a_node_is_not_ready_while_redis_rejects_writes";
    let Some(nats) = NatsServer::start_or_skip(test).await else { return };
    let Some(redis) = RedisServer::start_or_skip(test).await else { return };
    let Some(other) = RedisServer::start_or_skip(test).await else { return };
    let node = Node::one("node1", &nats, Some(&redis)).await;
    let is_unready = async || node.get("/readyz").await.status == 503;
    node.ready().await;
    redis.ask("CONFIG SET maxmemory 1").await.expect("it responds");
    eventually_within(soak_limit(UNREADY_WITHIN), "a full Redis makes the node unready", is_unready).await;
    redis.ask("CONFIG SET maxmemory 0").await.expect("it responds");
    eventually_within(PATIENCE, "Redis is healthy", async || !is_unready().await).await;
    redis.ask(&format!("REPLICAOF 127.0.0.1 {}", other.port())).await.expect("it responds");
    assert!(is_unready().await, "a replica gets no grace period");
}

/// Callers that place new orders until they are stopped.
#[derive(Default)]
struct Load {
    /// The ID of each order if it was acknowledged, by idempotency key.
    requests: Mutex<BTreeMap<String, Option<String>>>,
    stopped: AtomicBool,
}

impl Load {
    /// Runs one caller per node.
    async fn call(&self, name: &str, nodes: &[Node]) {
        let call = async |(number, node)| {
            let keys = (0..).map(|at| format!("{name}-{number}-{at}"));
            for key in keys.take_while(|_| !self.stopped.load(Ordering::Relaxed)) {
                let id = place(node, &key).await;
                self.requests.lock().insert(key, id);
                sleep(CALLER_PAUSE).await;
            }
        };
        join_all(nodes.iter().enumerate().map(call)).await;
    }

    /// Waits until both callers of this name have had this many orders acknowledged.
    async fn until_acknowledged(&self, name: &str, count: usize, within: Duration) {
        let acknowledged = |prefix: String| {
            self.requests.lock().iter().filter(|(key, id)| key.starts_with(&prefix) && id.is_some()).count()
        };
        let both = async || (0..2).all(|number| acknowledged(format!("{name}-{number}-")) >= count);
        eventually_within(within, "both nodes acknowledge orders", both).await;
    }
}

async fn place(node: &Node, key: &str) -> Option<String> {
    let answer = node.place(key).await.expect("the node responds");
    (answer.status == 201).then(|| answer.text_of("orderId"))
}

#[tokio::test]
async fn a_sentinel_failover_under_load_loses_and_doubles_no_acknowledged_order() {
    let test = "a_sentinel_failover_under_load_loses_and_doubles_no_acknowledged_order";
    let Some(nats) = NatsServer::start_or_skip(test).await else { return };
    let Some(redis) = RedisSentinels::start_or_skip(test).await else { return };
    let config = tempfile::NamedTempFile::new().expect("a file can be created");
    std::fs::write(&config, "redis.wait_replicas = 1").expect("it is written");
    let config = config.path().to_str().expect("a path in UTF-8");
    let nodes = two_nodes(&nats, &["--redis", &redis.url(), "--config", config]).await;

    let load = Load::default();
    let callers = join(load.call("first", &nodes), load.call("second", &nodes));
    let failover = async {
        load.until_acknowledged("first", ORDERS / 2, PATIENCE).await;
        // The primary takes writes that no replica gets. Without `wait_replicas`, they are acknowledged and then lost.
        redis.cut_replication().await;
        redis.servers()[0].ask("CONFIG RESETSTAT").await.expect("it responds");
        let has_committed = async || {
            redis.servers()[0]
                .ask("INFO commandstats")
                .await
                .is_ok_and(|stats| stats.contains("cmdstat_xadd"))
        };
        eventually_within(PATIENCE, "the primary commits an order", has_committed).await;
        redis.servers()[0].kill();
        let killed = Instant::now();
        // New callers measure the outage, because the others may be waiting for the lease of an interrupted attempt.
        let recovered = async {
            load.until_acknowledged("late", 1, soak_limit(FAILOVER_WITHIN)).await;
            println!("orders succeeded again after {:.1?}", killed.elapsed());
            load.stopped.store(true, Ordering::Relaxed);
        };
        join(load.call("late", &nodes), recovered).await;
    };
    join(callers, failover).await;

    let mut ids = BTreeSet::new();
    let requests = std::mem::take(&mut *load.requests.lock());
    for (key, acknowledged) in requests {
        let id = eventually_within(PATIENCE, "a retry succeeds", || place(&nodes[0], &key)).await;
        assert!(acknowledged.is_none_or(|first| first == id), "the order of {key} was lost");
        ids.insert(id);
    }
    each_is_there_once(&nodes, &ids).await;
}
