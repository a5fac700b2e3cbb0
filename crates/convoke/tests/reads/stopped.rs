//! A stopped projection is free for a node with the fix, and is not rebuilt by accident.
use std::{sync::atomic::Ordering, time::Duration};

use convoke::{Node, SendError};
use convoke_testing::eventually_within;

use crate::{
    lab::{Lab, PATIENCE, fold, publish, ready, reports, status},
    newer_release::on_stores,
    service::{Controls, Fold, GetFold, v1},
};

/// Returns a node whose projection has applied 1 and 2, and cannot apply 3.
async fn stopped(lab: &Lab) -> Node {
    lab.controls.poison.store(3, Ordering::SeqCst);
    let node = lab.start(v1("old")).await;
    publish(&node.mediator(), 1..5).await;
    reports(&node, "a bad number").await;
    node
}

async fn a_node_with_the_fix_continues_while_the_old_node_runs(lab: Lab) {
    let old = stopped(&lab).await;
    let _fixed = ready(lab.wire_with(v1("fixed"), &Controls::default()).await.start().await.unwrap()).await;
    lab.has_fold("v1", Fold::of(1..5)).await;
    assert_eq!(fold(&old).await, Fold::of(1..5));
}
on_stores!(a_node_with_the_fix_continues_while_the_old_node_runs: postgres, sqlite);

#[tokio::test(flavor = "multi_thread")]
async fn the_record_of_a_stopped_projection_shows_that_a_node_runs_it() {
    let lab = Lab::sqlite().await;
    lab.controls.poison.store(1, Ordering::SeqCst);
    let mut app = v1("n1");
    (app.config_mut().backoff, app.config_mut().backoff_max) = (PATIENCE * 4, PATIENCE * 4);
    let node = lab.start(app).await;
    publish(&node.mediator(), 1..2).await;
    reports(&node, "a bad number").await;
    lab.controls.poison.store(0, Ordering::SeqCst);
    let updated = async || status(&node, "sums.v1").await.unwrap().updated_unix_ms;
    let first = updated().await;
    eventually_within(PATIENCE, "a heartbeat", async || updated().await > first).await;
    assert_eq!(lab.tables.fold("v1").await.unwrap(), Fold::default(), "a heartbeat is no retry");
}

async fn a_forgotten_projection_is_rebuilt_only_by_a_node_that_starts(lab: Lab) {
    let nodes = [stopped(&lab).await, lab.start(v1("other")).await];
    assert!(nodes[0].mediator().projections().unwrap().forget("sums.v1").await.unwrap());
    lab.controls.poison.store(0, Ordering::SeqCst);
    // Long enough for each node to get the lease.
    let stale = nodes[0].mediator().query(GetFold).timeout(Duration::from_secs(4)).await;
    assert!(matches!(stale, Err(SendError::NotReady | SendError::TimedOut)), "{stale:?}");
    assert_eq!(lab.tables.fold("v1").await.unwrap(), Fold::of(1..3));
    for node in &nodes {
        reports(node, "its record was removed").await;
    }

    lab.tables.numbers("DELETE FROM folds RETURNING events").await;
    let _restarted = lab.start(v1("restarted")).await;
    assert_eq!(fold(&nodes[0]).await, Fold::of(1..5));
}
on_stores!(a_forgotten_projection_is_rebuilt_only_by_a_node_that_starts: postgres, sqlite);
