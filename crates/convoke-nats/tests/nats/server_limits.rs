//! Servers and accounts with limits.

use std::time::{Duration, SystemTime};

use convoke_conformance::NatsCluster;
use convoke_core::{
    Profile,
    backend::{
        store::{IdempotencyStore as _, InboxStore as _},
        transport::{Subscription, Transport as _, TransportErrorKind, TransportHealth},
    },
    health::{Finding, Severity},
};
use convoke_nats::{Config, StoresConfig, Transport, check};
use convoke_testing::{eventually_within, servers::NatsServer};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::{
    Recorder, command, config, connect, consume, event, identity, node, publish, soon, stored, try_consume,
    up,
};

const PLACE: &str = "orders.place.v1";
const PLACED: &str = "orders.placed.v1";
const MIB: u64 = 1 << 20;
const WAIT: Duration = Duration::from_secs(30);

async fn server_with(text: &str) -> Option<NatsServer> {
    NatsServer::builder().config_text(text).start_or_skip("server limits").await
}

fn account(limits: &str) -> String {
    format!(
        "accounts {{ A {{ jetstream {{ {limits} }}, users: [{{user: a, password: a}}] }} }}\nno_auth_user: a"
    )
}

async fn api(server: &NatsServer, verb: &str, body: Value) -> Value {
    let client = async_nats::connect(server.url()).await.expect("a client");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let reply = client.request(format!("$JS.API.{verb}"), body.into()).await.expect("a reply");
    serde_json::from_slice(&reply.payload).expect("JSON")
}

async fn edit_stream(server: &NatsServer, name: &str, setting: &str, value: Value) {
    let mut config = api(server, &format!("STREAM.INFO.{name}"), Value::Null).await["config"].take();
    config[setting] = value;
    let updated = api(server, &format!("STREAM.UPDATE.{name}"), config).await;
    assert!(updated["error"].is_null(), "{updated}");
}

async fn findings(config: &Config, severity: Severity) -> Vec<String> {
    let all = check(config, &StoresConfig::default()).await.expect("the server responds");
    all.iter().filter(|finding| finding.severity == severity).map(Finding::to_string).collect()
}

/// The reason why a node with the NATS stores fails, whether that happens in `open` or just after it.
async fn failure(config: Config) -> String {
    let node = Transport::connect_with(config).await.expect("a valid configuration");
    let _stores = node.stores();
    drop(node.open(&identity("n1")).await);
    eventually_within(WAIT, "the startup fails", || async {
        match node.health() {
            TransportHealth::Failed(why) => Ok(why),
            other => Err(other),
        }
    })
    .await
}

/// Starts a node, and uses every stream and bucket.
async fn start(config: Config) -> Transport {
    let node = Transport::connect_with(config).await.expect("a valid configuration");
    let stores = node.stores();
    node.open(&identity("n1")).await.expect("it opens");
    up(&node).await;
    publish(&node, PLACED, 0..1).await;
    stores.ping().await.expect("the claims bucket works");
    stores.save("n1", "x".into(), None).await.expect("the inbox bucket works");
    let awaited = convoke_core::Stores::from(stores).awaited;
    awaited.save("event", "x".into(), None).await.expect("the bucket of awaited events works");
    node
}

#[tokio::test]
async fn one_setting_fits_a_namespace_into_an_account_that_requires_sizes() {
    let Some(server) = server_with(&account("max_bytes_required: true, max_store: 256MB")).await else {
        return;
    };
    let why = failure(config(&server.url())).await;
    assert!(why.contains("`nats.storage_max` to at most \"256MiB\""), "{why}");
    let small = config(&server.url()).storage_max(256 * MIB);
    assert_eq!(findings(&small, Severity::Error).await, [""; 0]);
    let _node = start(small.clone()).await;
    let reserved = api(&server, "INFO", Value::Null).await["reserved_storage"].as_u64().expect("a number");
    assert!((255 * MIB..=256 * MIB).contains(&reserved), "{reserved}");
    let fine = findings(&small, Severity::Fine).await;
    assert!(
        fine.iter().any(|text| text.contains("reserve 255.9 MiB; the account allows 256 MiB")),
        "{fine:?}"
    );
    assert_eq!(findings(&small, Severity::Error).await, [""; 0]);
}

