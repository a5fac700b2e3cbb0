//! The nodes of a release are replaced by current ones under load. `CONVOKE_OLD_BIN` names the release's programs.
mod load;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use convoke::nats;
use convoke_conformance::is_soak;
use convoke_testing::{
    eventually_within,
    servers::{NatsServer, PostgresServer, RedisServer, free_port},
};
use futures_util::future::join;
use load::Load;
use rustix::process::Signal;

use super::effects::Witness;
use crate::process::Node;

const IDS: [&str; 3] = ["node1", "node2", "node3"];
const PATIENCE: Duration = Duration::from_secs(90);
/// The orders that each step must see, both over HTTP and from jobs.
const ORDERS_PER_STEP: usize = 20;

/// `make soak` builds the release. Without it, these tests are left out.
fn old_programs() -> Option<PathBuf> {
    let folder = std::env::var_os("CONVOKE_OLD_BIN").map(PathBuf::from);
    assert!(folder.is_some() || !is_soak(), "set CONVOKE_OLD_BIN, or run `make soak`");
    folder
}

struct Fleet {
    old_programs: PathBuf,
    nats: NatsServer,
    witness: Witness,
    /// The arguments of each node.
    arguments: [Vec<String>; 3],
    nodes: Vec<Node>,
    /// The logs of the processes that have ended.
    past_logs: Vec<String>,
}

impl Fleet {
    async fn without_nodes(test: &str, store: &[&str]) -> Option<Self> {
        let (old_programs, witness) = (old_programs()?, Witness::default());
        let nats = NatsServer::start_or_skip(test).await?;
        let (url, effects) = (nats.url(), witness.start().await);
        let arguments = IDS.map(|id| {
            let listen = format!("127.0.0.1:{}", free_port().expect("a free port"));
            let own = ["--node", id, "--listen", &listen, "--nats", &url, "--effects-url", &effects];
            own.iter().chain(store).map(|&argument| argument.to_owned()).collect()
        });
        Some(Self { old_programs, nats, witness, arguments, nodes: Vec::new(), past_logs: Vec::new() })
    }

    /// Starts a node of the old or the current release. If it is running, it is stopped gracefully first.
    async fn deploy(&mut self, index: usize, is_old: bool) {
        if let Some(node) = self.nodes.get_mut(index) {
            node.signal(Signal::TERM);
            let status = node.ended(PATIENCE).await;
            assert!(status.success(), "{status}: {:?}", node.complaints());
            self.past_logs.extend(self.nodes.remove(index).lines());
        }
        let arguments: Vec<_> = self.arguments[index].iter().map(String::as_str).collect();
        let node = if is_old {
            Node::start_release(&self.old_programs, &arguments).await
        } else {
            Node::start(&arguments).await
        };
        node.ready().await;
        self.nodes.insert(index, node);
    }

    /// Waits until more orders were placed in both ways.
    async fn serves(&self) {
        let placed = || ["web-", "job-"].map(|way| self.witness.count("order", way));
        let wanted = placed().map(|placed| placed + ORDERS_PER_STEP);
        let more = async || {
            let placed = placed();
            if placed[0] >= wanted[0] && placed[1] >= wanted[1] { Ok(()) } else { Err((placed, wanted)) }
        };
        eventually_within(PATIENCE, "orders are placed over HTTP and by jobs", more).await;
    }

    /// The nodes and IDs in the reports of a kind. A report that times out is sent again, so runs are counted in the logs.
    fn reported(&self, kind: &str) -> BTreeSet<(String, String)> {
        let reports = self.witness.of_kind(kind);
        reports.iter().map(|report| (report["node"].clone(), report["id"].clone())).collect()
    }

