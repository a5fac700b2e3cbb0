//! `convoke history --key` and the dashboard's search, after every node was restarted.

use std::{env, time::Duration};

use convoke::{
    App, BoxError, Caller, Command, Context, Event, Failure, Handled, Node, Outcome, handler,
    http::{ServeConfig, bearer, dashboard, health_routes, serve_node},
    job::JobState,
    nats,
};
use convoke_sql::Database;
use convoke_testing::{
    TestProcess, eventually_within,
    servers::{Browser, NatsServer},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::block_in_place};

use crate::support::{convoke, with_variables};

const PATIENCE: Duration = Duration::from_secs(60);
const TOKEN: &str = "a-token-for-the-history";
const VARIABLES: [&str; 2] = ["CONVOKE_HISTORY_NATS", "CONVOKE_HISTORY_SERVICE"];
const ORDER: &str = "order-17";

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "kiosk.place.v1")]
struct Place {
    order: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "kiosk.fulfil.v1", key = order)]
struct Fulfil {
    order: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "kiosk.placed.v1", key = order)]
struct Placed {
    order: String,
    card: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "kiosk.paid.v1", key = order)]
struct Paid {
    order: String,
}

#[handler]
async fn place(Place { order }: Place, cx: &Context) -> Outcome<Place> {
    cx.publish(Placed { order: order.clone(), card: "4242-secret".to_owned() });
    cx.enqueue(Fulfil { order });
    Ok(())
}

#[handler]
async fn fulfil(Fulfil { order }: Fulfil, cx: &Context) -> Outcome<Fulfil> {
    cx.wait::<Paid>(&order, Duration::from_hours(1)).await?;
    cx.once("ship", async |_| Ok::<_, BoxError>(())).await?;
    Ok(())
}

#[handler(group = "charging")]
async fn charge(Placed { order, .. }: Placed, cx: &Context) -> Handled {
    cx.publish(Paid { order });
    Ok(())
}

#[handler(group = "booking")]
async fn book(_: Paid) -> Handled {
    Err(Failure::poison("the ledger is closed"))
}

#[handler(projection = "placed.v1")]
async fn list_placed(_: Placed) -> Handled {
    Ok(())
}

fn kiosk() -> App {
    App::new("kiosk").awaits::<Paid>().function(place).function(fulfil).function(book)
}

async fn ready(app: App) -> Node {
    let node = app.start().await.expect("it starts");
    node.ready(PATIENCE).await.expect("it is ready");
    node
}

async fn on_nats(app: App, url: &str) -> Node {
    let transport = nats::Transport::connect_with(nats::Config::new(url)).await.expect("a good address");
    ready(app.stores(transport.stores()).transport(transport)).await
}