#[tokio::test]
async fn a_schedule_stream_with_a_size_rejects_commands_instead_of_discarding_them() {
    let Some(server) = server_with(&account("max_bytes_required: true")).await else { return };
    let node = start(config(&server.url()).storage_max(64 * MIB)).await;
    let (payload, due) = ("x".repeat(500_000), SystemTime::now() + Duration::from_secs(3600));
    let burst = (0..40).map(|_| node.enqueue(command(PLACE, &payload), Some(due), soon(20)));
    let (accepted, rejected): (Vec<_>, Vec<_>) = join_all(burst).await.into_iter().partition(Result::is_ok);
    assert!(!accepted.is_empty() && !rejected.is_empty(), "{} accepted", accepted.len());
    for error in rejected.into_iter().filter_map(Result::err) {
        assert!(error.to_string().contains("is full"), "{error}");
    }
    assert_eq!(stored(&server, "CONVOKE_SCHEDULE").await, accepted.len() as u64);
}

#[tokio::test]
async fn default_streams_are_what_earlier_versions_declare() {
    let Some(server) = server_with("").await else { return };
    let _node = start(config(&server.url())).await;
    let streams = api(&server, "STREAM.LIST", Value::Null).await["streams"].take();
    for stream in streams.as_array().expect("a list").iter().map(|stream| &stream["config"]) {
        assert_eq!(stream["duplicate_window"], 120_000_000_000_u64, "{stream}");
        assert_eq!(stream["max_bytes"] == -1, stream["name"] == "CONVOKE_SCHEDULE", "{stream}");
    }
}

#[tokio::test]
async fn too_little_storage_is_found_first_and_fails_the_startup_before_anything_is_created() {
    let Some(server) = server_with("jetstream { max_file_store: 1GB }").await else { return };
    let errors = findings(&config(&server.url()), Severity::Error).await;
    assert!(matches!(&*errors, [only] if only.contains("at most \"1024MiB\"")), "{errors:?}");
    assert_eq!(failure(config(&server.url())).await, errors[0]);
    assert_eq!(api(&server, "INFO", Value::Null).await["streams"], 0);
    start(config(&server.url()).storage_max(1024 * MIB)).await;
}

#[tokio::test]
async fn buckets_need_room_only_if_the_node_uses_the_nats_stores() {
    let Some(server) = server_with("jetstream { max_file_store: 3GB }").await else { return };
    let why = failure(config(&server.url())).await;
    assert!(why.contains("3.6 GiB for new streams, including the buckets"), "{why}");
    up(&*node(&server.url(), "n1").await).await;
}

#[tokio::test]
async fn too_little_storage_in_a_cluster_fails_the_startup() {
    let Some(_installed) = server_with("").await else { return };
    let builder = NatsServer::builder().config_text("jetstream { max_file_store: 512MB }");
    let cluster = NatsCluster::start_with(builder).await.expect("a cluster");
    let strict = config(&cluster.url()).profile(Profile::Strict).accept("nats.sync_interval");
    let why = failure(strict.clone()).await;
    assert!(why.contains("insufficient storage") && why.contains("nats.storage_max"), "{why}");
    assert_eq!(api(&cluster.servers()[0], "INFO", Value::Null).await["streams"], 0);
    start(strict.storage_max(512 * MIB)).await;
}

