//! Services with three groups each, on three NATS servers with default limits.
//!
//! The short form runs with the other tests. `CONVOKE_SOAK=1` asks for 20 services. With `--nocapture`, it prints the figures
//! of `docs/operations/sizing.md`.
#![cfg(feature = "nats")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use async_nats::jetstream;
use convoke::{App, Context, Event, Handled, Node, State, handler, nats};
use convoke_conformance::NatsCluster;
use convoke_testing::{eventually_within, is_soak};
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const PATIENCE: Duration = Duration::from_secs(180);
const EVENTS: &str = "CONVOKE_EVENTS";
const GROUPS: usize = 3;
/// A group's four ranges, and its events without a key.
const CONSUMERS_PER_GROUP: usize = 5;
const KEYS: u32 = 16;
/// The longest period of what an idle node does, apart from renewing its pull requests.
const IDLE_PERIOD: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "many.placed.v1", key = customer)]
struct Placed {
    customer: u32,
    number: u32,
}

/// A node and one of its groups.
type Member = (String, &'static str);

/// The numbers that each group has handled, in the order of their first runs.
#[derive(Clone, Default)]
struct Runs(Arc<Mutex<BTreeMap<Member, Vec<u32>>>>);

impl Runs {
    fn note(&self, cx: &Context, group: &'static str, event: &Placed) -> Handled {
        let mut runs = self.0.lock().unwrap();
        let numbers = runs.entry((cx.node().to_owned(), group)).or_default();
        if !numbers.contains(&event.number) {
            numbers.push(event.number);
        }
        Ok(())
    }
}

#[handler(group = "mail")]
async fn mail(event: Placed, cx: &Context, State(runs): State<Runs>) -> Handled {
    runs.note(cx, "mail", &event)
}

#[handler(group = "audit")]
async fn audit(event: Placed, cx: &Context, State(runs): State<Runs>) -> Handled {
    runs.note(cx, "audit", &event)
}

#[handler(group = "books")]
async fn books(event: Placed, cx: &Context, State(runs): State<Runs>) -> Handled {
    runs.note(cx, "books", &event)
}

/// A service with one node.
struct Service {
    node: Node,
    client: async_nats::Client,
}

impl Service {
    async fn start(cluster: &NatsCluster, namespace: &str, name: &str, runs: &Runs) -> Self {
        // Two namespaces on three servers reserve their storage on one disk.
        let config = nats::Config::new(cluster.url()).replicas(3).storage_max(1 << 30);
        let transport = nats::Transport::connect_with(config).await.unwrap();
        let client = transport.jetstream().client();
        let mut stores = nats::StoresConfig::default();
        namespace.clone_into(&mut stores.namespace);
        let mut app = App::new(name).edition(2027).node(name).state(runs.clone()).discover_in(&[]);
        namespace.clone_into(&mut app.config_mut().namespace);
        let app = app.function(mail).function(audit).function(books);
        let node =
            app.stores(transport.stores_with(stores).unwrap()).transport(transport).start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        Self { node, client }
    }

    /// The bytes per second that the node sends and receives during `window`.
    async fn traffic(&self, window: Duration) -> u64 {
        let statistics = self.client.statistics();
        let bytes =
            || statistics.in_bytes.load(Ordering::Relaxed) + statistics.out_bytes.load(Ordering::Relaxed);
        let before = bytes();
        sleep(window).await;
        (bytes() - before) / window.as_secs()
    }
}

/// Publishes numbered events, and remembers those that NATS has confirmed.
#[derive(Default)]
struct Publisher {
    next: u32,
    confirmed: Vec<u32>,
}

impl Publisher {
    async fn publish(&mut self, node: &Node, count: usize) {
        let (goal, deadline) = (self.confirmed.len() + count, Instant::now() + PATIENCE);
        while self.confirmed.len() < goal {
            let number = self.next;
            self.next += 1;
            match node.mediator().publish(Placed { customer: number % KEYS, number }).await {
                Ok(_) => self.confirmed.push(number),
                Err(error) => {
                    assert!(Instant::now() < deadline, "NATS stores no events: {error}");
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

/// Waits until every group has its consumers, and returns the number of the namespace's Raft groups.
async fn raft_groups(jetstream: &jetstream::Context, groups: usize) -> usize {
    eventually_within(PATIENCE, "every group has its consumers, and no more", async || {
        let streams: Vec<_> = jetstream.streams().try_collect().await.map_err(|error| error.to_string())?;
        let events = streams.iter().find(|stream| stream.config.name == EVENTS);
        let consumers = events.map(|stream| stream.state.consumer_count);
        if consumers != Some(groups * CONSUMERS_PER_GROUP) {
            return Err(format!("{consumers:?} consumers"));
        }
        let ours = streams.iter().filter(|stream| stream.config.name.contains("CONVOKE_"));
        Ok(ours.map(|stream| 1 + stream.state.consumer_count).sum())
    })
    .await
}

/// The other node has a namespace to itself, so that both are measured at the same time and under the same load.
async fn stays_quiet(cluster: &NatsCluster, service: &Service) {
    let alone = Service::start(cluster, "alone", "service-00", &Runs::default()).await;
    sleep(IDLE_PERIOD).await; // leaves out the traffic of its start
    let (idle_alone, idle) = tokio::join!(alone.traffic(4 * IDLE_PERIOD), service.traffic(4 * IDLE_PERIOD));
    let memory = cluster.servers().iter().map(|server| server.rss_bytes() >> 20).max().unwrap();
    println!(
        "an idle node: {idle} bytes/s, and {idle_alone} bytes/s alone; an idle server: up to {memory} MiB"
    );
    assert!(2 * idle <= 3 * idle_alone, "an idle node has {idle} bytes/s of traffic, and {idle_alone} alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn many_services_fit_three_servers_stay_quiet_when_idle_and_lose_nothing_while_one_restarts() {
    let Some(cluster) = NatsCluster::start_or_skip("many services").await else { return };
    let (count, events) = if is_soak() { (20, 100) } else { (2, 16) };
    if is_soak() {
        // Nodes then poll their backlogs, as in production. The short form leaves out this switch, which is for the whole process.
        convoke_core::backend::telemetry::enable_metrics();
    }
    let (runs, mut services) = (Runs::default(), Vec::new());
    for number in 0..count {
        services.push(Service::start(&cluster, "convoke", &format!("service-{number:02}"), &runs).await);
    }
    let jetstream = jetstream::new(services[0].client.clone());
    let raft_groups = raft_groups(&jetstream, count * GROUPS).await;
    println!(
        "{count} services: {} consumers of events, {raft_groups} Raft groups",
        count * GROUPS * CONSUMERS_PER_GROUP
    );
    if is_soak() {
        stays_quiet(&cluster, &services[0]).await;
    }

    let (mut publisher, node) = (Publisher::default(), &services[0].node);
    publisher.publish(node, events).await;
    let leader =
        eventually_within(PATIENCE, "a server leads", async || cluster.leader_of(EVENTS).await).await;
    cluster.servers()[leader].kill();
    publisher.publish(node, events).await;
    cluster.servers()[leader].restart().await.unwrap();
    publisher.publish(node, events).await;
    let confirmed = publisher.confirmed;
    eventually_within(PATIENCE, "every group has handled every event", async || {
        let runs = runs.0.lock().unwrap();
        let done =
            runs.values().filter(|numbers| confirmed.iter().all(|number| numbers.contains(number))).count();
        if done == count * GROUPS { Ok(()) } else { Err(done) }
    })
    .await;
    for (member, numbers) in &*runs.0.lock().unwrap() {
        for key in 0..KEYS {
            let of_key = numbers.iter().filter(|number| *number % KEYS == key && confirmed.contains(number));
            assert!(of_key.is_sorted(), "{member:?} handled the key {key} out of order: {numbers:?}");
        }
    }
    let stream =
        eventually_within(PATIENCE, "the stream answers", async || jetstream.get_stream(EVENTS).await.ok())
            .await;
    let state = &stream.cached_info().state;
    println!("a small event: {} bytes in the stream", state.bytes / state.messages);
}
