//! The dashboard of a service that has a database and no NATS.
#![cfg(feature = "run")]
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, Command, Context, Event, Failure, Outcome, Settings, State,
    dead_letter::DeadLetterFilter,
    handler,
    http::{ServedNode, bearer, dashboard},
};
use convoke_testing::eventually_within;
use reqwest::{Client, RequestBuilder};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::Instant};

const PATIENCE: Duration = Duration::from_secs(60);
const TOKEN: &str = "a-token-for-the-dashboard";

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "till.await-payment.v1")]
struct AwaitPayment;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "till.paid.v1", key = order)]
struct Paid {
    order: u32,
}

#[handler]
async fn await_payment(_: AwaitPayment, cx: &Context) -> Outcome<AwaitPayment> {
    cx.wait::<Paid>(17, Duration::from_hours(1)).await?;
    Ok(())
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "till.refund.v1")]
struct Refund;

#[derive(Default)]
struct Till {
    is_open: AtomicBool,
    refunds: AtomicU32,
}

#[handler]
async fn refund(_: Refund, State(till): State<Arc<Till>>) -> Outcome<Refund> {
    if !till.is_open.load(Ordering::Relaxed) {
        return Err(Failure::poison("the till is closed"));
    }
    till.refunds.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

async fn start(database: &str, till: &Arc<Till>) -> ServedNode {
    let app = App::new("till").state(till.clone()).awaits::<Paid>().function(await_payment).function(refund);
    let program = convoke::run(app)
        .settings(Settings::load(|_| None, &[("namespace", "convoke")]).unwrap())
        .database(database);
    let program = program.dashboard(dashboard().allow(bearer([TOKEN]).unwrap()));
    let served = program.listener(TcpListener::bind("127.0.0.1:0").await.unwrap()).start().await.unwrap();
    served.node().ready(PATIENCE).await.unwrap();
    served
}

async fn reply(request: RequestBuilder) -> Value {
    request.bearer_auth(TOKEN).send().await.unwrap().error_for_status().unwrap().json().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_dashboard_shows_and_replays_what_an_earlier_process_left_in_the_database() {
    let (folder, till) = (tempfile::tempdir().unwrap(), Arc::<Till>::default());
    let database = format!("sqlite://{}/till.db", folder.path().display());
    let first = start(&database, &till).await;
    let mediator = first.node().mediator();
    mediator.enqueue(AwaitPayment).idempotency_key("order-17").await.unwrap();
    mediator.enqueue(Refund).await.unwrap();
    let number = eventually_within(PATIENCE, "one job waits and one is a dead letter", async || {
        let (letters, all) = (mediator.dead_letters()?, DeadLetterFilter::all());
        mediator.jobs().waiting(None, 0, 1).await.unwrap().workflows.pop()?;
        Some(letters.list(&all, 0, 1, Instant::now() + PATIENCE).await.unwrap().letters.pop()?.number)
    })
    .await;
    first.run_until(async {}).await.unwrap();

    let second = start(&database, &till).await;
    let client = Client::builder().no_proxy().timeout(PATIENCE).build().unwrap();
    let url = |path: &str| format!("http://{}/dashboard/{path}", second.address());
    assert_eq!(reply(client.get(url("workflows/keys"))).await["workflows"][0]["key"], "order-17");
    let letters = reply(client.get(url(&format!("letters?first={number}&last={number}")))).await;
    assert!(letters[0]["errors"].to_string().contains("the till is closed"), "{letters}");
    till.is_open.store(true, Ordering::Relaxed);
    let range = json!({ "first": number, "last": number });
    assert_eq!(reply(client.post(url("letters/replay")).json(&range)).await["done"], 1);
    eventually_within(PATIENCE, "the replay runs", async || till.refunds.load(Ordering::Relaxed) == 1).await;
}
