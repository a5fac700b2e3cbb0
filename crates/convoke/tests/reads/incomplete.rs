//! A projection that may lack events says so on every node, until an operator accepts that.
use convoke::Node;
use convoke_testing::eventually_within;
use tokio::time::Instant;

use crate::{
    lab::{Lab, PATIENCE, fold, publish, reports, status},
    service::{Added, Fold, base, v1, v2},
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
