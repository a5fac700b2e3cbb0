//! Nodes are found by whoever asks as NATS' own tools do.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
    sync::Arc,
    time::Duration,
};

use async_nats::{Client, Message, RequestErrorKind};
use convoke_core::backend::transport::{NodeIdentity, Transport as _};
use convoke_nats::Transport;
use convoke_testing::eventually;
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::support::{Echo, command, connect, node, replied, serve, server, soon};

const PLACE: &str = "orders.place.v1";
const ANSWER_WAIT: Duration = Duration::from_secs(5);

/// An answer to `PING`, with the fields that ADR-32 gives it and no others.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
struct Ping {
    r#type: String,
    name: String,
    id: String,
    version: String,
    metadata: BTreeMap<String, String>,
}

fn metadata(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

async fn node_of([namespace, service, node]: [&str; 3], url: &str) -> Arc<Transport> {
    let transport = connect(url).await;
    let (namespace, service, node) = (namespace.to_owned(), service.to_owned(), node.to_owned());
    transport.open(&NodeIdentity { namespace, service, node }).await.expect("the node opens");
    transport
}

/// The first answers to one request.
async fn answers<A: DeserializeOwned + Ord>(client: &Client, subject: &str, count: usize) -> BTreeSet<A> {
    let inbox = client.new_inbox();
    let answers = client.subscribe(inbox.clone()).await.expect("a subscription");
    client.publish_with_reply(subject.to_owned(), inbox, "".into()).await.expect("it is sent");
    let read = |answer: Message| serde_json::from_slice(&answer.payload).expect("as ADR-32 says");
    let all = timeout(ANSWER_WAIT, answers.take(count).map(read).collect());
    all.await.unwrap_or_else(|_| panic!("fewer than {count} answers to {subject}"))
}

async fn nobody_answers(client: &Client, subject: &str) -> bool {
    let asked = timeout(Duration::from_secs(1), client.request(subject.to_owned(), "".into())).await;
    asked.is_ok_and(|answer| answer.is_err_and(|error| error.kind() == RequestErrorKind::NoResponders))
}

async fn is_answered(client: &Client, subject: &str) -> bool {
    let asked = timeout(Duration::from_secs(1), client.request(subject.to_owned(), "".into())).await;
    asked.is_ok_and(|answer| answer.is_ok())
}

#[tokio::test]
async fn all_nodes_those_of_a_service_and_one_node_are_found() {
    let Some(server) = server("discovery").await else { return };
    let (orders, billing) =
        (node(&server.url(), "n1").await, node_of(["convoke", "billing", "n2"], &server.url()).await);
    let client = async_nats::connect(server.url()).await.expect("a client");
    let ids = async |subject: &str, count| {
        let found = answers::<Ping>(&client, subject, count).await;
        found.into_iter().map(|ping| (ping.name, ping.id)).collect::<Vec<_>>()
    };
    let (n1, n2) = (("orders".to_owned(), "n1".to_owned()), ("billing".to_owned(), "n2".to_owned()));
    assert_eq!(ids("$SRV.PING", 2).await, [n2.clone(), n1.clone()]);
    assert_eq!(ids("$SRV.PING.orders", 1).await, slice::from_ref(&n1));
    assert_eq!(ids("$SRV.PING.billing.n2", 1).await, [n2]);
    let ping = answers::<Ping>(&client, "$SRV.PING.orders.n1", 1).await.pop_first().expect("an answer");
    assert_eq!(ping.r#type, "io.nats.micro.v1.ping_response");
    assert_eq!(ping.metadata, metadata(&[("namespace", "convoke"), ("format", "7")]));
    assert_eq!(ping.version, env!("CARGO_PKG_VERSION"));

    assert!(nobody_answers(&client, "$SRV.PING.orders.n2").await);
    billing.leave(soon(5)).await;
    eventually("the other node is gone", || nobody_answers(&client, "$SRV.PING.billing")).await;
    assert_eq!(ids("$SRV.PING", 1).await, [n1]);
    drop(orders);
    eventually("this one, too", || nobody_answers(&client, "$SRV.PING")).await;
}

#[tokio::test]
async fn a_flood_of_requests_is_answered_in_part_and_holds_up_no_message() {
    let Some(server) = server("discovery, flood").await else { return };
    let node = node(&server.url(), "n1").await;
    serve(&node, PLACE, Echo::after(Duration::ZERO)).await;
    let client = async_nats::connect(server.url()).await.expect("a client");
    let inbox = client.new_inbox();
    let mut answers = client.subscribe(inbox.clone()).await.expect("a subscription");
    for _ in 0..5000 {
        client.publish_with_reply("$SRV.INFO", inbox.clone(), "".into()).await.expect("it is sent");
    }
    assert_eq!(replied(node.request(command(PLACE, "1"), soon(5)).await), "1");
    eventually("it answers again", || is_answered(&client, "$SRV.PING.orders.n1")).await;
    let mut answered = 0;
    while let Some(Some(_)) = answers.next().now_or_never() {
        answered += 1;
    }
    assert!((1..2500).contains(&answered), "{answered} of 5000");
}