#[tokio::test]
async fn a_limited_duplicate_window_is_found_first_and_its_fix_works() {
    let Some(server) = server_with("jetstream { limits { duplicate_window: \"1m\" } }").await else { return };
    let errors = findings(&config(&server.url()), Severity::Error).await;
    let names_fix =
        |text: &str| text.contains("limited to 1m0s") && text.contains("nats.jobs.duplicate_window");
    assert!(matches!(&*errors, [only] if names_fix(only)), "{errors:?}");
    assert_eq!(failure(config(&server.url())).await, errors[0]);
    let minute = Duration::from_secs(60);
    let fixed = config(&server.url())
        .events(|events| events.duplicate_window = minute)
        .jobs(|jobs| jobs.duplicate_window = minute);
    start(fixed.clone()).await;
    assert_eq!(findings(&fixed, Severity::Error).await, [""; 0]);
}

#[tokio::test]
async fn nodes_start_and_receive_everything_within_the_servers_consumer_limits() {
    let limits = "jetstream { limits { max_request_batch: 5, max_ack_pending: 8 } }";
    let Some(server) = server_with(limits).await else { return };
    let (own, shared, jobs) = (Recorder::new(), Recorder::new(), Recorder::new());
    let mut nodes = Vec::new();
    for name in ["n1", "n2"] {
        let node = node(&server.url(), name).await;
        let expiry = json!({"inactive_threshold": 3_600_000_000_000_u64});
        edit_stream(&server, "CONVOKE_EVENTS", "consumer_limits", expiry).await;
        consume(&node, Subscription::Node, &[PLACED], own.clone()).await;
        consume(&node, Subscription::Group("billing".to_owned()), &[PLACED], shared.clone()).await;
        consume(&node, Subscription::Jobs, &[PLACE], jobs.clone()).await;
        up(&node).await;
        nodes.push(node);
    }
    publish(&nodes[0], PLACED, 0..40).await;
    for number in 0..40 {
        nodes[0].enqueue(command(PLACE, &number.to_string()), None, soon(10)).await.expect("it is stored");
    }
    for recorder in [own, shared, jobs] {
        recorder.has_seen(40).await;
    }
    assert!(nodes.iter().all(|node| node.counters().pulls_refused == 0));
    assert_eq!(findings(&config(&server.url()), Severity::Error).await, [""; 0]);
}

/// Creates consumers on the event stream until it has `total`.
async fn fill_consumers(server: &NatsServer, total: u64) {
    let info = api(server, "STREAM.INFO.CONVOKE_EVENTS", Value::Null).await;
    for number in info["state"]["consumer_count"].as_u64().expect("a number")..total {
        let config = json!({"durable_name": format!("other{number}"), "ack_policy": "explicit"});
        let body = json!({"stream_name": "CONVOKE_EVENTS", "config": config});
        let made = api(server, &format!("CONSUMER.CREATE.CONVOKE_EVENTS.other{number}"), body).await;
        assert!(made["error"].is_null(), "{made}");
    }
}

#[tokio::test]
async fn a_running_node_survives_a_server_restart_at_the_limit_of_consumers() {
    let Some(server) = server_with(&account("max_consumers: 10")).await else { return };
    let (running, seen) = (node(&server.url(), "n1").await, Recorder::new());
    consume(&running, Subscription::Node, &[PLACED], seen.clone()).await;
    up(&running).await;
    fill_consumers(&server, 7).await;
    assert_eq!(findings(&config(&server.url()), Severity::Warning).await, [""; 0]);
    fill_consumers(&server, 8).await;
    let warnings = findings(&config(&server.url()), Severity::Warning).await;
    assert!(matches!(&*warnings, [only] if only.contains("8 of 10 consumers")), "{warnings:?}");

    fill_consumers(&server, 10).await;
    server.restart().await.expect("it restarts");
    eventually_within(WAIT, "the node reports the limit and serves", || async {
        let (health, warnings) = (running.health(), running.warnings());
        let reported = warnings.iter().any(|warning| warning.contains("limit of consumers"));
        if reported && health == TransportHealth::Up { Ok(()) } else { Err((health, warnings)) }
    })
    .await;
    let new = node(&server.url(), "n2").await;
    let error = try_consume(&new, Subscription::Node, &[PLACED], Recorder::new()).await.expect_err("no room");
    assert_eq!(error.kind(), TransportErrorKind::Refused);
    assert!(error.to_string().contains("max_consumers"), "{error}");

    publish(&running, PLACED, 0..3).await;
    api(&server, "CONSUMER.DELETE.CONVOKE_EVENTS.other9", Value::Null).await;
    seen.has_seen(3).await;
}

