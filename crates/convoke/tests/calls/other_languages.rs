//! What a program sees at NATS that is not written with Convoke.
#![cfg(all(feature = "nats", feature = "redis"))]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod plain_clients;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use convoke::{
    App, Command, Context, Event, Fault, Handled, Node, Outcome, Rejection, State,
    dead_letter::DeadLetterFilter,
    handler,
    nats::{self, async_nats},
    redis,
};
use convoke_testing::{
    eventually,
    servers::{NatsServer, RedisServer},
};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

const SOON: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "others.greet.v1", reply = String, error = Rejection, idempotent)]
struct Greet {
    name: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "others.greeted.v1", json)]
struct Greeted {
    name: String,
}

/// Whether the handler of [`Greeted`] works.
#[derive(Clone, Default)]
struct Works(Arc<AtomicBool>);

#[handler]
async fn greet(Greet { name }: Greet, cx: &Context) -> Outcome<Greet> {
    if name.is_empty() {
        Err(Rejection::new("nobody", "there is nobody to greet"))?;
    }
    cx.publish(Greeted { name: name.clone() });
    Ok(format!("Hello, {name}!"))
}

#[handler(attempts = 1)]
async fn greeted(_: Greeted, State(works): State<Works>) -> Handled {
    if works.0.load(Ordering::SeqCst) { Ok(()) } else { Err(Fault::new("it does not work yet"))? }
}

/// A node with an outbox.
async fn start(server: &NatsServer, redis: &RedisServer, works: &Works) -> Node {
    let stores = redis::Stores::connect(redis.url()).await.unwrap();
    let transport = nats::Transport::connect(server.url()).await.unwrap();
    let app = App::new("others").node("n1").state(works.clone()).function(greet).function(greeted);
    let node = app.transport(transport).stores(stores).start().await.unwrap();
    node.ready(SOON).await.unwrap();
    node
}

fn header<'a>(message: &'a async_nats::Message, name: &str) -> Option<&'a str> {
    message.headers.as_ref()?.get(name).map(async_nats::HeaderValue::as_str)
}

/// The content of a message that says that it is JSON.
#[track_caller]
fn read(message: &async_nats::Message) -> Value {
    assert_eq!(header(message, "content-type"), Some("application/json"));
    serde_json::from_slice(&message.payload).unwrap()
}

/// Asks in JSON, under an idempotency key if there is one.
async fn ask(client: &async_nats::Client, name: &str, key: Option<&str>) -> async_nats::Message {
    let mut headers = async_nats::HeaderMap::new();
    headers.insert("content-type", "application/json");
    if let Some(key) = key {
        let id = URL_SAFE_NO_PAD.encode(Uuid::now_v7());
        headers.insert("Convoke", format!("1 {id} 0 0 - - - {key}"));
    }
    let payload = json!({ "name": name }).to_string().into();
    client.request_with_headers("convoke.cmd.others.greet.v1", headers, payload).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_answered_in_json_and_events_in_json_stay_so_from_the_outbox_to_their_replay() {
    let Some(server) = NatsServer::start_or_skip("events in JSON").await else { return };
    let Some(redis) = RedisServer::start_or_skip("events in JSON").await else { return };
    let works = Works::default();
    let node = start(&server, &redis, &works).await;
    let client = async_nats::connect(server.url()).await.unwrap();
    let mut heard = client.subscribe("convoke.evt.*.others.greeted.v1").await.unwrap();
    client.flush().await.unwrap();

    for expected in [None, Some("replayed")] {
        let answer = ask(&client, "Ada", Some("greeting-1")).await;
        assert_eq!((header(&answer, "Convoke-Status"), read(&answer)), (expected, "Hello, Ada!".into()));
    }
    let refused = ask(&client, "", None).await;
    assert_eq!(header(&refused, "Convoke-Status"), Some("rejected"));
    assert_eq!(read(&refused)["code"], "nobody");
    node.mediator().publish(Greeted { name: "Bob".to_owned() }).await.unwrap();
    let mut names = Vec::new();
    for _ in 0..2 {
        let event = timeout(SOON, heard.next()).await.unwrap().unwrap();
        names.push(read(&event)["name"].as_str().unwrap().to_owned());
    }
    names.sort(); // one came from the outbox, and the other one directly
    assert_eq!(names, ["Ada", "Bob"]);

    let letters = node.dead_letters().unwrap();
    let list =
        async || letters.list(&DeadLetterFilter::all(), 0, 10, Instant::now() + SOON).await.unwrap().letters;
    let dead = eventually("both events are dead letters", async || {
        let dead = list().await;
        if dead.len() == 2 { Ok(dead) } else { Err(dead.len()) }
    })
    .await;
    works.0.store(true, Ordering::SeqCst);
    for letter in dead {
        assert!(format!("{:?}", letter.letter.message.payload).starts_with("Json"), "{letter:?}");
        assert!(letters.replay(letter.number, Instant::now() + SOON).await.unwrap());
    }
    eventually("they are handled", async || {
        let dead = list().await;
        if dead.is_empty() { Ok(()) } else { Err(dead.len()) }
    })
    .await;
    node.stop().await;
}
