//! How many consumers a group has on NATS, and what happens at the servers' limit of Raft groups.
#![cfg(feature = "nats")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_nats::jetstream;
use convoke::{App, Event, Handled, Node, State, handler, nats};
use convoke_conformance::NatsCluster;
use convoke_testing::{eventually_within, servers::NatsServer};
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const PATIENCE: Duration = Duration::from_secs(60);
const RECORD: &str = "$KV.CONVOKE_NODES.partitions.orders.mail";
/// Enough keys for every range to have some.
const KEYS: u32 = 64;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ranges.placed.v1", key = customer)]
struct Placed {
    customer: u32,
    round: u32,
}

#[derive(Clone, Default)]
struct Mails(Arc<Mutex<Vec<Placed>>>);

#[handler(group = "mail")]
async fn mail(event: Placed, State(mails): State<Mails>) -> Handled {
    mails.0.lock().unwrap().push(event);
    Ok(())
}

#[handler(group = "audit")]
async fn audit(_: Placed) -> Handled {
    Ok(())
}

#[handler(group = "books")]
async fn books(_: Placed) -> Handled {
    Ok(())
}

async fn on_nats(app: App, config: nats::Config) -> App {
    let transport = nats::Transport::connect_with(config).await.unwrap();
    app.stores(transport.stores()).transport(transport)
}

struct Site {
    server: NatsServer,
    jetstream: jetstream::Context,
    mails: Mails,
}

impl Site {
    async fn open(test: &str) -> Option<Self> {
        let server = NatsServer::start_or_skip(test).await?;
        let jetstream = jetstream::new(async_nats::connect(server.url()).await.unwrap());
        Some(Self { server, jetstream, mails: Mails::default() })
    }

    fn orders(&self, node: &str) -> App {
        App::new("orders").node(node).state(self.mails.clone()).discover_in(&[]).function(mail)
    }

    fn with_three_groups(&self, node: &str) -> App {
        self.orders(node).function(audit).function(books)
    }

    async fn start(&self, app: App, mut settings: Value) -> Node {
        settings["urls"] = json!([self.server.url()]);
        let node = on_nats(app, serde_json::from_value(settings).unwrap()).await.start().await.unwrap();
        node.ready(PATIENCE).await.unwrap();
        node
    }

    async fn place(&self, rounds: Range<u32>) {
        let shop = self.start(App::new("shop").node("shop"), json!({})).await;
        for (round, customer) in rounds.flat_map(|round| (0..KEYS).map(move |customer| (round, customer))) {
            shop.mediator().publish(Placed { customer, round }).await.unwrap();
        }
        shop.stop().await;
    }

    async fn has_mailed_once_in_order(&self, rounds: u32) {
        let mails = || self.mails.0.lock().unwrap().clone();
        eventually_within(PATIENCE, "all mails are sent", async || mails().len() >= (rounds * KEYS) as usize)
            .await;
        for customer in 0..KEYS {
            let sent = mails().into_iter().filter(|mail| mail.customer == customer).map(|mail| mail.round);
            assert_eq!(sent.collect::<Vec<_>>(), (0..rounds).collect::<Vec<_>>(), "customer {customer}");
        }
    }

    /// Waits until this many ranges of the group have a consumer.
    async fn has_ranges(&self, group: &str, expected: usize) {
        let events = self.jetstream.get_stream("CONVOKE_EVENTS").await.unwrap();
        let prefix = format!("orders__group__{group}=");
        eventually_within(PATIENCE, "each range has a consumer", async || {
            let names: Vec<String> = events.consumer_names().try_collect().await.unwrap();
            let ranges = names.iter().filter_map(|name| name.strip_prefix(&prefix)?.split('=').next());
            let ranges: BTreeSet<_> = ranges.map(str::to_owned).collect();
            if ranges.len() == expected { Ok(()) } else { Err(ranges) }
        })
        .await;
    }

    async fn records(&self) -> jetstream::stream::Stream {
        self.jetstream.get_stream("KV_CONVOKE_NODES").await.unwrap()
    }

