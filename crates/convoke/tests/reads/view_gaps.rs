//! A view that lacks events says so, and in edition 2027 it is not read as if it had them.
use std::time::Duration;

use convoke::{App, Command, Failure, Handled, Node, Outcome, SendError, handler, nats::async_nats};
use convoke_testing::{Elections, eventually_within};
use serde::{Deserialize, Serialize};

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

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "reads.lead.v1")]
struct Lead;

#[handler(leader)]
async fn lead(_: Lead) -> Outcome<Lead> {
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_reports_dropped_events_and_leads_in_place_of_one_that_lacks_them() {
    let Some(lab) = Lab::nats("a stream that drops events").await else { return };
    let elections = Elections::new();
    let app = |node: &str| viewing(node).edition(2027).function(lead).cluster(elections.member(node));
    let running = lab.start_unready(app("n1")).await;
    elections.elect("n1");
    running.ready(PATIENCE).await.unwrap();
    publish(&running.mediator(), 1..3).await;
    assert!(running.mediator().query(InView(2)).timeout(PATIENCE).await.unwrap());
    lab.stream().await.purge().sequence(2).await.unwrap();
    let _incomplete = lab.start_unready(app("n2")).await;
    elections.elect("n2");
    reports(&running, "will not become ready after a restart").await;
    assert!(running.health().await.is_ready());
    eventually_within(PATIENCE, "n2 resigns", async || elections.leader().as_deref() == Some("n1")).await;
    running.mediator().send(Lead).timeout(PATIENCE).await.unwrap();
}
