//! Erasing a key removes its payloads, and is no gap for anybody.
use std::{cell::Cell, sync::atomic::Ordering, time::Duration};

use convoke::{
    App, BoxError, Command, Context, Event, Fault, Handled, Mediator, Node, Outcome, handler,
    job::JobState,
    nats::async_nats::jetstream,
    sql::sqlx::{self, AssertSqlSafe},
};
use convoke_testing::eventually_within;
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{
    lab::{Lab, PATIENCE, fold, publish, ready, stores_of},
    service::{Added, Fold, InView, Tables, base, v1, v2, viewing},
};

const MARKER: &str = "7 Marker Street";

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "erasure.moved.v1", key = customer)]
struct Moved {
    customer: i64,
    address: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "erasure.confirmed.v1", key = customer)]
struct Confirmed {
    customer: i64,
}

/// It has no key, so only its wait or its idempotency key ties it to a customer.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "erasure.welcome.v1", idempotent)]
struct Welcome {
    customer: i64,
    address: String,
}

#[handler(group = "post", on_dead = "park", attempts = 1)]
async fn post(event: Moved) -> Handled {
    if event.address == MARKER { Err(Fault::new("no such street"))? } else { Ok(()) }
}

#[handler]
async fn welcome(Welcome { customer, address }: Welcome, cx: &Context) -> Outcome<Welcome> {
    let address: String = cx.once("look up", |_| async { Ok::<_, BoxError>(address.clone()) }).await?;
    cx.wait::<Confirmed>(customer, Duration::from_hours(1)).await?;
    cx.publish(Moved { customer, address });
    Ok(())
}

async fn start(lab: &Lab, app: App) -> Node {
    let app = app.awaits::<Confirmed>().awaits::<Moved>().function(post).function(welcome);
    if !matches!(lab.tables, Tables::Sqlite(..)) {
        return lab.start(app).await;
    }
    // Only the default transport keeps its queues in the database.
    let app = app.state(lab.controls.clone()).state(lab.tables.clone()).stores(stores_of(&lab.tables));
    ready(app.start().await.unwrap()).await
}

/// Returns the streams and tables that hold the marker.
async fn marked(lab: &Lab) -> Vec<String> {
    let has_marker = |bytes: &[u8]| bytes.windows(MARKER.len()).any(|part| part == MARKER.as_bytes());
    let mut places = Vec::new();
    if lab.nats.is_some() {
        let context = jetstream::new(lab.client().await);
        for name in context.stream_names().try_collect::<Vec<_>>().await.unwrap() {
            let (stream, mut next) = (context.get_stream(&name).await.unwrap(), 1);
            while let Ok(message) = stream.get_first_raw_message_by_subject(">", next).await {
                places.extend(has_marker(&message.payload).then(|| name.clone()));
                next = message.sequence + 1;
            }
        }
    }
    let columns = [
        ("history", "event"),
        ("queue", "message"),
        ("outbox", "message"),
        ("checkpoints", "record"),
        ("claims", "answer"),
    ];
    for (table, column) in columns {
        let select = AssertSqlSafe(format!("SELECT {column} FROM convoke_{table}"));
        let rows: Vec<Vec<u8>> = match &lab.tables {
            Tables::None => Vec::new(),
            Tables::Postgres(_, pool) => sqlx::query_scalar(select).fetch_all(pool).await.unwrap(),
            Tables::Sqlite(_, pool) => sqlx::query_scalar(select).fetch_all(pool).await.unwrap(),
        };
        places.extend(rows.iter().filter(|row| has_marker(row)).map(|_| table.to_owned()));
    }
    places
}

/// Leaves customer 0 in two events, a dead letter, a parked message, a delayed job and a waiting workflow.
async fn leave_traces(mediator: &Mediator) {
    let (customer, address) = (0, || MARKER.to_owned());
    for _ in 0..2 {
        mediator.publish(Moved { customer, address: address() }).await.unwrap();
    }
    let job = || mediator.enqueue(Welcome { customer, address: address() });
    job().idempotency_key("welcome").await.unwrap();
    job().idempotency_key("0").after(Duration::from_hours(1)).await.unwrap();
    eventually_within(PATIENCE, "the key is everywhere", async || {
        let state = mediator.job::<Welcome>("welcome").state().await.unwrap();
        let found = mediator.preview_erasure("0").await.unwrap().found;
        let count = |place: &str| found.get(place).copied().unwrap_or(0);
        let counts = ["dead letters", "parked messages", "delayed jobs", "awaited events", "queued messages"]
            .map(count);
        if matches!(state, JobState::Waiting { .. }) && counts == [1, 1, 2, 2, 0] {
            Ok(())
        } else {
            Err(found)
        }
    })
    .await;
}

