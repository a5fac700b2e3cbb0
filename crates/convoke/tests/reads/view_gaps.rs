//! A view that lacks events says so, and in edition 2027 it is not read as if it had them.
use std::time::Duration;

use convoke::{App, Failure, Handled, Node, SendError, handler, nats::async_nats};

use crate::{
    lab::{Lab, PATIENCE, publish, reports},
    service::{Add, Added, InView, base, in_view, viewing},
};

#[handler(view)]
async fn fail(_: Added) -> Handled {
    Err(Failure::poison("a bad number"))
}

fn failing(node: &str) -> App {
    base(node).function(fail).function(in_view)
}

async fn is_held_back(node: &Node) {
    let held = node.mediator().query(InView(1)).timeout(Duration::from_secs(2)).await;
    assert!(matches!(held, Err(SendError::NotReady | SendError::TimedOut)), "{held:?}");
}

#[tokio::test(start_paused = true)]
async fn in_the_edition_a_skipped_event_holds_back_fresh_queries_and_no_command() {
    let lab = Lab::in_process();
    let node = lab.start(failing("n1").edition(2027).views_may_forget()).await;
    node.mediator().send(Add { key: 1, number: 1 }).await.unwrap();
    is_held_back(&node).await;
    node.mediator().send(Add { key: 2, number: 2 }).await.unwrap();
    assert!(node.health().await.is_ready());
    let original = lab.start(failing("n2")).await;
    assert!(!original.mediator().query(InView(1)).await.unwrap(), "without the edition it replies");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_with_an_unreadable_envelope_counts_as_skipped() {
    let Some(lab) = Lab::nats("an unreadable envelope").await else { return };
    let node = lab.start(viewing("n1").edition(2027)).await;
    let mut headers = async_nats::HeaderMap::new();
    headers.insert("Convoke", "no envelope");
    let stream = async_nats::jetstream::new(lab.client().await);
    let stored = stream.publish_with_headers("convoke.evt.64.reads.added.v1", headers, "{".into());
    stored.await.unwrap().await.unwrap();
    is_held_back(&node).await;
    reports(&node, "is missing").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_the_edition_views_without_their_first_events_are_not_ready_unless_they_may_forget() {
    let Some(lab) = Lab::nats("expired events").await else { return };
    let publisher = lab.start(App::new("publisher").node("publisher").discover_in(&[])).await;
    publish(&publisher.mediator(), 1..3).await;
    lab.stream().await.purge().sequence(2).await.unwrap();
    let node = lab.start_unready(viewing("n1").edition(2027)).await;
    reports(&node, "views_may_forget").await;
    is_held_back(&node).await;
    let sent = node.mediator().send(Add { key: 3, number: 3 }).timeout(Duration::from_secs(1)).await;
    assert!(matches!(sent, Err(SendError::NotReady | SendError::TimedOut)), "{sent:?}");
    assert!(!node.health().await.is_ready());
    node.stop().await;
    let node = lab.start(viewing("n1").edition(2027).views_may_forget()).await;
    assert!(node.mediator().query(InView(2)).timeout(PATIENCE).await.unwrap());
    assert!(node.health().await.dependencies.iter().all(|one| one.name != "views"));
}
