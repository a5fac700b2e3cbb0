//! Format 1, a migration in progress, and an invented format 9.

use convoke_conformance::{TcpProxy, is_soak};
use convoke_core::{
    App,
    backend::{
        store::{IdempotencyStore as _, InboxStore as _, StoreErrorKind},
        transport::{Subscription, Transport as _},
    },
};
use convoke_nats::{Config, Lease, Stores, StoresConfig, Transport, check};
use convoke_testing::eventually_within;
use serde_json::json;

use super::{EVENTS, Operator, PATIENCE, PLACE, PLACED, format_9, mentions, start, stops};
use crate::support::{Recorder, command, consume, event, identity, publish, soon, try_consume};

const NODES: &str = "KV_CONVOKE_NODES";
const GROUP: &str = "orders__group__billing";
const MIGRATE: &str = "`convoke migrate`";
const NEWER: [&str; 2] = ["a newer release of Convoke", "storage format 8"];

fn billing() -> Subscription {
    Subscription::Group("billing".to_owned())
}

/// Creates streams with the names and subjects of format 1.
async fn format_1(operator: &Operator, names: &[&str]) {
    for name in names {
        let subject = match *name {
            EVENTS => "convoke.evt.>".to_owned(),
            "CONVOKE_GIVEN_UP" => "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.CONVOKE_EVENTS.>".to_owned(),
            bucket => format!("$KV.{}.>", bucket.trim_start_matches("KV_")),
        };
        operator.api(&format!("STREAM.CREATE.{name}"), json!({"name": name, "subjects": [subject]})).await;
    }
}

/// A node with a lease, the stores and the check all fail with this text, and write nothing.
async fn everything_is_refused(operator: &Operator, text: &[&str]) {
    let before = operator.snapshot().await;
    let transport = Transport::connect_with(operator.config()).await.expect("a valid configuration");
    let app = App::new("orders").stores(transport.stores()).transport(transport).cluster(Lease::new());
    mentions(&app.start().await.expect_err("the node is refused").to_string(), text);

    let stores = Stores::connect_with(operator.config(), StoresConfig::default()).await.expect("it connects");
    let saved = stores.save("n1", "x".into(), None).await.map(drop);
    for error in [stores.ping().await, saved].map(|result| result.expect_err("the stores are refused")) {
        assert_eq!(error.kind(), StoreErrorKind::Refused);
        mentions(&error.to_string(), text);
    }

    let findings = check(&operator.config(), &StoresConfig::default()).await.expect("the server responds");
    let errors: Vec<_> = findings.iter().filter(|finding| finding.is_error()).collect();
    assert_eq!(errors.len(), 1, "{errors:?}");
    mentions(&errors[0].to_string(), text);
    assert_eq!(operator.snapshot().await, before);
}

#[tokio::test]
async fn format_1_names_the_migration_and_stays_unchanged() {
    let whole = [EVENTS, "CONVOKE_GIVEN_UP", NODES, "KV_CONVOKE_CLAIMS", "KV_CONVOKE_MARKS"];
    // Also after a first start that was cut short, and with stores that had no transport.
    for streams in [&whole[..], &whole[..2], &whole[3..]] {
        let Some(operator) = Operator::start().await else { return };
        format_1(&operator, streams).await;
        everything_is_refused(&operator, &["storage format 1", MIGRATE]).await;
    }
}

#[tokio::test]
async fn a_user_that_may_ask_only_about_its_own_streams_starts_and_recognises_format_1() {
    let denied = r#"publish: { deny: ["$JS.API.STREAM.INFO.CONVOKE_GIVEN_UP", "$JS.API.STREAM.INFO.KV_CONVOKE_MARKS",
        "$JS.API.STREAM.NAMES", "$JS.API.STREAM.LIST"] }"#;
    let Some(fresh) = Operator::restricting(denied).await else { return };
    let node = start(fresh.config(), "n1").await.expect("it starts");
    assert_eq!(node.warnings(), [""; 0]);

    let Some(old) = Operator::restricting(denied).await else { return };
    format_1(&old, &[EVENTS, "CONVOKE_GIVEN_UP", NODES]).await;
    everything_is_refused(&old, &[MIGRATE]).await;
}

#[tokio::test]
async fn a_node_that_started_without_its_server_publishes_nothing_into_format_1() {
    let Some(operator) = Operator::start().await else { return };
    format_1(&operator, &[EVENTS, "CONVOKE_GIVEN_UP", NODES]).await;
    let before = operator.snapshot().await;
    let proxy = TcpProxy::to_port(operator.server.port()).await.expect("a proxy");
    proxy.blackhole();
    let config = Config::new(format!("nats://127.0.0.1:{}", proxy.port()));
    let node = Transport::connect_with(config).await.expect("a valid configuration");
    node.open(&identity("n1")).await.expect("it waits in the background");
    proxy.heal();
    eventually_within(PATIENCE, "publishing names the migration", async || {
        let error =
            node.publish(event(PLACED, "x"), soon(5)).await.expect_err("nothing is stored").to_string();
        if error.contains(MIGRATE) { Ok(()) } else { Err(error) }
    })
    .await;
    assert_eq!(operator.snapshot().await, before);
}

#[tokio::test]
async fn a_migration_in_progress_and_a_newer_format_are_refused_and_nothing_is_created() {
    for (metadata, text) in [(json!({"convoke-migration": "1"}), &[MIGRATE][..]), (format_9(8), &NEWER)] {
        let Some(operator) = Operator::start().await else { return };
        start(operator.config(), "n1").await.expect("it starts").close(soon(5)).await;
        operator.edit_stream(NODES, json!({"metadata": metadata})).await;
        for renamed in ["KV_CONVOKE_INBOX", "CONVOKE_PARKED"] {
            operator.api(&format!("STREAM.DELETE.{renamed}"), json!(null)).await;
        }
        everything_is_refused(&operator, text).await;
    }
}

