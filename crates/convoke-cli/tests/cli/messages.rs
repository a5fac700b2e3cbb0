//! `convoke send`, `query` and `publish`, with a node in this process.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use convoke::{
    App, Command, Context, Event, Fault, Handled, Invalid, Node, Outcome, Query, Rejection, State, handler,
    nats,
};
use convoke_cli::messages::INPUT_BYTES_MAX;
use convoke_core::backend::sync::Mutex;
use convoke_nats::{Transport, async_nats};
use convoke_testing::{eventually, servers::NatsServer};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use uuid::Uuid;

use crate::support::{Ran, convoke, windows_encodings, with_input, with_silent_input};

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "seats.reserve.v1", reply = Reservation, error = Rejection, idempotent, validate = some)]
struct Reserve {
    show: Uuid,
    seats: u32,
}

fn some(reserve: &Reserve) -> Result<(), Invalid> {
    if reserve.seats > 0 { Ok(()) } else { Err(Invalid::field("seats", "must be one or more")) }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Reservation {
    id: Uuid,
    tenant: Option<String>,
}

/// Waits, and fails.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "seats.clean.v1")]
struct Clean {
    minutes: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "seats.free.v1", reply = u32)]
struct Free;

#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "seats.about.v1", reply = String)]
struct About {}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "seats.reserved.v1", key = show)]
struct Reserved {
    show: Uuid,
    seats: u32,
}

/// What was reserved, by the ids of the events.
#[derive(Debug, Clone, Default)]
struct Seen(Arc<Mutex<BTreeMap<String, u32>>>);

#[handler]
async fn reserve(cmd: Reserve, cx: &Context) -> Outcome<Reserve> {
    if cmd.seats > 100 {
        Err(Rejection::new("sold-out", "not so many seats are free"))?;
    }
    cx.publish(Reserved { show: cmd.show, seats: cmd.seats });
    Ok(Reservation { id: cx.id(), tenant: cx.header("tenant").map(str::to_owned) })
}

#[handler]
async fn clean(cmd: Clean) -> Outcome<Clean> {
    tokio::time::sleep(Duration::from_secs(60 * cmd.minutes)).await;
    Err(Fault::new("no water"))?
}

#[handler]
async fn free(_: Free) -> Outcome<Free> {
    Ok(98)
}

#[handler]
async fn about(_: About) -> Outcome<About> {
    Ok("seats".to_owned())
}

#[handler]
async fn reserved(event: Reserved, cx: &Context, State(seen): State<Seen>) -> Handled {
    seen.0.lock().insert(cx.id().to_string(), event.seats);
    Ok(())
}

/// A server with a node that handles all of these.
pub(crate) struct World {
    pub(crate) nats: NatsServer,
    node: Node,
    seen: Seen,
}

impl World {
    pub(crate) async fn start(test: &str) -> Option<Self> {
        let nats = NatsServer::start_or_skip(test).await?;
        let transport = nats::Transport::connect(nats.url()).await.expect("a good address");
        let (stores, seen) = (transport.stores(), Seen::default());
        let app = App::new("seats").node("n1").transport(transport).stores(stores).state(seen.clone());
        let app = app.function(reserve).function(clean).function(free).function(about).function(reserved);
        let node = app.start().await.expect("it starts");
        node.ready(Duration::from_secs(20)).await.expect("it is ready");
        Some(Self { nats, node, seen })
    }

    /// Publishes an event from the node.
    pub(crate) async fn publish(&self) {
        let show = SHOW.parse().expect("an id");
        self.node.mediator().publish(Reserved { show, seats: 7 }).await.expect("it is stored");
    }

    pub(crate) fn convoke(&self, arguments: &[&str]) -> Ran {
        convoke(&[arguments, &["--nats", &self.nats.url()]].concat())
    }
}

pub(crate) const SHOW: &str = "0199b1a6-7c1e-7d53-9d3c-2f8e51b0c4aa";

