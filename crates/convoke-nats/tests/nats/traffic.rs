//! What a node asks of NATS: subscriptions, listings, large replies and pulls.

use std::{sync::atomic::Ordering, time::Duration};

use async_nats::{Message, Subscriber};
use convoke_conformance::NatsCluster;
use convoke_core::{
    App,
    backend::transport::{Subscription, Transport as _, TransportHealth},
    health::Severity,
};
use convoke_nats::{Config, StoresConfig, Transport, check};
use convoke_testing::{eventually_within, servers::NatsServer};
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::support::{Recorder, config, consume, event, identity, node, publish, server, soon, up};

const PLACED: &str = "orders.placed.v1";
const PULLS: &str = "$JS.API.CONSUMER.MSG.NEXT.CONVOKE_EVENTS.>";
const MIB: u64 = 1 << 20;
const WAIT: Duration = Duration::from_secs(60);

async fn server_with(text: &str) -> Option<NatsServer> {
    NatsServer::builder().config_text(text).start_or_skip("traffic").await
}

async fn start(config: Config) -> Transport {
    let node = Transport::connect_with(config).await.expect("a valid configuration");
    node.open(&identity("n1")).await.expect("it opens");
    eventually_within(WAIT, "the node is up", || async { node.health() == TransportHealth::Up }).await;
    node
}

fn group(name: &str) -> Subscription {
    Subscription::Group(name.to_owned())
}

/// Creates a consumer of events that nobody reads.
async fn create_consumer(node: &Transport, name: &str, filters: &[String]) -> Value {
    let config = json!({
        "durable_name": name, "filter_subjects": filters, "ack_policy": "explicit", "mem_storage": true, "num_replicas": 1,
    });
    let body = json!({"stream_name": "CONVOKE_EVENTS", "config": config});
    let verb = format!("CONSUMER.CREATE.CONVOKE_EVENTS.{name}");
    let created: Value = node.jetstream().request(verb, &body).await.expect("a reply");
    assert!(created["error"].is_null(), "{created}");
    created
}

async fn publish_bytes(node: &Transport, partition: u8, bytes: usize) -> u64 {
    let mut large = event(PLACED, &format!("{partition:02}{}", "x".repeat(bytes - 2)));
    large.partition = partition;
    node.publish(large, soon(30)).await.expect("it is stored").sequence
}

async fn overhear(server: &NatsServer, subject: &'static str) -> Subscriber {
    let client = async_nats::connect(server.url()).await.expect("a client");
    let heard = client.subscribe(subject).await.expect("a subscription");
    client.request("$JS.API.INFO", "".into()).await.expect("the server has the subscription");
    heard
}

async fn next(heard: &mut Subscriber) -> Message {
    timeout(WAIT, heard.next()).await.expect("a message in time").expect("the subscription is open")
}

fn requested_bytes(pull: &Message) -> u64 {
    serde_json::from_slice::<Value>(&pull.payload).expect("JSON")["max_bytes"].as_u64().expect("a limit")
}

#[tokio::test]
async fn a_node_with_too_few_subscriptions_is_down_and_names_the_limit() {
    let Some(server) = server_with("max_subscriptions: 22").await else { return };
    let node = start(config(&server.url())).await;
    consume(&node, group("billing"), &[PLACED], Recorder::new()).await;
    eventually_within(WAIT / 4, "health names the limit", || async {
        match node.health() {
            TransportHealth::Down(why) if why.contains("`max_subscriptions`") => Ok(()),
            other => Err(other),
        }
    })
    .await;
}

#[tokio::test]
async fn doctor_says_how_many_subscriptions_a_node_needs() {
    for (limit, severity) in [(19, Severity::Warning), (20, Severity::Fine)] {
        let Some(server) = server_with(&format!("max_subscriptions: {limit}")).await else { return };
        let transport = Transport::connect(server.url()).await.expect("a valid address");
        let app = App::new("orders").transport(transport).build().expect("a valid app");
        let _node = app.start().await.expect("it starts");
        let finding = eventually_within(WAIT / 4, "the node has reported", || async {
            let findings = check(&config(&server.url()), &StoresConfig::default()).await.ok()?;
            findings.into_iter().find(|finding| finding.found.contains("a node of orders needs"))
        })
        .await;
        assert!(finding.found.contains("a node of orders needs up to 20"), "{finding}");
        assert_eq!(finding.severity, severity, "{finding}");
    }
}

