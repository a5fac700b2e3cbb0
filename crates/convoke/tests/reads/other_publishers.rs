//! Projections of events that come from a bridge or from another language.
use std::time::Duration;

use convoke::nats::async_nats::jetstream;
use convoke_testing::eventually_within;
use tokio::time::Instant;

use crate::{
    lab::{Lab, PATIENCE, fold},
    service::{Added, Fold, v1, v2},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_under_an_idempotency_key_is_applied_once() {
    let Some(lab) = Lab::postgres("repeat under a key").await else { return };
    let lab = lab.with_events(|events| events.duplicate_window = Duration::from_millis(200));
    let node = lab.start(v1("n1")).await;
    let mediator = node.mediator();
    let publish = async || mediator.publish(Added { key: 1, number: 1 }).idempotency_key("k").await.unwrap();
    publish().await;
    eventually_within(PATIENCE, "the stream stores the repeat", async || !publish().await.duplicate).await;
    assert_eq!(fold(&node).await, Fold::of([1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn json_without_headers_is_projected_and_kept_for_a_rebuild() {
    let Some(lab) = Lab::postgres("plain JSON").await else { return };
    let node = lab.start(v1("n1").keeps::<Added>()).await;
    let stream = jetstream::new(lab.client().await);
    let stored = stream.publish("convoke.evt.64.reads.added.v1", r#"{"key": 1, "number": 7}"#.into());
    stored.await.unwrap().await.unwrap();
    assert_eq!(fold(&node).await, Fold::of([7]));
    node.mediator().projections_settled(Instant::now() + PATIENCE).await.unwrap();
    lab.stream().await.purge().await.unwrap();
    let rebuilt = lab.start(v2("n2").keeps::<Added>()).await;
    assert_eq!(fold(&rebuilt).await, Fold::of([7]));
}
