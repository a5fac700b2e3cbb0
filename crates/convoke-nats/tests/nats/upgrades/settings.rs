//! Settings that change during a rolling restart.

use std::time::Duration;

use convoke_core::backend::{
    store::InboxStore as _,
    transport::{Settled, Subscription, Transport as _},
};
use convoke_nats::{Config, StoresConfig};
use futures_util::StreamExt;
use serde_json::json;

use super::{EVENTS, Operator, PLACE, PLACED, mentions, start};
use crate::support::{Recorder, command, consume, publish, soon, try_consume, up};

const MONTH: Duration = Duration::from_hours(30 * 24);
const GROUP: &str = "orders__group__billing";

fn nanos(time: Duration) -> u64 {
    time.as_nanos().try_into().expect("it fits")
}

fn billing() -> Subscription {
    Subscription::Group("billing".to_owned())
}

fn for_a_month(config: Config) -> Config {
    config.events(|events| events.max_age = MONTH)
}

#[tokio::test]
async fn nodes_that_disagree_settle_on_the_highest_limits() {
    let Some(operator) = Operator::start().await else { return };
    let (first, seen) = (start(operator.config(), "n1").await.expect("it starts"), Recorder::new());
    consume(&first, Subscription::Node, &[PLACED], seen.clone()).await;
    publish(&first, PLACED, 0..2).await;
    operator.edit_stream(EVENTS, json!({"description": "the operator's"})).await;

    let longer = for_a_month(operator.config()).events(|events| events.stream_bytes_max = 1 << 20);
    let second = start(longer, "n2").await.expect("it raises the age");
    let larger = second.stores_with(StoresConfig::default().inbox_bytes_max(1 << 30)).expect("a valid size");
    larger.save("n2", "x".into(), None).await.expect("it raises the size");
    let third = start(operator.config(), "n3").await.expect("it tolerates both");
    third.stores().load("n2").await.expect("it tolerates the size").expect("the record is kept");

    let events = operator.stream(EVENTS).await;
    assert_eq!(
        json!([events["max_age"], events["max_bytes"], events["description"]]),
        json!([nanos(MONTH), 1 << 30, "the operator's"])
    );
    assert_eq!(operator.stream("KV_CONVOKE_INBOX").await["max_bytes"], 1 << 30);
    assert_eq!(third.event_retention(), Some(MONTH), "groups remember events for as long as the stream does");
    publish(&third, PLACED, 2..4).await;
    seen.has_seen(4).await;
    assert_eq!(seen.texts(), ["0", "1", "2", "3"]);
}

