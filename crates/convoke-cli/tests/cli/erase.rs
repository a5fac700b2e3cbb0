//! `convoke erase` with several services, versions and tenants.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use convoke::{
    App, Caller, Command, Context, Event, Fault, Handled, Node, Outcome, State, handler,
    nats::{self, async_nats},
    report::{NodeAnswer, NodeReport},
};
use convoke_core::codec::Codec;
use convoke_sql::Database;
use convoke_testing::{eventually_within, servers::NatsServer};
use futures_util::{StreamExt as _, future::join_all};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::support::{Ran, convoke};

const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "hotel.booked.v1", key = guest)]
struct Booked {
    guest: String,
    note: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "hotel.wake.v1")]
struct Wake;

#[handler]
async fn wake(_: Wake, cx: &Context) -> Outcome<Wake> {
    cx.wait::<Booked>("bob", Duration::from_millis(1)).await?;
    cx.wait::<Booked>("cy", Duration::from_hours(1)).await?;
    Ok(())
}

#[derive(Clone, Default)]
struct Greeted(Arc<Mutex<Vec<String>>>);

#[handler(group = "greetings")]
async fn greet(event: Booked, State(greeted): State<Greeted>) -> Handled {
    greeted.0.lock().expect("no test has panicked").push(event.guest);
    Ok(())
}

#[handler(group = "bills", attempts = 1)]
async fn bill(_: Booked) -> Handled {
    Err(Fault::new("the till is closed"))?
}

fn booked(guest: &str) -> Booked {
    Booked { guest: guest.to_owned(), note: String::new() }
}

async fn start(server: &NatsServer, app: App) -> Node {
    let transport = nats::Transport::connect(&server.url()).await.expect("a good address");
    ready(app.stores(transport.stores()).transport(transport)).await
}

async fn ready(app: App) -> Node {
    let node = app.start().await.expect("it starts");
    node.ready(PATIENCE).await.expect("it is ready");
    node
}

fn run(server: &NatsServer, arguments: &[&str]) -> Ran {
    block_in_place(|| convoke(&[arguments, &["--nats", &server.url()]].concat()))
}

