//! A new name rebuilds a projection from the history and the stream.
use std::{cell::Cell, sync::atomic::Ordering, time::Duration};

use convoke::{Mediator, SendError, in_process::InProcess, sql::sqlx::raw_sql};
use convoke_conformance::is_soak;
use convoke_testing::eventually_within;
use tokio::time::{Instant, sleep};

use crate::{
    lab::{Lab, PATIENCE, fold, publish, reports, status},
    service::{Add, Added, Fold, GetFold, Tables, base, fold_v2_now, sum_v2, v1, v2},
};

/// Publishes the numbers from 1 on while `work` runs, and returns the end of their range.
async fn under_load(mediator: &Mediator, work: impl Future<Output = ()>) -> i64 {
    let (is_over, mut next) = (Cell::new(false), 1);
    let load = async {
        while !is_over.get() {
            publish(mediator, next..next + 1).await;
            next += 1;
            sleep(Duration::from_millis(10)).await; // a light load
        }
    };
    tokio::join!(load, async {
        work.await;
        is_over.set(true);
    });
    next
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_joins_history_and_stream_without_gap_or_repeat() {
    let Some(lab) = Lab::postgres("history and stream").await else { return };
    let lab = lab.with_events(|events| {
        (events.max_age, events.duplicate_window) = (Duration::from_secs(5), Duration::from_secs(1))
    });
    let keeper = lab.start(base("keeper").keeps::<Added>()).await;
    let (stream, mut rebuilt) = (lab.stream().await, None);
    let has_dropped = async |beyond: u64| {
        eventually_within(PATIENCE, "events expire", async || {
            stream.get_info().await.unwrap().state.first_sequence > beyond + 1
        })
        .await;
    };
    let end = under_load(&keeper.mediator().with_header("tenant", "acme"), async {
        has_dropped(20).await;
        let node = lab.start(v2("n2")).await;
        let position = status(&node, "sums.v2").await.unwrap().position;
        node.stop().await;
        if is_soak() {
            has_dropped(position + 20).await;
        }
        rebuilt = Some(lab.start(v2("n2")).await);
    })
    .await;
    let rebuilt = rebuilt.unwrap();
    assert_eq!(fold(&rebuilt).await, Fold::of(1..end));
    assert_eq!(rebuilt.health().await.to_string(), "ready");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_projection_that_was_down_gets_dropped_events_from_the_history_with_their_headers() {
    let Some(lab) = Lab::postgres("down for long").await else { return };
    let (keeper, node) = (lab.start(base("keeper").keeps::<Added>()).await, lab.start(v1("n1")).await);
    keeper.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    publish(&keeper.mediator(), 1..3).await;
    assert_eq!(fold(&node).await, Fold::of(1..3));
    node.stop().await;
    publish(&keeper.mediator().with_header("tenant", "acme"), 3..300).await;
    keeper.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    lab.stream().await.purge().await.unwrap();
    let node = lab.start(v1("n1")).await;
    assert_eq!(fold(&node).await, Fold::of(1..300));
    assert_eq!(lab.tables.count("SELECT count(*) FROM folds WHERE tenant = 'acme'").await, 1);
    assert_eq!(lab.tables.count("SELECT count(*) FROM convoke_history WHERE key = '17'").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hole_in_the_history_is_reported_and_stops_a_projection_that_needs_it() {
    let Some(lab) = Lab::postgres("a hole").await else { return };
    let (publisher, app) = (lab.start(base("publisher")).await, || v1("n1").keeps::<Added>());
    let node = lab.start(app()).await;
    publish(&publisher.mediator(), 1..3).await;
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    node.stop().await;
    publish(&publisher.mediator(), 3..5).await;
    lab.stream().await.purge().await.unwrap();
    publish(&publisher.mediator(), 5..7).await;
    let node = lab.start(app()).await;
    reports(&node, "the history is incomplete: the stream dropped events 3 to 4").await;
    reports(&node, "it has stopped: the stream dropped events 3 to 4").await;
    eventually_within(PATIENCE, "the history goes on", async || {
        lab.tables.count("SELECT count(*) FROM convoke_history").await == 4
    })
    .await;
    assert_eq!(lab.tables.fold("v1").await.unwrap(), Fold::of(1..3));

    let rebuilt = lab.start(v2("n2").keeps::<Added>()).await;
    reports(&rebuilt, "it may lack events").await;
    assert_eq!(status(&rebuilt, "sums.v2").await.unwrap().skipped, 1);
    for name in ["sums.v2", "history:reads.added.v1"] {
        let reason = status(&rebuilt, name).await.unwrap().incomplete.unwrap();
        assert!(reason.ends_with(" 1 gap"), "{reason}");
    }
    assert!(status(&rebuilt, "sums.v1").await.unwrap().is_at_gap);
}

/// As after `nats stream restore`, before the history has noticed the new stream.
#[tokio::test(flavor = "multi_thread")]
async fn old_events_that_are_in_the_history_and_in_a_restored_stream_are_applied_once() {
    let Some(lab) = Lab::postgres("history and restored stream").await else { return };
    let node = lab.start(v1("n1").keeps::<Added>()).await;
    publish(&node.mediator(), 1..4).await;
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    node.stop().await;
    let Tables::Postgres(_, pool) = &lab.tables else { unreachable!() };
    let aged = "UPDATE convoke_history SET epoch = epoch - 1, stored_at = stored_at - 2 * 86400000;
        DELETE FROM convoke_projections";
    raw_sql(aged).execute(pool).await.unwrap();
    assert_eq!(fold(&lab.start(v2("n2")).await).await, Fold::of(1..4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_broker_fails_at_startup_on_a_database_that_follows_a_stream() {
    let Some(mut lab) = Lab::postgres("a stray node").await else { return };
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 1..3).await;
    assert_eq!(fold(&node).await, Fold::of(1..3));
    lab.nats_config = None;
    for stray in [v1("n2"), v2("n2")] {
        let error = lab.wire(stray, |stores| stores).await.start().await.unwrap_err();
        assert!(error.to_string().contains("no broker: check `NATS_URL`. Only if"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_projection_whose_writer_is_blocked_shows_its_lag_on_every_node() {
    let Some(lab) = Lab::postgres("a blocked writer").await else { return };
    let (first, second) = (lab.start(v1("n1")).await, lab.start(v1("n2")).await);
    let Tables::Postgres(_, pool) = &lab.tables else { unreachable!() };
    let lock = pool.begin_with("BEGIN; LOCK TABLE folds IN EXCLUSIVE MODE").await.unwrap();
    publish(&first.mediator(), 1..3).await;
    for node in [&first, &second] {
        reports(node, "it has not moved").await;
    }
    assert!(status(&second, "sums.v1").await.unwrap().lag_ms >= 10_000);
    lock.rollback().await.unwrap();
    assert_eq!(fold(&second).await, Fold::of(1..3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_deployment_of_a_new_version_fails_no_query_and_shows_no_part() {
    let Some(lab) = Lab::postgres("rolling").await else { return };
    let client = lab.start(convoke::App::new("client").node("client").discover_in(&[])).await;
    let client = &client.mediator();
    let mut old =
        vec![lab.start(v1("old1").keeps::<Added>()).await, lab.start(v1("old2").keeps::<Added>()).await];
    let before = if is_soak() { 50_000 } else { 300 };
    publish(client, 1..before + 1).await;
    let (is_over, replies, mut new) = (Cell::new(false), Cell::new(0), Vec::new());
    let callers = async {
        let mut number = before;
        while !is_over.get() {
            number += 1;
            client.send(Add { key: 0, number }).timeout(PATIENCE).await.unwrap();
            let Fold(events, _) = client.query(GetFold).timeout(PATIENCE).await.unwrap();
            assert!(events >= before, "a partly built table: {events}");
            replies.update(|replies| replies + 1);
        }
        number
    };
    let some_reply = async || {
        replies.set(0);
        eventually_within(PATIENCE, "queries are answered", async || replies.get() >= 8).await;
    };
    let deploy = async {
        let app = |id| base(id).keeps::<Added>().function(sum_v2).function(fold_v2_now);
        // The new version is stuck half way for a while, and the old one answers.
        let stuck = crate::service::Controls::default();
        stuck.poison.store(before / 2, Ordering::SeqCst);
        let first = lab.wire_with(app("new1"), &stuck).await.start().await.unwrap();
        reports(&first, "it has stopped").await;
        assert!(!first.health().await.is_ready());
        some_reply().await;
        stuck.poison.store(0, Ordering::SeqCst);
        first.ready(PATIENCE).await.unwrap();
        old.pop().unwrap().stop().await;
        new.extend([first, lab.start(app("new2")).await]);
        old.pop().unwrap().stop().await;
        some_reply().await;
        is_over.set(true);
    };
    let (last, ()) = tokio::join!(callers, deploy);
    lab.has_fold("v2", Fold::of(1..=last)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_rebuilds_by_itself_and_takes_commands_meanwhile() {
    let mut lab = Lab::sqlite().await;
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 1..301).await;
    node.stop().await;
    lab.bus = InProcess::new();
    lab.controls.poison.store(280, Ordering::SeqCst);
    let node = lab.start_unready(v2("n1")).await;
    node.mediator().send(Add { key: 0, number: 301 }).timeout(PATIENCE).await.unwrap();
    let early = node.mediator().query(GetFold).timeout(Duration::from_millis(200)).await;
    assert!(matches!(early, Err(SendError::NotReady | SendError::TimedOut)), "{early:?}");
    reports(&node, "it is being built, and is at event 279 of").await;
    lab.controls.poison.store(0, Ordering::SeqCst);
    node.ready(PATIENCE).await.unwrap();
    assert_eq!(fold(&node).await, Fold::of(1..302));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_service_moves_to_a_broker_with_its_projection() {
    let Some(lab) = Lab::postgres_alone("moves to a broker").await else { return };
    lab.controls.poison.store(3, Ordering::SeqCst);
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 1..5).await;
    node.stop().await;
    lab.controls.poison.store(0, Ordering::SeqCst);
    let Some(lab) = lab.with_nats("moves to a broker").await else { return };
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 5..7).await;
    assert_eq!(fold(&node).await, Fold::of(1..7));
}

#[tokio::test]
async fn a_projection_gets_the_events_of_another_service_on_the_bus() {
    let lab = Lab::sqlite().await;
    let other = convoke::App::new("other").node("other").discover_in(&[]).transport(lab.bus.another_node());
    let other = other.start().await.unwrap();
    publish(&other.mediator(), 1..3).await;
    let node = lab.start(v1("n1")).await;
    publish(&other.mediator(), 3..5).await;
    assert_eq!(fold(&node).await, Fold::of(1..5));
    node.stop().await;
    publish(&other.mediator(), 5..7).await;
    assert_eq!(fold(&lab.start(v1("n1")).await).await, Fold::of(1..7));
}
