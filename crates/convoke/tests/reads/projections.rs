//! A projection applies each event once, and stops visibly when it cannot.
use std::{sync::atomic::Ordering, time::Duration};

use convoke::{
    App, Context, Handled, SendError, State, Stores,
    behavior::Retry,
    handler,
    nats::async_nats::{HeaderMap, jetstream},
};
use convoke_testing::eventually_within;
use tokio::time::Instant;

use crate::{
    lab::{EVENTS, Lab, PATIENCE, fold, publish, reports, status},
    service::{Added, Controls, Fold, GetFold, Noted, Tables, base, v1},
};

async fn stops_at_a_bad_event(lab: Option<Lab>) {
    let Some(lab) = lab else { return };
    let publisher = lab.start(base("publisher").keeps::<Added>()).await;
    publish(&publisher.mediator(), 1..11).await;
    lab.controls.poison.store(4, Ordering::SeqCst);
    let node = lab.start_unready(v1("n1")).await;
    reports(&node, "it has stopped: failed to apply event 4 (`reads.added.v1`").await;
    assert_eq!(lab.tables.fold("v1").await.unwrap(), Fold::of(1..4));
    assert!(!node.health().await.is_ready(), "it has never caught up");
    let late =
        node.mediator().projections_settled(Instant::now() + Duration::from_millis(100)).await.unwrap_err();
    assert!(late.contains("`sums.v1`") && late.contains("`sum_v1`: a bad number"), "{late}");

    // New code gets past it.
    lab.controls.poison.store(0, Ordering::SeqCst);
    node.ready(PATIENCE).await.unwrap();
    assert_eq!(fold(&node).await, Fold::of(1..11));
    let admin = node.mediator().projections().unwrap();
    assert_eq!(admin.skip("sums.v1").await.unwrap(), None, "nothing is skipped in advance");

    // So does an operator.
    lab.controls.poison.store(12, Ordering::SeqCst);
    publish(&node.mediator(), 11..14).await;
    reports(&node, "a bad number").await;
    assert!(node.health().await.is_ready(), "commands and plain queries go on");
    let stale = node.mediator().query(GetFold).timeout(Duration::from_millis(300)).await;
    assert!(matches!(stale, Err(SendError::NotReady | SendError::TimedOut)), "{stale:?}");
    assert!(admin.skip("sums.v1").await.unwrap().unwrap().contains("a bad number"));
    assert_eq!(fold(&node).await, Fold::of((1..12).chain([13])));
    let status = status(&node, "sums.v1").await.unwrap();
    assert_eq!((status.applied, status.skipped, status.error, status.lag_ms), (12, 1, None, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_event_stops_a_projection_until_it_is_fixed_or_skipped_on_postgres() {
    stops_at_a_bad_event(Lab::postgres("a bad event").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_event_stops_a_projection_until_it_is_fixed_or_skipped_on_sqlite() {
    stops_at_a_bad_event(Some(Lab::sqlite().await)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_skip_holds_for_every_version_of_the_projection() {
    let lab = Lab::sqlite().await;
    let app = v1("n1").function(crate::service::sum_v2);
    let node = lab.start(app).await;
    lab.controls.poison.store(2, Ordering::SeqCst);
    publish(&node.mediator(), 1..4).await;
    reports(&node, "`sum_v1`: a bad number").await;
    reports(&node, "`sum_v2`: a bad number").await;
    let of_a_user = node.mediator().with_caller(convoke::Caller::new("ann")).projections().unwrap();
    assert!(of_a_user.skip("sums.v2").await.unwrap_err().to_string().contains("as_operator"));
    assert!(of_a_user.list().await.is_err() && of_a_user.forget("sums.v2").await.is_err());
    node.mediator().projections().unwrap().skip("sums.v2").await.unwrap().unwrap();
    lab.has_fold("v2", Fold::of([1, 3])).await;
    lab.has_fold("v1", Fold::of([1, 3])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_event_stops_a_projection_but_not_the_history() {
    let Some(lab) = Lab::postgres("unreadable").await else { return };
    let node = lab.start(v1("n1").keeps::<Added>()).await;
    let stream = jetstream::new(lab.client().await);
    for (sequence, header) in [(1, ("content-type", "application/json")), (2, ("Convoke", "no envelope"))] {
        let mut headers = HeaderMap::new();
        headers.insert(header.0, header.1);
        let stored = stream.publish_with_headers("convoke.evt.64.reads.added.v1", headers, "{".into());
        stored.await.unwrap().await.unwrap();
        reports(&node, &format!("it has stopped: failed to apply event {sequence}")).await;
        node.mediator().projections().unwrap().skip("sums.v1").await.unwrap().unwrap();
    }
    reports(&node, "the history is incomplete: failed to apply event 2").await;
    publish(&node.mediator(), 1..3).await;
    assert_eq!(fold(&node).await, Fold::of(1..3));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_stored_again_after_the_duplicate_window_is_applied_once() {
    let Some(lab) = Lab::postgres("stored again").await else { return };
    let lab = lab.with_events(|events| events.duplicate_window = Duration::from_millis(200));
    let node = lab.start(v1("n1").keeps::<Added>()).await;
    publish(&node.mediator(), 1..3).await;
    let (first, stream) =
        (lab.stream().await.get_raw_message(1).await.unwrap(), jetstream::new(lab.client().await));
    eventually_within(PATIENCE, "the stream stores the event again", async || {
        let again =
            stream.publish_with_headers(first.subject.clone(), first.headers.clone(), first.payload.clone());
        !again.await.unwrap().await.unwrap().duplicate
    })
    .await;
    publish(&node.mediator(), 3..4).await;
    assert_eq!(fold(&node).await, Fold::of(1..4), "the repeat comes in a later batch");
    let rebuilt = lab.start(crate::service::v2("n2")).await;
    assert_eq!(fold(&rebuilt).await, Fold::of(1..4), "the repeat comes in the same batch");
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    assert_eq!(lab.tables.count("SELECT count(*) FROM convoke_history").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_the_stream_dropped_unread_stop_a_projection() {
    let Some(lab) = Lab::postgres("dropped").await else { return };
    let (publisher, node) = (lab.start(base("publisher")).await, lab.start(v1("n1")).await);
    publish(&publisher.mediator(), 1..3).await;
    assert_eq!(fold(&node).await, Fold::of(1..3));
    node.stop().await;
    publish(&publisher.mediator(), 3..6).await;
    lab.stream().await.purge().await.unwrap();
    let node = lab.start(v1("n1")).await;
    let stale = node.mediator().query(GetFold).timeout(Duration::from_millis(300)).await;
    assert!(matches!(stale, Err(SendError::NotReady | SendError::TimedOut)), "{stale:?}");
    publish(&publisher.mediator(), 6..8).await;
    reports(&node, "the stream dropped events 3 to 5 before they were read").await;
    assert_eq!(lab.tables.fold("v1").await.unwrap(), Fold::of(1..3));
    node.mediator().projections().unwrap().skip("sums.v1").await.unwrap().unwrap();
    assert_eq!(fold(&node).await, Fold::of([1, 2, 6, 7]));

    let new = lab.start(crate::service::v2("n2")).await;
    assert_eq!(fold(&new).await, Fold::of(6..8), "a new projection starts from what there is");
    reports(&new, "it may lack events: the stream has dropped its first 5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_expiry_of_other_events_is_no_gap_for_an_idle_projection() {
    let Some(lab) = Lab::postgres("idle").await else { return };
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 1..2).await;
    for _ in 0..5 {
        node.mediator().publish(Noted).await.unwrap();
    }
    eventually_within(PATIENCE, "the position moves", async || {
        status(&node, "sums.v1").await.is_some_and(|status| status.position == 6)
    })
    .await;
    lab.stream().await.purge().await.unwrap();
    publish(&node.mediator(), 2..3).await;
    assert_eq!(fold(&node).await, Fold::of(1..3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_stream_stops_a_projection() {
    let Some(lab) = Lab::postgres("new stream").await else { return };
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 1..3).await;
    assert_eq!(fold(&node).await, Fold::of(1..3));
    node.stop().await;
    jetstream::new(lab.client().await).delete_stream(EVENTS).await.unwrap();
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 3..7).await;
    reports(&node, "its position belongs to another event stream").await;
    node.mediator().projections().unwrap().skip("sums.v1").await.unwrap().unwrap();
    assert_eq!(fold(&node).await, Fold::of(1..7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_reuses_sequence_numbers_stops_a_projection() {
    let Some(lab) = Lab::postgres("restored stream").await else { return };
    let nats = lab.nats.as_ref().unwrap();
    let copy = async |from: &std::path::Path, to: &std::path::Path| {
        let copied = tokio::process::Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status();
        assert!(copied.await.unwrap().success());
    };
    let (backup, node) = (tempfile::tempdir().unwrap(), lab.start(v1("n1")).await);
    publish(&node.mediator(), 1..3).await;
    node.stop().await;
    nats.stop().await.unwrap();
    copy(&nats.data_dir(), backup.path()).await;
    nats.restart().await.unwrap();
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 3..4).await;
    assert_eq!(fold(&node).await, Fold::of(1..4));
    node.stop().await;
    nats.stop().await.unwrap();
    nats.erase().unwrap();
    copy(backup.path(), &nats.data_dir()).await;
    nats.restart().await.unwrap();
    publish(&lab.start(base("publisher")).await.mediator(), 4..7).await;
    let node = lab.start(v1("n1")).await;
    reports(&node, "the stream has lost events up to 3").await;
    node.mediator().projections().unwrap().skip("sums.v1").await.unwrap().unwrap();
    assert_eq!(fold(&node).await, Fold::of(1..7));
}

#[handler(projection = "sums.v1")]
async fn note(_: Noted) -> Handled {
    Ok(())
}

#[tokio::test]
async fn other_events_under_a_known_name_fail_at_startup() {
    let lab = Lab::sqlite().await;
    lab.start(v1("n1")).await.stop().await;
    let error = lab
        .wire(v1("n1").function(note), |stores: Stores| stores)
        .await
        .start()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("was built from [reads.added.v1]") && error.contains("give it a new name"),
        "{error}"
    );
    lab.start(v1("n1")).await;
}

#[handler(projection = "effects.v1")]
async fn with_effects(event: Added, cx: &Context) -> Handled {
    match event.number {
        1 => drop(cx.publish(Noted)),
        2 => drop(cx.mediator().publish(Noted).await.map_err(convoke::Fault::new)?),
        _ => cx
            .mediator()
            .send(crate::service::Add { key: 0, number: 9 })
            .await
            .map_err(convoke::Fault::new)?,
    }
    Ok(())
}

#[tokio::test]
async fn a_projection_has_no_side_effects() {
    let lab = Lab::sqlite().await;
    let node = lab.start(base("n1").function(with_effects)).await;
    publish(&node.mediator(), 1..4).await;
    for (number, action) in [(1, "publish"), (2, "publish"), (3, "send")] {
        reports(&node, &format!("failed to apply event {number}")).await;
        let error = node.mediator().projections().unwrap().skip("effects.v1").await.unwrap().unwrap();
        assert!(error.contains(&format!("a projection may not {action}")), "{error}");
    }
    assert!(lab.bus.bus().published::<Noted>().is_empty());
    assert_eq!(lab.tables.count("SELECT count(*) FROM commands").await, 0);
}

#[handler(projection = "flaky.v1")]
async fn fails_once(
    event: Added,
    cx: &Context,
    State(tables): State<Tables>,
    State(controls): State<Controls>,
) -> Handled {
    tables.apply(cx, "flaky", event.number).await?;
    if controls.poison.swap(0, Ordering::SeqCst) == 0 { Ok(()) } else { Err(convoke::Fault::new("not yet"))? }
}

#[tokio::test]
async fn a_retry_behaviour_does_not_apply_an_event_twice() {
    let lab = Lab::sqlite().await;
    lab.controls.poison.store(1, Ordering::SeqCst);
    let node = lab.start(App::new("sums").behavior(Retry::attempts(3)).function(fails_once)).await;
    publish(&node.mediator(), 1..3).await;
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    assert_eq!(lab.tables.fold("flaky").await.unwrap(), Fold::of(1..3));
}