async fn finds(node: &Node, key: &str, place: &str) {
    let found =
        async || node.mediator().preview_erasure(key).await.expect("a valid key").found.contains_key(place);
    eventually_within(PATIENCE, place, found).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_reaches_every_version_and_paused_group_and_names_what_it_cannot_ask() {
    let Some(server) = NatsServer::start_or_skip("erasure in several services").await else { return };
    let greeted = Greeted::default();
    let lobby = |node: &str| App::new("lobby").node(node).state(greeted.clone()).function(greet);
    let _first = start(&server, App::new("agency").node("a1")).await;
    let (old, new) =
        (start(&server, lobby("l1")).await, start(&server, lobby("l2").awaits::<Booked>()).await);
    let till = start(&server, App::new("till").node("t1").function(bill)).await;
    run(&server, &["pause", "greet", "--service", "lobby"]).ended(0);
    old.mediator().publish(booked("ann")).await.unwrap();
    finds(&new, "ann", "awaited events").await;
    finds(&till, "ann", "dead letters").await;
    till.stop().await;

    run(&server, &["history", "--key", "ann"]).ended(1).said(&["the service till is not running"]);
    let erased = run(&server, &["erase", "--key", "ann", "--yes"]).ended(1);
    erased.said(&["lobby removed awaited events: 1", "the service till is not running"]);
    old.mediator().publish(booked("ann")).await.unwrap();
    run(&server, &["resume", "greet", "--service", "lobby"]).ended(0);
    eventually_within(PATIENCE, "the group is past both events", async || {
        let history = new.mediator().history("ann").await.unwrap();
        history.entries.iter().flat_map(|entry| &entry.details).any(|detail| detail.state == "handled")
    })
    .await;
    assert_eq!(*greeted.0.lock().unwrap(), ["ann"], "only the later event is handled");

    // Reports as a node of 0.1.2 does, which takes no request to erase.
    let report = NodeReport { node: "l0".to_owned(), ..old.mediator().node_reports().await.remove(0) };
    let report = Codec::default().encode(&NodeAnswer::Report(Box::new(report))).unwrap();
    let client = async_nats::connect(server.url()).await.unwrap();
    let mut questions = client.subscribe("convoke.ask.*").await.unwrap();
    client.flush().await.unwrap();
    tokio::spawn(async move {
        while let Some(reply) = questions.next().await.and_then(|question| question.reply) {
            client.publish(reply, report.clone()).await.unwrap();
        }
    });
    run(&server, &["erase", "--key", "ann", "--service", "lobby", "--yes"])
        .ended(1)
        .said(&["l0", "nothing was changed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_erases_a_tenants_events_only_once_it_has_tenants() {
    let Some(server) = NatsServer::start_or_skip("erasure before tenants").await else { return };
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", directory.path().join("db").display());
    let database = Database::connect(&url).await.unwrap();
    let start = async |app: App| {
        let transport = nats::Transport::connect(&server.url()).await.unwrap();
        ready(database.add_to(app.node("a1").keeps::<Booked>()).transport(transport)).await
    };
    let node = start(App::new("archive").carry(["tenant"])).await;
    for tenant in ["acme", "zenith"] {
        node.mediator().with_header("tenant", tenant).publish(booked("ann")).await.unwrap();
    }
    run(&server, &["erase", "--key", "ann", "--yes"])
        .ended(1)
        .said(&["removed nothing", "belong to tenants"]);
    run(&server, &["history", "--key", "ann", "--tenant", "acme"]).ended(2).said(&["has no tenants"]);
    node.stop().await;

    let _node = start(App::new("archive").tenant("tenant")).await;
    for tenant in ["acme", "zenith"] {
        let erased = run(&server, &["erase", "--key", "ann", "--tenant", tenant, "--yes"]).ended(0);
        erased.said(&["removed events: 1, kept history: 1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callers_job_is_found_by_its_idempotency_key() {
    let Some(server) = NatsServer::start_or_skip("erasure of a caller's job").await else { return };
    let desk = start(&server, App::new("desk").node("d1").function(wake).awaits::<Booked>()).await;
    let agency = start(&server, App::new("agency").node("a1")).await;
    let ann = desk.mediator().with_caller(Caller::new("ann"));
    ann.enqueue(Wake).idempotency_key("room-7").after(Duration::from_hours(1)).await.unwrap();
    assert!(!agency.mediator().erase("room-7").await.unwrap().is_complete());
    run(&server, &["history", "--key", "room-7"]).ended(0).said(&["hotel.wake.v1"]);
    run(&server, &["erase", "--key", "room-7", "--yes"]).ended(0).said(&["desk removed delayed jobs: 1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_has_the_workflows_that_wait_for_its_key_and_their_timeouts() {
    let Some(server) = NatsServer::start_or_skip("history of a wait").await else { return };
    let desk = start(&server, App::new("desk").node("d1").function(wake).awaits::<Booked>()).await;
    desk.mediator().enqueue(Wake).await.unwrap();
    finds(&desk, "cy", "delayed jobs").await;
    run(&server, &["history", "--key", "cy"]).ended(0).said(&["hotel.booked.v1 bob  timed out"]);
    run(&server, &["history", "17"]).ended(2).said(&["use --key"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_that_share_a_large_payload_are_erased_with_it() {
    let builder = NatsServer::builder().config_text("max_payload: 65536");
    let Some(server) = builder.start_or_skip("erasure of a large payload").await else { return };
    let tills =
        join_all(["bar", "spa"].map(|name| start(&server, App::new(name).node(name).function(bill)))).await;
    let large = Booked { note: "x".repeat(65_536 - 150), ..booked("ann") };
    tills[0].mediator().publish(large).await.unwrap();
    join_all(tills.iter().map(|till| finds(till, "ann", "dead letters"))).await;
    let context = async_nats::jetstream::new(async_nats::connect(server.url()).await.unwrap());
    let stored = async || context.get_stream("CONVOKE_DEAD").await.unwrap().cached_info().state.messages;
    assert!(stored().await > 2, "the payload is stored in parts");
    run(&server, &["erase", "--key", "ann", "--yes"]).ended(0);
    assert_eq!(stored().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_erasures_of_the_oldest_events_are_no_gap() {
    let Some(server) = NatsServer::start_or_skip("concurrent erasures").await else { return };
    let node = start(&server, App::new("agency").node("a1")).await;
    let (mediator, guests) = (node.mediator(), ["ann", "bob", "cy", "di", "ed", "flo"]);
    for guest in guests {
        mediator.publish(booked(guest)).await.unwrap();
    }
    for erasure in join_all(guests.map(|guest| mediator.erase(guest))).await {
        assert!(erasure.unwrap().is_complete());
    }
    let context = async_nats::jetstream::new(async_nats::connect(server.url()).await.unwrap());
    let stream = context.get_stream("CONVOKE_EVENTS").await.unwrap();
    assert_eq!(stream.cached_info().config.metadata["convoke-erased-start"], "1 7");
}