#[tokio::test]
async fn a_running_node_stops_instead_of_recreating_what_a_newer_format_renamed() {
    let Some(operator) = Operator::start().await else { return };
    let (node, seen) = (start(operator.config(), "n1").await.expect("it starts"), Recorder::new());
    let stores = node.stores();
    stores.save("n1", "x".into(), None).await.expect("it is saved");
    consume(&node, Subscription::Node, &[PLACED], seen.clone()).await;
    publish(&node, PLACED, 0..3).await;
    seen.has_seen(3).await;

    operator.edit_stream(NODES, json!({"metadata": format_9(8)})).await;
    operator.api("STREAM.DELETE.KV_CONVOKE_INBOX", json!(null)).await;
    operator.api("CONSUMER.DELETE.CONVOKE_EVENTS.orders__n1=0", json!(null)).await;
    let before = operator.snapshot().await;
    mentions(&stores.load("n1").await.expect_err("the bucket is not recreated").to_string(), &NEWER);
    mentions(&stops(&node).await, &NEWER);
    node.publish(event(PLACED, "late"), soon(5)).await.expect_err("it writes no more");
    assert_eq!(operator.snapshot().await, before);
    assert_eq!(seen.texts(), ["0", "1", "2"]);
}

#[tokio::test]
async fn a_running_node_finds_a_newer_format_by_itself() {
    let Some(operator) = Operator::start().await else { return };
    let node = start(operator.config(), "n1").await.expect("it starts");
    operator.edit_stream("CONVOKE_JOBS", json!({"metadata": format_9(8)})).await;
    if !is_soak() {
        operator.server.restart().await.expect("it restarts"); // instead of waiting for the periodic check
    }
    mentions(&stops(&node).await, &[NEWER[1], "CONVOKE_JOBS"]);
}

#[tokio::test]
async fn a_consumer_of_a_newer_format_is_refused_and_kept() {
    let Some(operator) = Operator::start().await else { return };
    let first = start(operator.config(), "n1").await.expect("it starts");
    for subscription in [Subscription::Node, billing()] {
        consume(&first, subscription, &[PLACED], Recorder::new()).await;
    }
    first.leave(soon(5)).await;
    first.close(soon(5)).await;
    for (subscription, name) in [(Subscription::Node, "orders__n1=0"), (billing(), GROUP)] {
        operator.edit_consumer(EVENTS, name, json!({"metadata": format_9(8)})).await;
        let before = operator.consumer(EVENTS, name).await;
        let node = eventually_within(PATIENCE, "the ID is free", || start(operator.config(), "n1")).await;
        drop(try_consume(&node, subscription, &[PLACED], Recorder::new()).await); // its health has the cause
        mentions(&stops(&node).await, &[NEWER[1], name]);
        assert_eq!(operator.consumer(EVENTS, name).await, before);
        node.close(soon(5)).await;
    }
}

#[tokio::test]
async fn compatible_declarations_of_a_newer_format_are_used_as_they_are_and_nothing_runs_twice() {
    const JOBS: (&str, &str) = ("CONVOKE_JOBS", "any-service__command__orders~place~v1");
    let Some(operator) = Operator::start().await else { return };
    let (events, jobs) = (Recorder::new(), Recorder::new());
    let run = async |id, numbers: std::ops::Range<usize>| {
        let node = start(operator.config(), id).await.expect("it starts");
        consume(&node, billing(), &[PLACED], events.clone()).await;
        consume(&node, Subscription::Jobs, &[PLACE], jobs.clone()).await;
        for number in numbers.clone() {
            node.enqueue(command(PLACE, &number.to_string()), None, soon(10)).await.expect("it is stored");
        }
        publish(&node, PLACED, numbers.clone()).await;
        events.has_seen(numbers.end).await;
        jobs.has_seen(numbers.end).await;
        node.stores().ping().await.expect("the stores work");
        node.leave(soon(5)).await;
    };
    run("n1", 0..5).await;

    let later = json!({"metadata": format_9(5), "compression": "s2"});
    for name in [EVENTS, JOBS.0, NODES, "KV_CONVOKE_CLAIMS", "KV_CONVOKE_INBOX"] {
        operator.edit_stream(name, later.clone()).await;
    }
    // The server reserves each limit on its disk, so this one is only a little above the default.
    let later = json!({"subjects": ["convoke.evt.>", "convoke.evt9.>"], "max_bytes": 1025 << 20});
    operator.edit_stream(EVENTS, later).await;
    let later = json!({"metadata": format_9(5), "ack_wait": 9_000_000_000_u64, "max_deliver": 99});
    for (stream, name) in [(EVENTS, GROUP), JOBS] {
        operator.edit_consumer(stream, name, later.clone()).await;
    }
    let stream = operator.stream(EVENTS).await;
    run("n2", 5..10).await;

    assert_eq!([events.texts().len(), jobs.texts().len()], [10, 10]);
    assert_eq!(operator.stream(EVENTS).await, stream);
    for (stream, name) in [(EVENTS, GROUP), JOBS] {
        let consumer = operator.consumer(stream, name).await;
        assert_eq!(
            [&consumer["ack_wait"], &consumer["max_deliver"]],
            [&later["ack_wait"], &later["max_deliver"]]
        );
        assert_eq!(consumer["metadata"]["convoke-format"], "9");
    }
}