/// The name of each entry, and below it the state of each detail.
fn outline(history: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let entries = history["entries"].as_array().into_iter().flatten();
    let lines = entries.flat_map(|entry| {
        let details = entry["details"].as_array().into_iter().flatten();
        let details = details.map(|one| format!("- {} {}", text(&one["service"]), text(&one["state"])));
        [text(&entry["name"])].into_iter().chain(details)
    });
    lines.collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the test below starts it"]
async fn node() {
    let [url, service] = VARIABLES.map(|name| env::var(name).expect("the other test tells it"));
    let app = if service == "kiosk" { kiosk() } else { App::new("teller").function(charge) };
    let node = on_nats(app.node(service), &url).await;
    TestProcess::say_ready();
    TestProcess::hung_up().await;
    node.stop().await;
    std::process::exit(0); // the thread that reads goes on
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orders_history_is_complete_and_in_order_after_every_node_was_restarted() {
    let Some(server) = NatsServer::builder().start_or_skip("history by key").await else { return };
    let url = server.url();
    let start = |service: &str| {
        TestProcess::start("history::node", VARIABLES.into_iter().zip([url.clone(), service.to_owned()]))
    };
    let run =
        |arguments: &[&str]| block_in_place(|| convoke(&[&["history", "--nats", &url], arguments].concat()));
    let first = [start("kiosk").await, start("teller").await];
    let client = on_nats(App::new("counter").node("counter"), &url).await;
    client
        .mediator()
        .with_caller(Caller::new("ann"))
        .send(Place { order: ORDER.to_owned() })
        .await
        .expect("it is placed");
    let expected = [
        "kiosk.placed.v1",
        "- teller handled",
        "kiosk.paid.v1",
        "- kiosk dead letter 1",
        "kiosk.fulfil.v1",
        "- kiosk finished",
        "- kiosk finished",
        "- kiosk done",
    ];
    let as_json = ["--key", ORDER, "--output", "json"];
    eventually_within(PATIENCE, "the order has ended", async || outline(&run(&as_json).json()) == expected)
        .await;
    let others = client.mediator().with_caller(Caller::new("bob")).history(ORDER).await.expect("a history");
    assert_eq!(others.entries, [], "a caller sees only its own messages");
    client.stop().await;
    for process in first {
        process.end().await;
    }

    let _second = [start("kiosk").await, start("teller").await];
    let history = run(&as_json).ended(0).json();
    assert_eq!(
        (outline(&history), &history["services"]),
        (expected.map(str::to_owned).into(), &json!(["kiosk", "teller"]))
    );
    let parts = [
        "from kiosk.place.v1  caller ann",
        "from kiosk.placed.v1",
        "the ledger is closed",
        "step ship",
        "events since",
    ];
    run(&["--key", ORDER]).ended(0).said(&parts);
    run(&["--key", "order-18", "--service", "kiosk"]).ended(1).said(&["Nothing was found"]);
    run(&["-h"]).ended(0).said(&["Usage: convoke history"]);
    is_shown_in_a_browser(&url).await;
}

async fn is_shown_in_a_browser(url: &str) {
    let Some(browser) = Browser::start_or_skip("history by key").await else { return };
    let node = on_nats(kiosk().node("web"), url).await;
    let page = dashboard().allow(bearer([TOKEN]).expect("a token")).hide("card");
    let router = health_routes::<convoke::Mediator>("1").merge(page).with_state(node.mediator());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let served = serve_node(node, listener, router, ServeConfig::default()).expect("it listens");
    browser.open(&format!("http://{}/dashboard", served.address())).await;
    browser.says("page", "History of a key").await;
    browser.run("document.querySelector('#history input').focus()").await;
    for key in ORDER.chars().chain([Browser::ENTER]) {
        browser.press(key).await;
    }
    browser.says("why", "the token").await;
    for key in TOKEN.chars().chain([Browser::ENTER]) {
        browser.press(key).await;
    }
    browser.says("history", "the ledger is closed").await;
    let names = browser
        .run("return [...document.querySelectorAll('#history li b')].map(name => name.textContent)")
        .await;
    assert_eq!(names, json!(["kiosk.placed.v1", "kiosk.paid.v1", "kiosk.fulfil.v1"]));
    let text = browser.run("return document.getElementById('history').textContent").await.to_string();
    assert!(text.contains("step ship") && text.contains(ORDER) && !text.contains("4242-secret"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_nats_a_restarted_service_has_the_kept_events_and_the_jobs_of_a_key() {
    let folder = tempfile::tempdir().expect("a folder");
    let url = format!("sqlite://{}/kiosk.db", folder.path().display());
    let start = async || {
        let database = Database::connect(&url).await.expect("it opens");
        ready(database.add_to(kiosk().node("n1").keeps::<Placed>().function(list_placed))).await
    };
    let node = start().await;
    node.mediator()
        .publish(Placed { order: ORDER.to_owned(), card: String::new() })
        .await
        .expect("it is stored");
    node.mediator()
        .enqueue(Fulfil { order: ORDER.to_owned() })
        .idempotency_key("another-key")
        .await
        .expect("it is stored");
    let job = node.mediator().job::<Fulfil>("another-key");
    eventually_within(PATIENCE, "it waits", async || {
        matches!(job.state().await, Ok(JobState::Waiting { .. }))
    })
    .await;
    node.mediator().projections_settled(tokio::time::Instant::now() + PATIENCE).await.expect("it is applied");
    node.stop().await;

    let _node = start().await;
    let ran = block_in_place(|| {
        with_variables(&["history", "--key", ORDER, "--output", "json"], &[("DATABASE_URL", &url)])
    });
    let expected =
        ["kiosk.placed.v1", "- kiosk applied", "kiosk.fulfil.v1", "- kiosk waiting for kiosk.paid.v1 until"];
    assert_eq!(outline(&ran.ended(0).json()), expected);
}

#[tokio::test]
async fn an_old_key_is_behind_the_first_page_and_only_its_tenant_finds_it() {
    let node = ready(App::new("kiosk").node("n1").tenant("tenant")).await;
    let [acme, other] = ["acme", "other"].map(|tenant| node.mediator().with_header("tenant", tenant));
    for _ in 0..100 {
        acme.publish(Paid { order: ORDER.to_owned() }).await.expect("it is stored");
    }
    for order in 0..17_000 {
        other.publish(Paid { order: order.to_string() }).await.expect("it is stored");
    }
    let first = acme.history_page(ORDER, None).await.expect("a page");
    assert!(
        first.entries.is_empty() && first.next.is_some() && first.searched_since_unix_ms.is_some(),
        "{first:?}"
    );
    let all = acme.history(ORDER).await.expect("a history");
    assert_eq!(
        Vec::from_iter(all.entries.iter().filter_map(|entry| entry.sequence)),
        Vec::from_iter(1..=100)
    );
    assert_eq!((&all.next, all.gaps.len()), (&None, 0));
    assert_eq!(node.mediator().history("acme/order-17").await.expect("a history").entries, all.entries);
    for key in [ORDER, "acme/order-17"] {
        assert_eq!(other.history(key).await.expect("a history").entries, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_listed_by_key_and_tenant_while_a_node_runs() {
    let Some(server) = NatsServer::builder().start_or_skip("dead letters by key").await else { return };
    let url = server.url();
    let run = |flags: &[&str]| {
        block_in_place(|| convoke(&[&["dead", "list", "--nats", &url, "--output", "json"], flags].concat()))
    };
    let numbers = |flags: &[&str]| {
        let page = run(flags).ended(0).json();
        Vec::from_iter(
            page["letters"].as_array().expect("a list").iter().filter_map(|one| one["number"].as_u64()),
        )
    };
    let node = on_nats(App::new("kiosk").node("n1").tenant("tenant").function(book), &url).await;
    for (place, (tenant, order)) in [("acme", "1"), ("globex", "1"), ("acme", "2")].into_iter().enumerate() {
        let paid = Paid { order: order.to_owned() };
        node.mediator().with_header("tenant", tenant).publish(paid).await.expect("it is stored");
        eventually_within(PATIENCE, "it is dead-lettered", async || numbers(&[]).len() > place).await;
    }
    let all = numbers(&[]);
    assert_eq!(numbers(&["--key", "1"]), all[..2]);
    assert_eq!(numbers(&["--tenant", "acme"]), [all[0], all[2]]);
    assert_eq!(numbers(&["--key", "1", "--tenant", "globex"]), [all[1]]);
    node.stop().await;
    run(&["--key", "1"]).ended(1);
}