#[tokio::test]
async fn doctor_warns_of_too_few_subscriptions_when_no_node_responds() {
    let Some(server) = server_with("max_subscriptions: 10").await else { return };
    let findings = check(&config(&server.url()), &StoresConfig::default()).await.expect("the findings");
    let finding = findings.iter().find(|finding| finding.about == "subscriptions");
    assert_eq!(finding.map(|finding| finding.severity), Some(Severity::Warning), "{findings:?}");
}

#[tokio::test]
async fn reading_the_backlog_costs_no_more_beside_nineteen_other_services() {
    let Some(server) = server("traffic").await else { return };
    let node = node(&server.url(), "n1").await;
    consume(&node, group("billing"), &[PLACED], Recorder::new()).await;
    up(&node).await;
    let received = || node.jetstream().client().statistics().in_bytes.load(Ordering::Relaxed);
    // The first round may list names, and any may coincide with other traffic.
    let cheapest_round = async || {
        let mut least = u64::MAX;
        for _ in 0..4 {
            let before = received();
            assert_eq!(node.backlog(soon(30)).await.expect("the backlog"), 0);
            node.backlogs(Some("n1"), soon(30)).await.expect("the backlogs");
            least = least.min(received() - before);
        }
        least
    };
    let alone = cheapest_round().await;
    for n in 0..19 * 3 * 17 {
        let name = format!("other{}__group__billing{}={:02}=1", n / 51, n % 3, n % 17);
        create_consumer(&node, &name, &["convoke.evt.*.other.v1".to_owned()]).await;
    }
    let beside = cheapest_round().await;
    assert!(beside <= alone * 3 / 2, "{alone} bytes alone, and {beside} beside the others");
    publish(&node, "orders.paid.v1", 0..1).await;
    create_consumer(&node, "orders__n2=1", &["convoke.evt.*.orders.paid.v1".to_owned()]).await;
    assert_eq!(node.backlog(soon(30)).await.expect("the backlog"), 1, "a new consumer counts at once");
}

#[tokio::test]
async fn no_lookup_closes_the_link_of_a_leaf_node() {
    let text = "jetstream { domain: hub }\nleafnodes { listen: \"127.0.0.1:-1\" }";
    let Some(hub) = server_with(text).await else { return };
    let address = eventually_within(WAIT, "the hub listens for leaves", || async {
        Some(hub.log_tail().split("leafnode connections on ").nth(1)?.lines().next()?.to_owned())
    })
    .await;
    let text = format!("leafnodes {{ remotes: [{{ url: \"nats://{address}\" }}] }}");
    let leaf = NatsServer::builder().no_jetstream().config_text(&text).start().await.expect("a leaf");
    let in_domain = config(&leaf.url()).domain("hub");
    let node = start(in_domain.clone()).await;
    let sequence = publish_bytes(&node, 7, 800_000).await;
    assert_eq!(node.last_event(&[PLACED], soon(10)).await.expect("the last event"), sequence);
    // Together, these consumers exceed `max_payload`.
    let others = (0..200).map(|n| format!("convoke.evt.07.{}.v{n}", "x".repeat(60)));
    let filters: Vec<_> = others.chain([format!("convoke.evt.07.{PLACED}")]).collect();
    for n in 0..80 {
        create_consumer(&node, &format!("orders__group__g{n}"), &filters).await;
    }
    let groups = node.client_of("convoke").expect("a client").groups().list().await.expect("the groups");
    assert_eq!(groups.iter().filter(|group| group.settled_until.is_some()).count(), 80);
    assert_eq!(node.backlog(soon(30)).await.expect("the backlog"), 80);
    check(&in_domain, &StoresConfig::default()).await.expect("the findings");
    assert!(!leaf.log_tail().contains("maximum payload exceeded"), "{}", leaf.log_tail());
}

#[tokio::test]
async fn the_last_event_of_a_replicated_stream_in_a_domain_is_never_stale() {
    let Some(_installed) = server("traffic").await else { return };
    let builder = NatsServer::builder().config_text("jetstream { domain: hub }");
    let cluster = NatsCluster::start_with(builder).await.expect("a cluster");
    let node = start(config(&cluster.url()).domain("hub").replicas(3)).await;
    for bytes in [800_000, 800_000, 10, 10, 800_000, 10] {
        let sequence = publish_bytes(&node, 7, bytes).await;
        assert_eq!(node.last_event(&[PLACED], soon(30)).await.expect("the last event"), sequence);
    }
}

