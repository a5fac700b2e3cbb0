//! Stored messages and dead letters with a newer envelope.
use std::sync::{Arc, Mutex};

use convoke::{
    App, Handled, Node, Outcome, State,
    dead_letter::DeadLetterFilter,
    handler,
    nats::async_nats::{HeaderMap, jetstream},
};
use convoke_testing::eventually_within;
use tokio::time::Instant;

use super::{on_stores, reports_newer};
use crate::{
    lab::{Lab, PATIENCE, reports},
    service::{Add, Added, Fold, v1},
};

/// The handler and the number of each run.
type Seen = Arc<Mutex<Vec<(&'static str, i64)>>>;

#[handler]
async fn on_node(event: Added, State(seen): State<Seen>) -> Handled {
    seen.lock().unwrap().push(("node", event.number));
    Ok(())
}

#[handler(view)]
async fn in_view(event: Added, State(seen): State<Seen>) -> Handled {
    seen.lock().unwrap().push(("view", event.number));
    Ok(())
}

#[handler(group = "newer")]
async fn in_group(event: Added, State(seen): State<Seen>) -> Handled {
    seen.lock().unwrap().push(("group", event.number));
    Ok(())
}

#[handler]
async fn job(command: Add, State(seen): State<Seen>) -> Outcome<Add> {
    seen.lock().unwrap().push(("job", command.number));
    Ok(())
}

/// Stores a message whose envelope has this version and a field that no release knows yet. Returns its sequence number.
async fn store(lab: &Lab, subject: &'static str, version: u8, number: i64) -> u64 {
    let mut headers = HeaderMap::new();
    headers.insert("Convoke", format!("{version} {number}ZqWc3-_fGqhN2x1LQvKbw 0 0 - - - - added=7"));
    headers.insert("content-type", "application/json");
    let payload = format!(r#"{{"key":1,"number":{number}}}"#);
    let stream = jetstream::new(lab.client().await);
    stream.publish_with_headers(subject, headers, payload.into()).await.unwrap().await.unwrap().sequence
}

async fn store_events(lab: &Lab) -> u64 {
    const SUBJECT: &str = "convoke.evt.07.reads.added.v1";
    store(lab, SUBJECT, 1, 1).await;
    let newer = store(lab, SUBJECT, 2, 2).await;
    store(lab, SUBJECT, 1, 3).await;
    newer
}

async fn dead_letters(node: &Node) -> usize {
    let (letters, all) = (node.dead_letters().unwrap(), DeadLetterFilter::all());
    letters.list(&all, 0, 10, Instant::now() + PATIENCE).await.unwrap().letters.len()
}

async fn events_wait_in_order_behind_a_newer_one(lab: Lab) {
    let seen = Seen::default();
    let app = App::new("newer").state(seen.clone()).function(on_node).function(in_view).function(in_group);
    let node = lab.start(app).await;
    let all_have = async |expected: &[i64]| {
        eventually_within(PATIENCE, "each handler has its events", async || {
            let seen = seen.lock().unwrap().clone();
            let has = |name| seen.iter().filter(|run| run.0 == name).map(|run| &run.1).eq(expected);
            if ["node", "view", "group"].into_iter().all(has) { Ok(()) } else { Err(seen) }
        })
        .await;
    };
    let newer = store_events(&lab).await;
    reports_newer(&node, "message").await;
    all_have(&[1]).await;
    lab.stream().await.delete_message(newer).await.unwrap();
    all_have(&[1, 3]).await;
    assert_eq!(dead_letters(&node).await, 0);
}
on_stores!(events_wait_in_order_behind_a_newer_one: nats);

async fn a_projection_and_the_history_stop_at_a_newer_event(lab: Lab) {
    let node = lab.start(v1("n1").keeps::<Added>()).await;
    let newer = store_events(&lab).await;
    reports(&node, "it cannot continue").await;
    reports_newer(&node, "message").await;
    lab.has_fold("v1", Fold::of([1])).await;
    lab.stream().await.delete_message(newer).await.unwrap();
    lab.has_fold("v1", Fold::of([1, 3])).await;
}
on_stores!(a_projection_and_the_history_stop_at_a_newer_event: postgres);

async fn a_newer_command_and_a_newer_dead_letter_stay_where_they_are(mut lab: Lab) {
    lab.nats_config = lab.nats_config.map(|config| config.deliveries_max(4));
    let seen = Seen::default();
    let node = lab.start(App::new("newer").state(seen.clone()).function(job)).await;
    let newer = store(&lab, "convoke.job.64.reads.add.v1", 2, 1).await;
    store(&lab, "convoke.job.64.reads.add.v1", 1, 2).await;
    reports_newer(&node, "message").await;
    eventually_within(PATIENCE, "other commands run", async || *seen.lock().unwrap() == [("job", 2)]).await;

    let letter = store(&lab, "convoke.dead.newer.reads.add.v1", 2, 3).await;
    let (letters, by) = (node.dead_letters().unwrap(), Instant::now() + PATIENCE);
    for changed in [letters.replay(letter, by).await, letters.discard(letter, by).await] {
        let error = changed.expect_err("it would lose the envelope");
        assert!(error.to_string().contains("a newer release of Convoke wrote the message"), "{error}");
    }
    assert_eq!(dead_letters(&node).await, 1);
    node.stop().await;
    let jobs = jetstream::new(lab.client().await).get_stream("CONVOKE_JOBS").await.unwrap();
    jobs.get_raw_message(newer).await.expect("it waits for a newer node");
}
on_stores!(a_newer_command_and_a_newer_dead_letter_stay_where_they_are: nats);