#[tokio::test]
async fn a_fatal_difference_is_named_before_anything_is_raised_or_created() {
    let Some(operator) = Operator::start().await else { return };
    start(operator.config(), "n1").await.expect("it starts").close(soon(5)).await;
    operator.edit_stream("CONVOKE_REPLAY", json!({"discard": "old"})).await;
    operator.api("STREAM.DELETE.CONVOKE_DEAD", json!(null)).await;
    let before = operator.snapshot().await;
    let error = start(for_a_month(operator.config()), "n2").await.expect_err("it is refused");
    mentions(&error, &["CONVOKE_REPLAY", r#"discard is "old", "new" is declared"#]);
    assert_eq!(operator.snapshot().await, before);
}

#[tokio::test]
async fn a_user_that_may_not_update_streams_is_told_what_to_edit() {
    let denied = r#"publish: { deny: "$JS.API.STREAM.UPDATE.*" }"#;
    let Some(operator) = Operator::restricting(denied).await else { return };
    let running = start(operator.config(), "n1").await.expect("it starts");
    let error = start(for_a_month(operator.config()), "n2").await.expect_err("it cannot raise the age");
    mentions(
        &error,
        &["max_age is 604800s, 2592000s is declared", "may not", "nats stream edit CONVOKE_EVENTS"],
    );
    operator.edit_stream(EVENTS, json!({"max_age": nanos(MONTH)})).await;
    start(for_a_month(operator.config()), "n2").await.expect("it starts");
    start(operator.config(), "n3").await.expect("so do the previous settings");
    up(&running).await;
}

#[tokio::test]
async fn nothing_is_raised_while_a_node_of_an_older_release_runs() {
    let Some(operator) = Operator::start().await else { return };
    let first = start(operator.config(), "n1").await.expect("it starts");
    consume(&first, billing(), &[PLACED], Recorder::new()).await;
    let client = operator.client.clone();
    let mut pings = client.subscribe("$SRV.PING").await.expect("it subscribes");
    let _older = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(async move {
        let answer = json!({"name": "orders", "id": "old", "metadata": {"namespace": "convoke"}});
        while let Some(reply) = pings.next().await.and_then(|ping| ping.reply) {
            client.publish(reply, answer.to_string().into()).await.expect("it answers");
        }
    }));
    let before = (operator.stream(EVENTS).await, operator.consumer(EVENTS, GROUP).await["ack_wait"].take());

    let error = start(for_a_month(operator.config()), "n2").await.expect_err("it is refused");
    mentions(&error, &["max_age", r#"the node "old" runs an older release"#]);
    let patient = start(operator.config().ack_wait(Duration::from_secs(9)), "n3").await.expect("it starts");
    consume(&patient, billing(), &[PLACED], Recorder::new()).await;
    up(&patient).await;
    assert_eq!(
        (operator.stream(EVENTS).await, operator.consumer(EVENTS, GROUP).await["ack_wait"].take()),
        before
    );
}

#[tokio::test]
async fn the_longest_ack_wait_applies_to_shared_consumers() {
    let Some(operator) = Operator::start().await else { return };
    let mut nodes = Vec::new();
    for (id, seconds, expected) in [("n1", 2, 2), ("n2", 9, 9), ("n3", 3, 9)] {
        let config = operator.config().ack_wait(Duration::from_secs(seconds));
        let (node, jobs) = (start(config, id).await.expect("it starts"), Recorder::new());
        consume(&node, billing(), &[PLACED], Recorder::new()).await;
        consume(&node, Subscription::Jobs, &[PLACE], jobs.clone()).await;
        convoke_testing::eventually("the node reads jobs", async || {
            node.enqueue(command(PLACE, id), None, soon(10)).await.expect("it is stored");
            !jobs.texts().is_empty()
        })
        .await;
        up(&node).await;
        for (stream, name) in [(EVENTS, GROUP), ("CONVOKE_JOBS", "any-service__command__orders~place~v1")] {
            let ack_wait = operator.consumer(stream, name).await["ack_wait"].take();
            assert_eq!(ack_wait, nanos(Duration::from_secs(expected)), "{name} after {id}");
        }
        nodes.push(node);
    }
}

#[tokio::test]
async fn a_node_reports_progress_as_often_as_its_consumer_needs() {
    let Some(operator) = Operator::start().await else { return };
    let node = start(operator.config().ack_wait(Duration::from_secs(60)), "n1").await.expect("it starts");
    let slow = Recorder::settling(|_| {
        Box::pin(async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            Settled::Done
        })
    });
    consume(&node, Subscription::Jobs, &[PLACE], slow.clone()).await;
    node.enqueue(command(PLACE, "first"), None, soon(10)).await.expect("it is stored");
    let settled = async || crate::support::stored(&operator.server, "CONVOKE_JOBS").await == 0;
    convoke_testing::eventually_within(super::PATIENCE, "the job is settled", settled).await;

    let (stream, name) = ("CONVOKE_JOBS", "any-service__command__orders~place~v1");
    operator.edit_consumer(stream, name, json!({"ack_wait": nanos(Duration::from_secs(2))})).await;
    operator.server.restart().await.expect("it restarts");
    let second = command(PLACE, "second");
    convoke_testing::eventually("it is stored", || node.enqueue(second.clone(), None, soon(10))).await;
    convoke_testing::eventually_within(super::PATIENCE, "the job is settled", settled).await;
    let info = operator.api(&format!("CONSUMER.INFO.{stream}.{name}"), json!(null)).await;
    assert_eq!(info["config"]["ack_wait"], nanos(Duration::from_secs(2)), "a running node changes nothing");
    assert_eq!(info["delivered"]["consumer_seq"], 2, "nothing was redelivered");
    assert_eq!(slow.texts(), ["first", "second"]);
}

#[tokio::test]
async fn a_consumer_that_cannot_be_read_is_refused_by_name() {
    let Some(operator) = Operator::start().await else { return };
    let first = start(operator.config(), "n1").await.expect("it starts");
    consume(&first, billing(), &[PLACED], Recorder::new()).await;
    first.leave(soon(5)).await;
    operator.edit_consumer(EVENTS, GROUP, json!({"headers_only": true})).await;
    let second = start(operator.config(), "n2").await.expect("it starts");
    let error = try_consume(&second, billing(), &[PLACED], Recorder::new()).await.expect_err("it is refused");
    mentions(&error.to_string(), &[GROUP, "headers_only is true, unset is declared"]);
}