#[tokio::test]
async fn the_consumers_of_a_connection_share_one_budget_and_each_gets_its_large_events() {
    let Some(server) = server("traffic").await else { return };
    let mut pulls = overhear(&server, PULLS).await;
    let node = start(config(&server.url()).ack_wait(WAIT)).await;
    let recorders = [Recorder::new(), Recorder::new()];
    for (name, recorder) in ["a", "b"].into_iter().zip(&recorders) {
        consume(&node, group(name), &[PLACED], recorder.clone()).await;
    }
    let mut requested = std::collections::BTreeMap::new();
    while requested.len() < 2 * 17 {
        let pull = next(&mut pulls).await;
        requested.insert(pull.subject.to_string(), requested_bytes(&pull));
    }
    assert!(requested.values().sum::<u64>() <= 32 * MIB, "{requested:?}");
    for partition in (0..64).step_by(4) {
        publish_bytes(&node, partition, 900_000).await;
    }
    for recorder in recorders {
        eventually_within(WAIT, "all arrive", || async {
            recorder.seen.lock().expect("not poisoned").len() >= 16
        })
        .await;
        assert_eq!(recorder.counts().into_values().collect::<Vec<_>>(), [1; 16]);
    }
}

#[tokio::test]
async fn a_request_with_a_loan_does_not_wait_long_for_an_event_that_another_node_took() {
    let Some(server) = server("traffic").await else { return };
    let mut pulls = overhear(&server, PULLS).await;
    let (node, recorder) = (start(config(&server.url())).await, Recorder::new());
    consume(&node, Subscription::Node, &[PLACED], recorder.clone()).await;
    publish_bytes(&node, 7, 900_000).await;
    let mut pull = next(&mut pulls).await;
    while requested_bytes(&pull) < MIB {
        pull = next(&mut pulls).await;
    }
    let request: Value = serde_json::from_slice(&pull.payload).expect("JSON");
    assert!(request["expires"].as_u64().is_some_and(|nanos| nanos <= 20_000_000), "{request}");
    recorder.has_seen(1).await;
}

#[tokio::test]
async fn readers_that_are_left_unread_do_not_keep_the_budget() {
    let Some(server) = server("traffic").await else { return };
    let node = start(config(&server.url())).await;
    publish_bytes(&node, 7, 900_000).await;
    publish_bytes(&node, 7, 900_000).await;
    // Each has asked for the second event when it returns the first. Together they ask for more than the budget.
    let mut readers = Vec::new();
    for _ in 0..20 {
        let mut reader = node.read_events(&[PLACED], 1, soon(30)).await.expect("a reader");
        assert_eq!(reader.next(1, soon(30)).await.expect("it works").len(), 1);
        // It is polled until its request for a loan is made.
        drop(timeout(Duration::from_millis(2), reader.next(1, soon(30))).await);
        readers.push(reader);
    }
}

#[tokio::test]
async fn a_pull_that_brings_exactly_its_bytes_is_followed_by_another() {
    let Some(server) = server("traffic").await else { return };
    let (mut pulls, mut replies) = (overhear(&server, PULLS).await, overhear(&server, "_INBOX.>").await);
    let node = start(config(&server.url())).await;
    let recorder = Recorder::new();
    consume(&node, Subscription::Node, &[PLACED], recorder.clone()).await;
    let first = next(&mut pulls).await;
    publish_bytes(&node, 7, 1000).await;
    let delivery = loop {
        let reply = next(&mut replies).await;
        if reply.subject.ends_with(PLACED) {
            break reply;
        }
    };
    assert!(pulls.next().now_or_never().is_none(), "one request is open");
    let left = usize::try_from(requested_bytes(&first)).expect("a size") - delivery.length;
    publish_bytes(&node, 7, left - (delivery.length - 1000)).await;
    assert_eq!(next(&mut pulls).await.reply, first.reply, "the consumer did not have to attach again");
    recorder.has_seen(2).await;
}

#[tokio::test]
async fn a_backlog_is_unknown_while_one_of_its_consumers_does_not_reply() {
    let Some(cluster) = NatsCluster::start_or_skip("traffic").await else { return };
    let node = start(config(&cluster.url()).replicas(3)).await;
    publish(&node, PLACED, 0..3).await;
    let created =
        create_consumer(&node, "orders__group__billing", &[format!("convoke.evt.*.{PLACED}")]).await;
    let host = cluster.servers().iter().find(|server| created["cluster"]["leader"] == server.name());
    host.expect("a server has the consumer").kill();
    let groups = node.client_of("convoke").expect("a client").groups();
    eventually_within(WAIT, "the status is unknown", || async {
        let error = groups.list().await.expect_err("three events wait, and no server can tell");
        if error.to_string().contains("state is unknown") { Ok(()) } else { Err(error) }
    })
    .await;
    node.backlog(soon(20)).await.expect_err("the backlog is unknown too");
}