#[tokio::test]
async fn the_lookup_of_published_events_does_not_fail_at_the_limit_of_consumers() {
    let Some(server) = server_with(&account("max_consumers: 10")).await else { return };
    let node = node(&server.url(), "n1").await;
    up(&node).await;
    let (events, age) = ([event(PLACED, "staged")], Duration::from_hours(1));
    node.publish(events[0].clone(), soon(30)).await.expect("it is stored");
    fill_consumers(&server, 10).await;
    assert!(node.find_published(&events, age, soon(30)).await.expect("it gives up").is_empty());
    api(&server, "CONSUMER.DELETE.CONVOKE_EVENTS.other9", Value::Null).await;
    assert_eq!(node.find_published(&events, age, soon(30)).await.expect("there is room").len(), 1);
}

#[tokio::test]
async fn doctor_warns_before_the_limit_of_delayed_jobs_and_names_the_setting() {
    let Some(server) = server_with("").await else { return };
    let (node, mut small) = (node(&server.url(), "n1").await, config(&server.url()));
    up(&node).await;
    small.jobs.scheduled_max = 5;
    for count in 1..=4 {
        let due = SystemTime::now() + Duration::from_hours(1);
        node.enqueue(command(PLACE, "later"), Some(due), soon(30)).await.expect("it is stored");
        let warnings = findings(&small, Severity::Warning).await;
        let is_named = warnings.iter().any(|warning| warning.contains("`nats.jobs.scheduled_max`"));
        assert_eq!(is_named, count == 4, "{warnings:?}");
    }
}

#[tokio::test]
async fn a_running_node_survives_a_resized_stream() {
    let Some(server) = server_with("").await else { return };
    let (running, seen) = (node(&server.url(), "n1").await, Recorder::new());
    consume(&running, Subscription::Node, &[PLACED], seen.clone()).await;
    edit_stream(&server, "CONVOKE_EVENTS", "max_bytes", (2048 * MIB).into()).await;
    // The node recreates this stream after it has compared the event stream.
    api(&server, "STREAM.DELETE.CONVOKE_PARKED", Value::Null).await;
    server.restart().await.expect("it restarts");
    eventually_within(WAIT, "the node has checked its streams", || async {
        api(&server, "STREAM.INFO.CONVOKE_PARKED", Value::Null).await["error"].is_null()
    })
    .await;
    up(&running).await;
    publish(&running, PLACED, 0..1).await;
    seen.has_seen(1).await;
}

#[tokio::test]
async fn the_stores_ping_fails_while_a_bucket_is_full() {
    for (bucket, claims) in [("CONVOKE_CLAIMS", true), ("CONVOKE_INBOX", false)] {
        let Some(server) = server_with("").await else { return };
        let sizes = if claims { StoresConfig::claims_bytes_max } else { StoresConfig::inbox_bytes_max };
        let transport = connect(&server.url()).await;
        let stores = transport.stores_with(sizes(StoresConfig::default(), 8192)).expect("valid sizes");
        stores.save("n1", "x".into(), None).await.expect("there is room");
        stores.ping().await.expect("there is room");
        let (jetstream, mut number) = (transport.jetstream(), 0);
        let put =
            async |number| jetstream.publish(format!("$KV.{bucket}.k.{number}"), "x".into()).await?.await;
        while put(number).await.is_ok() {
            number += 1;
        }
        let error = stores.ping().await.expect_err("no record fits");
        assert!(error.to_string().contains(bucket) && error.to_string().contains("maximum bytes"), "{error}");
        api(&server, &format!("STREAM.PURGE.KV_{bucket}"), Value::Null).await;
        stores.ping().await.expect("there is room again");
    }
}