fn seats(seats: impl Into<Value>) -> String {
    json!({ "show": SHOW, "seats": seats.into() }).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_and_a_query_are_answered_in_json() {
    let Some(world) = World::start("send").await else { return };
    let reserve = |more: &[&str]| {
        let two = seats(2);
        world.convoke(&[&["send", "seats.reserve.v1", &two], more].concat()).ended(0).json()
    };
    let first = reserve(&["--key", "basket-17", "--header", "tenant=acme"]);
    assert!(first["id"].as_str().is_some_and(|id| id.parse::<Uuid>().is_ok()), "{first}");
    assert_eq!(first["tenant"], "acme");
    assert_eq!(reserve(&["--key", "basket-17", "--output", "json"]), first, "it runs once for a key");
    assert_ne!(reserve(&[])["id"], first["id"]);

    assert_eq!(world.convoke(&["query", "seats.free.v1"]).ended(0).stdout, "98\n");
    assert_eq!(world.convoke(&["query", "seats.about.v1"]).ended(0).stdout, "\"seats\"\n");
    let piped = ["send", "seats.reserve.v1", "-", "--nats", &world.nats.url()];
    with_input(&piped, &seats(1)).ended(0).said(&["\"id\": "]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_piped_payload_is_used_without_a_dash_and_in_any_usual_encoding() {
    let Some(world) = World::start("piped").await else { return };
    let url = world.nats.url();
    for payload in windows_encodings(&seats(101)) {
        with_input(&["send", "seats.reserve.v1", "--nats", &url], &payload).ended(1).said(&["sold-out"]);
    }
    with_input(&["publish", "seats.reserved.v1", "--nats", &url], &seats(1)).ended(0);
    let query = ["query", "seats.free.v1", "--nats", &url];
    with_input(&query, "{seats").ended(2).said(&["not valid JSON", "standard input"]);
    with_input(&query, b"\"\xE4\"").ended(2).said(&["UTF-8"]);
    assert_eq!(with_input(&query, "\r\n").ended(0).stdout, "98\n");

    let silent = with_silent_input(&query);
    assert_eq!(silent.stdout, b"98\n");
    assert!(String::from_utf8_lossy(&silent.stderr).contains("ignoring standard input"), "{silent:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_failure_says_what_to_do_and_has_its_code() {
    let Some(world) = World::start("failures").await else { return };
    let check = |arguments: &[&str], exit: i32, code: &str, said: &[&str]| {
        let ran = world.convoke(&[arguments, &["--output", "json"]].concat()).ended(exit);
        assert_eq!(ran.json()["code"], code, "{ran:#?}");
        ran.said(said).json()
    };
    let reserve = "seats.reserve.v1";
    let refused = check(&["send", reserve, &seats(101)], 1, "rejected", &["sold-out"]);
    assert_eq!(refused["rejection"]["code"], "sold-out");

    check(&["send", reserve, &seats("two")], 2, "undecodable", &["seats: invalid type", "expected u32"]);
    check(&["send", reserve, r#"{"shwo": 1, "seats": 2}"#], 2, "undecodable", &["missing field `show`"]);
    check(&["send", reserve], 2, "undecodable", &["missing field `show`"]);
    check(&["send", reserve, &seats(0)], 2, "invalid", &["seats: must be one or more"]);
    world.convoke(&["send", reserve, &seats(1), "--key", "k"]).ended(0);
    check(&["send", reserve, &seats(2), "--key", "k"], 2, "key-reused", &["another payload"]);

    check(&["send", "seats.sell.v1"], 1, "no-handler", &["no node handles seats.sell.v1"]);
    check(&["query", reserve, &seats(1)], 1, "no-handler", &["--namespace"]);
    check(
        &["send", "seats.clean.v1", r#"{"minutes": 0}"#],
        1,
        "faulted",
        &["the handler failed", "no water"],
    );
    let late = ["send", "seats.clean.v1", r#"{"minutes": 1}"#, "--timeout", "300ms"];
    check(&late, 1, "timed-out", &["no reply in time; it may have run"]);
    let config = NamedTempFile::new().expect("a file");
    std::fs::write(config.path(), "[config]\nrequest_timeout = \"300ms\"\n").expect("it is written");
    let as_the_nodes = ["--config", config.path().to_str().expect("a plain path")];
    check(&[&late[..3], &as_the_nodes].concat(), 1, "timed-out", &["no reply in time"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_stored_for_its_handlers() {
    let Some(world) = World::start("publish").await else { return };
    let publish = |more: &[&str]| {
        let two = seats(2);
        world.convoke(&[&["publish", "seats.reserved.v1", &two], more].concat()).ended(0)
    };
    let plain = publish(&[]).stdout.trim().to_owned();
    let keyed = publish(&["--key", SHOW, "--output", "json"]).json()["id"].clone();
    eventually("both were handled", || async {
        let seen = world.seen.0.lock().clone();
        let handled = |id: &str| seen.get(id) == Some(&2);
        if handled(&plain) && keyed.as_str().is_some_and(handled) { Ok(()) } else { Err(seen) }
    })
    .await;
    world.convoke(&["publish", "seats.reserved.v1"]).ended(2).said(&["the event needs a payload"]);
    assert_eq!(world.node.stop().await.lost, 0);
}

#[test]
fn what_cannot_be_sent_is_refused_before_anything_is_connected() {
    let refused = |arguments: &[&str], said: &str| {
        convoke(&[arguments, &["--nats", "nats://127.0.0.1:1"]].concat()).ended(2).said(&[said]);
    };
    refused(&["send", "a.b.v1", "{seats: 2}"], "in single quotes");
    refused(&["send", "a.b.v1", "1", "--key", "two words"], "without spaces");
    refused(&["send", "a.b.v1", "1", "--header", "tenant"], "tenant=acme");
    refused(&["send", "a.b.v1", "1", "--header", "a b=c"], "a header name");
    let largest = usize::try_from(INPUT_BYTES_MAX).expect("it fits");
    with_input(&["send", "a.b.v1", "-"], &" ".repeat(largest + 1))
        .ended(2)
        .said(&["more than 67108864 bytes"]);
    for time in ["0s", "soon", "25h"] {
        refused(&["send", "a.b.v1", "1", "--timeout", time], "500ms, 5s or 1m");
    }
}

#[tokio::test]
async fn without_nodes_nothing_is_declared_and_nothing_stays() {
    let Some(nats) = NatsServer::start_or_skip("no nodes").await else { return };
    let convoke = |arguments: &[&str]| convoke(&[arguments, &["--nats", &nats.url()]].concat());
    convoke(&["send", "a.b.v1"]).ended(1).soon().said(&["no node handles a.b.v1"]);
    convoke(&["publish", "a.b.v1", "1"])
        .ended(1)
        .soon()
        .said(&["not stored", "no stream stores convoke.evt."]);
    for command in ["send", "query", "publish", "tail"] {
        convoke(&[command, "a b", "1"]).ended(2).said(&["not a valid wire name"]);
    }
    let transport = Transport::connect(nats.url()).await.expect("a good address");
    // it confirms nothing
    let client = async_nats::connect(nats.url()).await.expect("a client");
    let _silent = client.subscribe("convoke.evt.64.a.b.v1").await.expect("it is sent");
    client.flush().await.expect("it is written");
    let late = convoke(&["publish", "a.b.v1", "1", "--timeout", "300ms"]).ended(1);
    late.said(&["may or may not be stored", "no reply in time"]);
    let account = transport.jetstream().query_account().await.expect("it answers");
    assert_eq!((account.streams, account.consumers), (0, 0));
}

#[test]
fn without_a_server_it_is_told_within_five_seconds() {
    for command in ["send", "query", "publish", "tail"] {
        let ran = convoke(&[command, "a.b.v1", "1", "--nats", "nats://127.0.0.1:1"]).ended(1).soon();
        ran.said(&["cannot be reached"]);
    }
}

#[tokio::test]
async fn a_subject_that_the_user_may_not_use_is_named_at_once() {
    let permissions = r#"{ publish: "convoke.cmd.a.v1", subscribe: "_INBOX.ann.>" }"#;
    let user = format!(
        "authorization: {{ users: [ {{ user: ann, password: secret, permissions: {permissions} }} ] }}"
    );
    let server = NatsServer::builder().config_text(&user).start_or_skip("messages, permissions").await;
    let Some(nats) = server else { return };
    let url = nats.url();
    let ann = ["--nats", &url, "--nats-user", "ann", "--nats-password", "secret"];
    let check = |arguments: &[&str], inbox: &str, said: &str| {
        let inbox = ["--nats-inbox-prefix", inbox];
        convoke(&[arguments, &ann, &inbox].concat()).ended(1).soon().said(&[said]);
    };
    check(&["send", "a.v1"], "_INBOX.ann", "no node handles a.v1");
    check(&["send", "b.v1"], "_INBOX.ann", "may not publish to convoke.cmd.b.v1");
    check(&["publish", "b.v1", "1"], "_INBOX.ann", "may not publish to convoke.evt.64.b.v1");
    check(&["send", "a.v1"], "_INBOX.bob", "may not subscribe to _INBOX.bob.");
    check(&["tail", "b.v1"], "_INBOX.ann", "may not subscribe to convoke.evt.*.b.v1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_reaches_an_unready_node_is_sent_again() {
    let Some(world) = World::start("an unready node").await else { return };
    let transport = Transport::connect(world.nats.url()).await.expect("a good address");
    let app = App::new("seats").node("n2").stores(transport.stores()).transport(transport).function(free);
    let app = app.health_check("printer", || std::future::ready(Err::<(), _>("no paper")));
    let _unready = app.start().await.expect("it starts");
    for _ in 0..12 {
        assert_eq!(world.convoke(&["query", "seats.free.v1"]).ended(0).stdout, "98\n");
    }
}