async fn erase(mediator: &Mediator, key: &str) -> u64 {
    let erasure = mediator.erase(key).await.unwrap();
    assert!(erasure.is_complete(), "{erasure:?}");
    erasure.found.values().sum()
}

async fn erases_under_load(lab: Lab) {
    let has_tables = !matches!(lab.tables, Tables::None);
    let app = if has_tables { v1("n1").keeps::<Added>().keeps::<Moved>() } else { base("n1") };
    lab.controls.poison.store(-1, Ordering::SeqCst); // by default, the projection stops at the number 0
    let node = start(&lab, app).await;
    let mediator = node.mediator();
    publish(&mediator, 0..1).await;
    leave_traces(&mediator).await;
    assert_eq!(marked(&lab).await.is_empty(), lab.nats.is_none() && !has_tables);

    let (is_over, mut end) = (Cell::new(false), 1);
    let load = async {
        while !is_over.get() {
            publish(&mediator, end..end + 1).await;
            end += 1;
            // The load adapts to the machine, so that the projection's backlog stays short.
            mediator.projections_settled(tokio::time::Instant::now() + PATIENCE).await.unwrap();
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::join!(load, async {
        assert!(erase(&mediator, "0").await >= 9);
        is_over.set(true);
    });
    assert_eq!(marked(&lab).await, [""; 0]);
    assert_eq!(erase(&mediator, "0").await, 0);
    assert_eq!(mediator.job::<Welcome>("welcome").state().await.unwrap(), JobState::DoneWithoutReply);

    // The key is no longer blocked, so this event fails instead of being parked.
    mediator.publish(Moved { customer: 0, address: MARKER.to_owned() }).await.unwrap();
    eventually_within(PATIENCE, "the handler runs for the key", async || {
        mediator.preview_erasure("0").await.unwrap().found.contains_key("dead letters")
    })
    .await;
    if has_tables {
        node.stop().await;
        let rebuilt = start(&lab, v2("n1").keeps::<Added>()).await;
        assert_eq!(fold(&rebuilt).await, Fold::of(1..end));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_key_leaves_no_payload_on_nats_and_postgres() {
    let Some(lab) = Lab::postgres("erasure").await else { return };
    erases_under_load(lab).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_key_leaves_no_payload_on_the_nats_stores() {
    let Some(lab) = Lab::nats("erasure").await else { return };
    erases_under_load(lab).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_key_leaves_no_payload_on_sqlite_without_a_broker() {
    erases_under_load(Lab::sqlite().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_key_leaves_nothing_on_the_in_process_bus() {
    erases_under_load(Lab::in_process()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_erased_first_and_last_events_of_a_stream_are_no_gap() {
    let Some(lab) = Lab::postgres("erased ends").await else { return };
    let node = lab.start(v1("n1")).await;
    publish(&node.mediator(), 1..5).await;
    assert_eq!(fold(&node).await, Fold::of(1..5));
    for key in ["1", "4"] {
        assert_eq!(erase(&node.mediator(), key).await, 1);
    }
    node.stop().await;

    let (resumed, rebuilt) = (lab.start(v1("n1")).await, lab.start(v2("n2")).await);
    let view = lab.start(viewing("n3")).await;
    for (number, is_kept) in [(1, false), (2, true), (4, false)] {
        assert_eq!(view.mediator().query(InView(number)).timeout(PATIENCE).await.unwrap(), is_kept);
    }
    publish(&resumed.mediator(), 5..6).await;
    lab.has_fold("v1", Fold::of(1..6)).await;
    lab.has_fold("v2", Fold::of([2, 3, 5])).await;
    for node in [resumed, rebuilt, view] {
        assert_eq!(node.health().await.to_string(), "ready");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_erases_only_its_own_key() {
    let lab = Lab::in_process();
    let node = start(&lab, base("n1").tenant("tenant")).await;
    let [acme, zenith] = ["acme", "zenith"].map(|tenant| node.mediator().with_header("tenant", tenant));
    leave_traces(&acme).await;
    leave_traces(&zenith).await;
    let before = zenith.preview_erasure("0").await.unwrap();
    assert!(node.mediator().erase("0").await.is_err() && acme.erase("").await.is_err());
    assert!(erase(&acme, "0").await > 0);
    assert_eq!(erase(&acme, "0").await, 0);
    assert_eq!(zenith.preview_erasure("0").await.unwrap(), before);
}
