//! Two services with leader handlers in one NATS account, each with its generated permissions.
#![cfg(feature = "nats")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use convoke::{App, Command, Node, Outcome, State, handler, nats};
use convoke_testing::{eventually_within, servers::NatsServer};
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};

const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "payroll.pay.v1")]
struct Pay;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "mail.flush.v1")]
struct Flush;

#[derive(Clone, Default)]
struct Payments(Arc<AtomicUsize>);

#[handler(leader)]
async fn pay(_: Pay, State(payments): State<Payments>) -> Outcome<Pay> {
    payments.0.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

#[handler(leader)]
async fn flush(_: Flush) -> Outcome<Flush> {
    Ok(())
}

fn payroll(payments: &Payments) -> App {
    App::new("payroll").cluster(nats::Lease::new()).state(payments.clone()).function(pay)
}

fn user(app: App) -> String {
    let permissions = nats::permissions(&app.describe().unwrap()).unwrap();
    format!("{{ user: {}, password: secret\n{permissions}\n}}", permissions.service)
}

async fn connect(server: &NatsServer, service: &str) -> nats::Transport {
    let auth = nats::Auth::UserPassword { user: service.to_owned(), password: "secret".to_owned() };
    let config = nats::Config::new(server.url()).auth(auth).inbox_prefix(format!("_INBOX.convoke.{service}"));
    nats::Transport::connect_with(config).await.unwrap()
}

async fn start(server: &NatsServer, app: App) -> Node {
    let transport = connect(server, "payroll").await;
    let node = app.stores(transport.stores()).transport(transport).start().await.unwrap();
    node.ready(PATIENCE).await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_cannot_overhear_the_commands_that_another_forwards_to_its_leader() {
    let payments = Payments::default();
    let users = [payroll(&payments), App::new("mail").cluster(nats::Lease::new()).function(flush)].map(user);
    let config = format!("authorization: {{ users: [ {} ] }}", users.join("\n"));
    let Some(server) = NatsServer::builder().config_text(&config).start_or_skip("overhearing").await else {
        return;
    };
    let nodes = [
        start(&server, payroll(&payments).node("n1")).await,
        start(&server, payroll(&payments).node("n2")).await,
    ];
    let mail = connect(&server, "mail").await;
    let client = mail.jetstream().client();
    let mut overheard = Vec::new();
    for name in [">", "*.*.*", "payroll.pay.v1"] {
        overheard.push(client.subscribe(format!("convoke.node.*.forward.{name}")).await.unwrap());
    }
    // When the server answers, it has read what this client sent, and has sent what there was to hear.
    let round_trip = async || client.request("$JS.API.INFO", "".into()).await.unwrap();
    round_trip().await;
    for node in &nodes {
        let mediator = node.mediator();
        eventually_within(PATIENCE, "the leader pays", async || mediator.send(Pay).local().await).await;
    }
    round_trip().await;
    for mut subscriber in overheard {
        assert_eq!(subscriber.next().now_or_never().flatten().map(|message| message.subject), None);
    }

    // Followers pull some of these, and hand them to the leader.
    let before = payments.0.load(Ordering::Relaxed);
    for _ in 0..20 {
        nodes[0].mediator().enqueue(Pay).await.unwrap();
    }
    let has_run = async || payments.0.load(Ordering::Relaxed) >= before + 20;
    eventually_within(PATIENCE, "the enqueued commands have run", has_run).await;
}
