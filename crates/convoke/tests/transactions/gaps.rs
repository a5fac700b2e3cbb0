//! Time passes: events expire, idempotency records expire, and the duplicate window ends.
use std::time::Duration;

use convoke::{App, Command, Context, Event, Outcome, handler, nats};
use convoke_conformance::TcpProxy;
use convoke_testing::eventually_within;
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};

use crate::ledger::{
    EVENTS, Ledger, PATIENCE, Posted, Viewed, gaps, in_group, in_view, on_node, reports, start,
};

/// No node has a handler for it.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.noted.v1")]
struct Noted;

fn short_lived(events: &mut nats::EventConfig) {
    (events.max_age, events.duplicate_window) = (Duration::from_secs(6), Duration::from_secs(1));
}

async fn holds(ledger: &Ledger, events: u64) {
    let stream = ledger.jetstream().await.get_stream(EVENTS).await.unwrap();
    eventually_within(PATIENCE, "the stream's size", async || {
        stream.get_info().await.unwrap().state.messages == events
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_and_a_group_report_events_that_expired_while_they_were_down() {
    let Some(ledger) = Ledger::open_with("expired", short_lived).await else { return };
    let node = ledger.node().await;
    ledger.post(0..5).await;
    ledger.has_each_once("group", 0..5).await;
    node.stop().await;
    ledger.post(5..15).await;
    holds(&ledger, 0).await;
    let node = ledger.node().await;
    reports(&node, "node handlers: the stream dropped events 6 to 15").await;
    reports(&node, "group books: the stream dropped events").await;
    assert!(node.health().await.is_ready());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_expiry_of_other_events_is_no_gap_for_an_idle_node() {
    let Some(ledger) = Ledger::open_with("idle", short_lived).await else { return };
    let node = ledger.node().await;
    ledger.post(0..1).await;
    for _ in 0..10 {
        ledger.mediator().publish(Noted).await.unwrap();
    }
    holds(&ledger, 0).await;
    assert_eq!(gaps(&node).await, "");
    node.stop().await;
    let node = ledger.node().await;
    ledger.post(1..40).await;
    ledger.has_each_once("group", 0..40).await;
    assert_eq!(gaps(&node).await, "");
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "ledger.audited.v1")]
struct Audited;

#[handler(group = "books")]
async fn audit(_: Audited) -> convoke::Handled {
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_type_that_returns_to_a_group_after_its_events_expired_is_a_gap() {
    let Some(ledger) = Ledger::open_with("type returns", short_lived).await else { return };
    let both = || App::new("ledger").function(in_group).function(audit);
    ledger.start(both()).await.stop().await;
    let rolled_back = ledger.start(App::new("ledger").function(in_group)).await;
    let stream = ledger.jetstream().await.get_stream(EVENTS).await.unwrap();
    eventually_within(PATIENCE, "the group has dropped the type", async || {
        let consumers: Vec<_> = stream.consumers().try_collect().await.unwrap();
        !consumers
            .iter()
            .flat_map(|info| &info.config.filter_subjects)
            .any(|filter| filter.contains("audited"))
    })
    .await;
    ledger.mediator().publish(Audited).await.unwrap();
    holds(&ledger, 0).await;
    assert_eq!(gaps(&rolled_back).await, "");
    let node = start(both().node("n2"), ledger.nats_config.clone(), &ledger.pool).await;
    eventually_within(PATIENCE, "a member reports the gap", async || {
        (gaps(&node).await + &gaps(&rolled_back).await)
            .contains("group books: the stream dropped events 1 to 1")
    })
    .await;
}

#[handler(view)]
async fn slow_view(_: Posted) -> convoke::Handled {
    std::future::pending().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_group_and_view_report_that_the_size_limit_has_overtaken_them() {
    let small =
        |events: &mut nats::EventConfig| (events.stream_bytes_max, events.event_bytes_max) = (8192, 2048);
    let Some(mut ledger) = Ledger::open_with("overtaken", small).await else { return };
    ledger.config.in_flight_max = 1;
    let node =
        ledger.start(App::new("ledger").function(on_node).function(in_group).function(slow_view)).await;
    ledger.run("INSERT INTO held VALUES (0)").await;
    ledger.post(0..300).await;
    for subscription in ["node handlers", "group books", "views"] {
        reports(&node, &format!("{subscription}: the stream dropped events")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_was_down_for_longer_than_the_retention_repeats_no_event() {
    let Some(mut ledger) = Ledger::open("beyond the retention").await else { return };
    ledger.config.retention = Duration::from_secs(1);
    let node = ledger.start(App::new("ledger").function(in_group)).await;
    ledger.run("INSERT INTO held VALUES (0)").await;
    ledger.post(0..100).await;
    ledger.counts("SELECT count(*) FROM entries", 99).await;
    ledger.stop_once_saved(node).await;
    ledger.run("DELETE FROM held").await;
    tokio::time::sleep(2 * ledger.config.retention).await; // the passing of the retention is what is tested
    let _node = ledger.start(App::new("ledger").function(in_group)).await;
    ledger.has_each_once("group", 0..100).await;
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "ledger.book.v1")]
struct Book(i64);

#[handler]
async fn book(Book(number): Book, cx: &Context) -> Outcome<Book> {
    cx.publish(Posted { number });
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_the_relay_publishes_again_after_the_duplicate_window_is_handled_once() {
    let window = Duration::from_secs(1);
    let Some(ledger) = Ledger::open_with("late relay", |events| events.duplicate_window = window).await
    else {
        return;
    };
    let viewed = Viewed::default();
    let _reader =
        ledger.start(App::new("reader").state(viewed.clone()).function(on_node).function(in_view)).await;
    let link = TcpProxy::to_port(ledger.nats.port()).await.unwrap();
    let mut through_link = ledger.nats_config.clone();
    through_link.urls = vec![format!("nats://{}", link.address())];
    let writer = start(App::new("ledger").node("w1").function(book), through_link, &ledger.pool).await;
    link.drop_replies();
    writer.mediator().send(Book(0)).local().await.unwrap();
    holds(&ledger, 1).await;
    link.refuse();
    writer.mediator().send(Book(1)).local().await.unwrap();
    tokio::time::sleep(3 * window).await; // the passing of the window is what is tested
    link.heal();
    ledger.counts("SELECT count(*) FROM convoke_outbox", 0).await;
    ledger.has_each_once("node", 0..2).await;
    holds(&ledger, 2).await;
    let stream = ledger.jetstream().await.get_stream(EVENTS).await.unwrap();
    let consumers: Vec<_> = stream.consumer_names().try_collect().await.unwrap();
    assert!(consumers.iter().all(|name| name.starts_with("reader__")), "{consumers:?}");
    eventually_within(PATIENCE, "the view has both", async || viewed.borrow().len() == 2).await;
}
