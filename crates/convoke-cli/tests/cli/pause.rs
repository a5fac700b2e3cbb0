//! `convoke pause` and `resume`, against nodes that have only the permissions that Convoke prints for them.

use std::time::Duration;

use convoke::{
    App, Command, Node, Outcome, handler, nats,
    report::{NodeAnswer, NodeReport},
};
use convoke_core::codec::Codec;
use convoke_testing::servers::NatsServer;
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::{Ran, convoke};

const INBOX: &str = "_INBOX.convoke.yard";

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "yard.sweep.v1")]
struct Sweep;

#[handler]
async fn sweep(_: Sweep) -> Outcome<Sweep> {
    Ok(())
}

fn app(node: &str) -> App {
    App::new("yard").node(node).function(sweep)
}

async fn server(test: &str) -> Option<NatsServer> {
    let permissions = nats::permissions(&app("n1").describe().expect("it is wired")).expect("good names");
    let users = format!(
        "no_auth_user: yard\nauthorization {{ users: [{{\nuser: yard\npassword: p\n{permissions}\n}}] }}"
    );
    NatsServer::builder().config_text(&users).start_or_skip(test).await
}

async fn start(server: &NatsServer, node: &str) -> Node {
    let mut config = nats::Config::new(server.url());
    config.inbox_prefix = INBOX.to_owned();
    let transport = nats::Transport::connect_with(config).await.expect("a good address");
    let node = app(node).stores(transport.stores()).transport(transport).start().await.expect("it starts");
    node.ready(Duration::from_secs(30)).await.expect("it is ready");
    node
}

fn run(server: &NatsServer, arguments: &[&str]) -> Ran {
    convoke(
        &[arguments, &["--service", "yard", "--nats", &server.url(), "--nats-inbox-prefix", INBOX]].concat(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn erase_needs_yes_and_names_a_missing_permission() {
    #[derive(Debug, Clone, Serialize, Deserialize, convoke::Event)]
    #[event(name = "yard.visited.v1", key = guest)]
    struct Visited {
        guest: String,
    }
    let Some(server) = server("erase").await else { return };
    let node = start(&server, "n1").await;
    for guest in ["bob", "ann"] {
        node.mediator().publish(Visited { guest: guest.to_owned() }).await.expect("it is stored");
    }
    run(&server, &["erase", "--key", "", "--yes"]).ended(2).said(&["is empty"]);
    run(&server, &["erase", "--key", "ann", "--tenant", "acme", "--yes"]).ended(2).said(&["has no tenants"]);
    run(&server, &["erase", "--key", "eve", "--yes"]).ended(0).said(&["yard removed nothing", "backups"]);
    run(&server, &["erase", "--key", "ann"]).ended(0).said(&["yard would remove events: 1", "Add --yes"]);
    run(&server, &["erase", "--key", "ann", "--yes"])
        .ended(1)
        .said(&["Incomplete", "STREAM.MSG.DELETE.CONVOKE_EVENTS"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_and_resume_return_when_every_node_has_confirmed() {
    let Some(server) = server("pause and resume").await else { return };
    let nodes = [start(&server, "n1").await, start(&server, "n2").await];
    run(&server, &["pause"]).ended(2);
    run(&server, &["pause", "swep"]).ended(1).said(&["has no handler `swep`", "`sweep`"]);
    run(&server, &["pause", "--list"]).ended(0).said(&["no handler is paused"]);

    run(&server, &["pause", "sweep", "--reason", "new brooms"]).ended(0).said(&["paused sweep on all nodes"]);
    for node in &nodes {
        node.mediator().send(Sweep).await.expect_err("it is paused");
    }
    run(&server, &["pause", "--list"]).ended(0).said(&["sweep", "new brooms"]);
    run(&server, &["nodes"]).ended(0).said(&["pause of sweep since 20"]);

    run(&server, &["resume", "sweep"]).ended(0).said(&["resumed sweep on all nodes"]);
    for node in &nodes {
        node.mediator().send(Sweep).await.expect("it runs again");
    }
    run(&server, &["resume", "sweep"]).ended(0).said(&["sweep is not paused"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_names_the_nodes_that_ignore_it() {
    let Some(server) = NatsServer::start_or_skip("an unconfirmed pause").await else { return };
    let node = start(&server, "n1").await;
    // Reports as a node of an earlier release does: it has the handler, and never a pause.
    let report = NodeReport { node: "old".to_owned(), ..node.mediator().node_reports().await.remove(0) };
    let report = Codec::default().encode(&NodeAnswer::Report(Box::new(report))).expect("it can be encoded");
    let client = nats::async_nats::connect(server.url()).await.expect("the server runs");
    let mut questions = client.subscribe("convoke.ask.*").await.expect("it is allowed");
    client.flush().await.expect("the server runs");
    tokio::spawn(async move {
        while let Some(reply) = questions.next().await.and_then(|question| question.reply) {
            client.publish(reply, report.clone()).await.expect("it is allowed");
        }
    });
    let paused = run(&server, &["pause", "sweep", "--output", "json"]).ended(1).json();
    assert_eq!(paused, json!({ "handler": "sweep", "paused": true, "unconfirmed": ["old"] }));
}