    /// Checks that each request placed one order, each job ran once, and each node handled each event once.
    async fn has_done_everything_once(&self, load: &Load) {
        let (web, jobs) = (load.web_orders(), load.job_keys());
        let events = 2 * web.len() + jobs.len(); // a job ships each order that was placed over HTTP
        let reported = async || {
            let counts = [self.reported("ship").len(), self.reported("event").len()];
            let expected = [web.len(), IDS.len() * events];
            if counts == expected { Ok(()) } else { Err((counts, expected)) }
        };
        eventually_within(PATIENCE, "shipments and events are all reported", reported).await;
        for (key, id) in &web {
            let again = self.nodes[0].place(key).await.expect("the node responds");
            assert_eq!(again.text_of("orderId"), *id, "a retry of {key} gets the first order");
        }

        let orders = self.witness.of_kind("order");
        let by_key: BTreeMap<_, _> = orders.iter().map(|order| (&order["key"], &order["id"])).collect();
        assert!(by_key.keys().copied().eq(jobs.iter().chain(web.keys())), "each key placed an order");
        let mut listed = self.nodes[0].orders().await;
        listed.sort();
        assert!(listed.iter().eq(by_key.into_values().collect::<BTreeSet<_>>()), "those orders are stored");
        let shipped: BTreeSet<_> = self.reported("ship").into_iter().map(|(_, order)| order).collect();
        assert_eq!(shipped, web.values().cloned().collect());
        let logs: Vec<_> = self.nodes.iter().flat_map(Node::lines).chain(self.past_logs.clone()).collect();
        let runs = |handler| logs.iter().filter(|line| line.contains(handler)).count();
        assert_eq!(runs(" received orders."), IDS.len() * events);
        assert_eq!(runs("handles ShipOrder"), web.len());
        let repeated = runs("handles PlaceOrder") - listed.len();
        assert!(repeated <= load.timeouts(), "only a run that timed out is repeated, but {repeated} were");
        let nats = nats::Transport::connect(self.nats.url()).await.expect("a valid address");
        nats.reach(PATIENCE).await.expect("NATS is running");
        let dead = nats.jetstream().get_stream("CONVOKE_DEAD").await.expect("the stream exists");
        assert_eq!(dead.cached_info().state.messages, 0, "nothing was dead-lettered");
        println!(
            "{} orders, {} jobs, {events} events, {} timeouts",
            listed.len(),
            web.len() + jobs.len(),
            load.timeouts()
        );
    }
}

async fn rolling_upgrade(test: &str, store: &[&str]) {
    let Some(mut fleet) = Fleet::without_nodes(test, store).await else { return };
    for index in 0..IDS.len() {
        fleet.deploy(index, true).await;
    }
    let load = Load::new(
        &fleet.nats.url(),
        fleet.witness.clone(),
        fleet.nodes.iter().map(|node| node.url.clone()).collect(),
    )
    .await;
    let upgrade = async {
        // The second and third steps roll the first node back, and upgrade it again.
        for (index, is_old) in [(0, false), (0, true), (0, false), (1, false), (2, false)] {
            fleet.serves().await;
            fleet.deploy(index, is_old).await;
        }
        fleet.serves().await;
        load.stop();
    };
    join(load.run(), upgrade).await;
    fleet.has_done_everything_once(&load).await;
}

#[tokio::test]
async fn a_rolling_upgrade_on_nats_loses_and_doubles_nothing() {
    rolling_upgrade("a_rolling_upgrade_on_nats_loses_and_doubles_nothing", &[]).await;
}

#[tokio::test]
async fn a_rolling_upgrade_on_redis_loses_and_doubles_nothing() {
    let test = "a_rolling_upgrade_on_redis_loses_and_doubles_nothing";
    let Some(_) = old_programs() else { return };
    let Some(redis) = RedisServer::start_or_skip(test).await else { return };
    rolling_upgrade(test, &["--redis", &redis.url()]).await;
}

#[tokio::test]
async fn a_rolling_upgrade_on_postgres_loses_and_doubles_nothing() {
    let test = "a_rolling_upgrade_on_postgres_loses_and_doubles_nothing";
    let Some(_) = old_programs() else { return };
    let Some(postgres) = PostgresServer::builder().option("max_connections", "200").start_or_skip(test).await
    else {
        return;
    };
    rolling_upgrade(test, &["--database", &postgres.url()]).await;
}

#[tokio::test]
async fn an_old_node_joins_a_namespace_that_a_current_one_created_and_keeps_its_limits() {
    let test = "an_old_node_joins_a_namespace_that_a_current_one_created_and_keeps_its_limits";
    let Some(mut fleet) = Fleet::without_nodes(test, &[]).await else { return };
    fleet.deploy(0, false).await;
    fleet.deploy(1, true).await;
    let first = fleet.nodes[0].place("k-1").await.expect("the node responds");
    let again = fleet.nodes[1].place("k-1").await.expect("the node responds");
    assert_eq!(first.text_of("orderId"), again.text_of("orderId"));

    let longer = nats::Config::new(fleet.nats.url()).events(|events| events.max_age *= 2);
    let transport = nats::Transport::connect_with(longer.clone()).await.expect("a valid configuration");
    let jetstream = transport.jetstream();
    let other = convoke::App::new("other").node("other").transport(transport);
    let _other = other.start().await.expect("it raises the limit");
    fleet.deploy(1, true).await;
    let again = fleet.nodes[1].place("k-1").await.expect("the node responds");
    assert_eq!(first.text_of("orderId"), again.text_of("orderId"));
    let events = jetstream.get_stream("CONVOKE_EVENTS").await.expect("the stream exists");
    assert_eq!(events.cached_info().config.max_age, longer.events.max_age);
}
