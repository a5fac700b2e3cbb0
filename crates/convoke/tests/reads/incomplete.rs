//! A projection that may lack events says so on every node, until an operator accepts that.
use std::time::Duration;

use convoke::{App, Node, SendError};
use convoke_testing::eventually_within;
use tokio::time::Instant;

use crate::{
    lab::{Lab, PATIENCE, fold, publish, reports, status},
    service::{Added, Fold, GetFold, base, v1, v2},
};

const LACKS: &str = "it may lack events";

/// Publishes 1 to 4, and adds `keeps` after 2. The stream drops all of them, and the first two before that if `is_late`.
async fn keeper(lab: &Lab, is_late: bool) -> Node {
    let publisher = lab.start(base("publisher")).await;
    publish(&publisher.mediator(), 1..3).await;
    if is_late {
        lab.stream().await.purge().await.unwrap();
    }
    let keeper = lab.start(base("keeper").keeps::<Added>()).await;
    keeper.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    publish(&publisher.mediator(), 3..5).await;
    keeper.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    lab.stream().await.purge().await.unwrap();
    keeper
}

async fn is_healthy(node: &Node) {
    eventually_within(PATIENCE, "it is healthy", async || {
        let health = node.health().await.to_string();
        if health == "ready" { Ok(()) } else { Err(health) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_from_a_late_history_is_reported_on_every_node_and_after_a_restart() {
    let Some(lab) = Lab::postgres("a late history").await else { return };
    let _keeper = keeper(&lab, true).await;
    let builder = lab.start(v2("n1")).await;
    assert_eq!(fold(&builder).await, Fold::of(3..5), "it serves what it has");
    let follower = lab.start(v2("n2")).await;
    builder.stop().await;
    for node in [follower, lab.start(v2("n1")).await] {
        let health = node.health().await;
        assert!(health.is_ready() && health.to_string().contains(LACKS), "{health}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_that_began_before_the_stream_dropped_anything_is_complete() {
    let Some(lab) = Lab::postgres("a timely history").await else { return };
    let _keeper = keeper(&lab, false).await;
    let node = lab.start(v2("n1")).await;
    assert_eq!(fold(&node).await, Fold::of(1..5));
    is_healthy(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_accepts_an_incomplete_projection_or_history() {
    let Some(lab) = Lab::postgres("accepted").await else { return };
    let keeper = keeper(&lab, true).await;
    let (admin, nodes) =
        (keeper.mediator().projections().unwrap(), [lab.start(v2("n1")).await, lab.start(v2("n2")).await]);
    reports(&nodes[1], "convoke projection accept").await;
    assert!(status(&keeper, "sums.v2").await.unwrap().incomplete.unwrap().contains(LACKS));
    assert!(admin.accept("sums.v2").await.unwrap().unwrap().contains(LACKS));
    assert_eq!(admin.accept("sums.v2").await.unwrap(), None);
    for node in &nodes {
        is_healthy(node).await;
    }

    assert!(
        admin.accept("history:reads.added.v1").await.unwrap().unwrap().contains("before `keeps` was added")
    );
    let rebuilt = lab.start(v1("n3")).await;
    assert_eq!(fold(&rebuilt).await, Fold::of(3..5));
    is_healthy(&rebuilt).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_the_edition_an_incomplete_projection_answers_no_query_until_it_is_accepted() {
    let Some(lab) = Lab::postgres("held until accepted").await else { return };
    let keeper = keeper(&lab, true).await;
    let node = lab.start_unready(v2("n1").edition(2027)).await;
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    let health = node.health().await;
    assert!(!health.is_ready() && health.to_string().contains("convoke projection accept"), "{health}");
    let held = node.mediator().query(GetFold).timeout(Duration::from_millis(200)).await;
    assert!(matches!(held, Err(SendError::NotReady | SendError::TimedOut)), "{held:?}");
    keeper.mediator().projections().unwrap().accept("sums.v2").await.unwrap();
    node.ready(PATIENCE).await.unwrap();
    assert_eq!(fold(&node).await, Fold::of(3..5));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_edition_keeps_the_events_of_a_projection_for_its_rebuild() {
    let Some(lab) = Lab::postgres("kept by the edition").await else { return };
    let _old = with_two_events(&lab, v1("n1").edition(2027)).await;
    lab.stream().await.purge().await.unwrap();
    assert_eq!(fold(&lab.start(v2("n2").edition(2027)).await).await, Fold::of(1..3));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_events_of_a_projection_that_never_rebuilds_are_not_kept() {
    let Some(lab) = Lab::postgres("not kept").await else { return };
    let _node = with_two_events(&lab, v1("n1").edition(2027).never_rebuilds("sums.v1")).await;
    assert_eq!(lab.tables.count("SELECT count(*) FROM convoke_history").await, 0);
    let misspelt = lab.wire(v1("n2").never_rebuilds("sums"), |stores| stores).await.build().unwrap_err();
    assert!(misspelt.to_string().contains("`never_rebuilds` names `sums`"), "{misspelt}");
}

/// Starts a node, and waits until its projections have 1 and 2.
async fn with_two_events(lab: &Lab, app: App) -> Node {
    let node = lab.start(app).await;
    publish(&node.mediator(), 1..3).await;
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    node
}

async fn is_incomplete_without_the_broker(mut lab: Lab) {
    lab.tables.numbers("DELETE FROM folds RETURNING events").await;
    lab.nats_config = None;
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 3..4).await;
    assert_eq!(fold(&node).await, Fold::of(3..4));
    reports(&node, "former broker").await;
    assert!(status(&node, "sums.v1").await.unwrap().incomplete.unwrap().contains(LACKS));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_after_leaving_the_broker_is_incomplete() {
    let Some(lab) = Lab::postgres("leaves the broker").await else { return };
    let node = with_two_events(&lab, v1("n1")).await;
    let admin = node.mediator().projections().unwrap();
    node.stop().await;
    assert!(admin.forget("sums.v1").await.unwrap());
    is_incomplete_without_the_broker(lab).await;
}

/// The records are removed as release 0.1.2 forgets them.
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_without_a_broker_is_incomplete_if_the_history_has_events_of_one() {
    let Some(lab) = Lab::postgres("kept from the broker").await else { return };
    with_two_events(&lab, v1("n1").keeps::<Added>()).await.stop().await;
    lab.tables.numbers("DELETE FROM convoke_projections RETURNING version").await;
    is_incomplete_without_the_broker(lab).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_of_a_service_that_never_had_a_broker_is_complete() {
    let lab = Lab::sqlite().await;
    let node = with_two_events(&lab, v1("n1")).await;
    let admin = node.mediator().projections().unwrap();
    node.stop().await;
    assert!(admin.forget("sums.v1").await.unwrap());
    let node = lab.start(v2("n1")).await;
    assert_eq!(fold(&node).await, Fold::of(1..3));
    assert_eq!(status(&node, "sums.v2").await.unwrap().incomplete, None);
}