    async fn record(&self) -> Value {
        let record = self.records().await.get_last_raw_message_by_subject(RECORD).await.unwrap();
        serde_json::from_slice(&record.payload).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_edition_2027_each_of_three_groups_has_four_ranges_that_its_nodes_share_in_order() {
    let Some(site) = Site::open("three groups").await else { return };
    let first = site.start(site.with_three_groups("n1").edition(2027), json!({})).await;
    site.place(0..2).await;
    let _second = site.start(site.with_three_groups("n2"), json!({})).await;
    site.place(2..4).await;
    first.stop().await;
    site.place(4..6).await;
    site.has_mailed_once_in_order(6).await;
    assert_eq!(site.record().await["format"], 2, "a node of 0.1.2 must not take the record for damaged");
    for group in ["mail", "audit", "books"] {
        site.has_ranges(group, 4).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_keeps_its_ranges_when_the_choice_changes_and_when_its_record_is_lost() {
    for (before, after, ranges, format) in [(json!({}), 1, 16, 1), (json!({"group_ranges": 2}), 16, 2, 2)] {
        let Some(site) = Site::open("a changed choice").await else { return };
        let node = site.start(site.orders("n1"), before).await;
        site.place(0..1).await;
        site.has_mailed_once_in_order(1).await;
        site.has_ranges("mail", ranges).await;
        node.stop().await;
        for round in 1..3 {
            site.place(round..round + 1).await;
            let node = site.start(site.orders("n1"), json!({"group_ranges": after})).await;
            site.has_mailed_once_in_order(round + 1).await;
            site.has_ranges("mail", ranges).await;
            assert_eq!(site.record().await["format"], format);
            node.stop().await;
            assert_eq!(site.records().await.purge().filter(RECORD).await.unwrap().purged, 1);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_follows_a_record_that_an_earlier_release_wrote_in_place_of_a_lost_one() {
    let Some(site) = Site::open("a replaced record").await else { return };
    let _node = site.start(site.orders("n1"), json!({"group_ranges": 2})).await;
    site.place(0..1).await;
    site.has_mailed_once_in_order(1).await;
    let free = json!({"owner": null, "generation": 1, "next": null});
    let record = json!({"names": ["ranges.placed.v1"], "ranges": vec![free; 16]});
    site.jetstream.publish(RECORD, record.to_string().into()).await.unwrap().await.unwrap();
    site.has_ranges("mail", 2 + 16).await;
    site.place(1..2).await;
    site.has_mailed_once_in_order(2).await;
}

#[tokio::test]
async fn a_number_of_ranges_that_does_not_divide_the_partitions_is_rejected() {
    for ranges in [0, 3, 32] {
        let config = serde_json::from_value(json!({"group_ranges": ranges})).unwrap();
        let error = nats::Transport::connect_with(config).await.unwrap_err().to_string();
        assert!(error.contains("use 1, 2, 4, 8 or 16"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_and_doctor_name_max_ha_assets() {
    let limited = NatsServer::builder().config_text("jetstream { limits { max_ha_assets: 22 } }");
    let started = NatsCluster::start_with(limited).await;
    let Some(cluster) = convoke_testing::servers::started_or_skipped("max_ha_assets", started) else {
        return;
    };
    let config = nats::Config::new(cluster.url()).replicas(3);
    let app = App::new("orders").node("n1").state(Mails::default()).function(mail);
    let node = on_nats(app, config.clone()).await.start().await.unwrap();
    eventually_within(PATIENCE, "health names the limit", async || {
        let health = node.health().await.to_string();
        if health.contains("max_ha_assets") { Ok(()) } else { Err(health) }
    })
    .await;
    eventually_within(PATIENCE, "doctor names the limit", async || {
        let findings = nats::check(&config, &nats::StoresConfig::default()).await.unwrap_or_default();
        findings.iter().any(|finding| finding.found.contains("max_ha_assets"))
    })
    .await;
}
