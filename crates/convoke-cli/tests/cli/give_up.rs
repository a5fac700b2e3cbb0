//! An operator sees why a job keeps failing, and ends the retries of a handler.
use std::time::Duration;

use convoke::{
    App, Command, Context, Event, Failure, Handled, Node, Outcome, dead_letter::DeadLetterFilter, handler,
    nats,
};
use convoke_core::__private::error_texts::{IS_PAUSED, NOT_UNDERSTOOD, STORE_UNAVAILABLE, UNDECODABLE};
use convoke_testing::{eventually_within, servers::NatsServer};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::support::convoke;

const SOON: Duration = Duration::from_secs(40);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "hooks.deliver.v1")]
struct Deliver;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "hooks.changed.v1", key = key)]
struct Changed {
    key: String,
}

#[handler(backoff = "60m")]
async fn deliver(_: Deliver, cx: &Context) -> Outcome<Deliver> {
    Ok(cx.once("post", |_| async { Err::<(), _>(std::io::Error::other("no route")) }).await?)
}

#[handler(group = "hooks", backoff = "60m")]
async fn notify(_: Changed) -> Handled {
    Err(Failure::fault("no route"))
}

async fn start(server: &NatsServer, node: &str) -> Node {
    let transport = nats::Transport::connect(server.url()).await.expect("a good address");
    let mut app =
        App::new("hooks").node(node).edition(2027).tenant("tenant").function(deliver).function(notify);
    app.config_mut().backoff_max = Duration::from_hours(1);
    let node = app.stores(transport.stores()).transport(transport).start().await.expect("it starts");
    node.ready(SOON).await.expect("it is ready");
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_messages_are_shown_and_give_up_dead_letters_only_the_selected_ones() {
    let Some(server) = NatsServer::start_or_skip("give-up").await else { return };
    let (node, _other) = (start(&server, "n1").await, start(&server, "n2").await);
    let run = |line: &str| {
        convoke(&Vec::from_iter(format!("{line} --service hooks --nats {}", server.url()).split(' ')))
    };
    let has = async |handler: &str, failing: u64, dead: usize| {
        eventually_within(SOON, "the counts match", async || {
            let (letters, all) = (node.dead_letters().expect("NATS has them"), DeadLetterFilter::default());
            let letters = letters.list(&all, 0, 10, Instant::now() + SOON).await.expect("a page").letters;
            assert!(letters.iter().all(|one| one.letter.errors[0].contains("no route")));
            letters.len() == dead
                && run(&format!("give-up {handler} --output json")).ended(0).json()["failing"] == failing
        })
        .await;
    };
    let send = async |tenant: &str, key: &str| {
        let mediator = node.mediator().with_header("tenant", tenant);
        mediator.enqueue(Deliver).idempotency_key(key).await.expect("it is stored");
        mediator.publish(Changed { key: key.to_owned() }).await.expect("it is stored");
    };
    for (tenant, key) in [("a", "x"), ("a", "y"), ("b", "x")] {
        send(tenant, key).await;
    }
    has("deliver", 3, 0).await;
    has("notify", 3, 0).await;
    run("jobs show hooks.deliver.v1 a/x").ended(0).said(&[
        "failing at post",
        "attempts   1",
        "no route",
        "next at    2",
    ]);
    run("history --key x --tenant a").ended(0).said(&["step post", "attempt 1 failed, next at", "no route"]);
    run("give-up deliver --key x --yes").ended(2).said(&["needs its tenant"]);

    run("give-up deliver --tenant a --yes").ended(0).said(&["about 2"]);
    has("deliver", 1, 2).await;
    run("give-up notify --tenant a --key x --yes").ended(0);
    has("notify", 2, 3).await;
    send("a", "later").await;
    has("deliver", 2, 3).await;
}

#[test]
fn the_error_texts_that_released_nodes_read_stay_the_same() {
    assert_eq!(
        [STORE_UNAVAILABLE, IS_PAUSED, UNDECODABLE, NOT_UNDERSTOOD],
        ["store unavailable", "` is paused", "undecodable", "the node does not understand"]
    );
}
