//! Clients with thousands of connections, and everybody else.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use convoke_conformance::is_soak;
use convoke_testing::{eventually_within, servers::NatsServer};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};

use super::{GROWTH_MAX, Node, ORDER};
use crate::timing::soak_limit;

/// Connections of each such client: five times what a node holds.
const CONNECTIONS: usize = 5_000;
/// How many of them it opens at the same time.
const OPENED_AT_ONCE: usize = 64;
/// Half of the largest body a node takes.
const HALF: usize = 512 * 1024;
/// How long anybody else waits for an answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// No connection times out during the test, so only eviction can make room, however long the others wait.
const NO_TIMEOUTS: [(&str, &str); 3] = [
    ("ORDERS_HTTP__KEEP_ALIVE_IDLE", "1h"),
    ("ORDERS_HTTP__BODY_TIMEOUT", "1h"),
    ("ORDERS_HTTP__REQUEST_TIMEOUT", "1h"),
];

/// Opens all connections, says the same on each, and holds each until the node closes it.
async fn crowd(node: &Node, words: Vec<u8>, answered: bool) -> JoinSet<()> {
    let (words, opened) = (Arc::new(words), Arc::new(AtomicUsize::new(0)));
    let mut openers = JoinSet::new();
    for _ in 0..OPENED_AT_ONCE {
        let (address, words, opened) = (node.address.clone(), words.clone(), opened.clone());
        openers.spawn(async move {
            let mut held = JoinSet::new();
            while opened.fetch_add(1, Ordering::Relaxed) < CONNECTIONS {
                let mut stream = TcpStream::connect(&address).await.unwrap();
                let _ = stream.write_all(&words).await; // the node may close it meanwhile
                if answered {
                    let _ = stream.read(&mut [0]).await;
                }
                held.spawn(async move {
                    let _ = stream.read_to_end(&mut Vec::new()).await;
                });
            }
            held
        });
    }
    let mut crowd = JoinSet::new();
    for held in openers.join_all().await {
        crowd.spawn(async { drop(held.join_all().await) });
    }
    crowd
}

async fn others_are_served(node: &Node) {
    for _ in 0..3 {
        is_served("HTTP/1.1 200", async || node.get("/readyz").await).await;
        is_served("HTTP/1.1 201", async || node.post("application/json", ORDER.as_bytes()).await).await;
    }
}

/// On a busy machine, a node can miss its deadlines for NATS and rightly report that. So only the soak form asks just once.
async fn is_served(status: &str, ask: impl AsyncFn() -> String) {
    let served = async || {
        let reply = ask().await;
        assert!(!is_soak() || reply.starts_with(status), "{reply:?}");
        if reply.starts_with(status) { Ok(()) } else { Err(reply) }
    };
    eventually_within(soak_limit(ANSWERED_WITHIN), "another client is served", served).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_with_thousands_of_connections_shut_nobody_out() {
    let Some(server) = NatsServer::start_or_skip("a crowd").await else { return };
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap(); // the node inherits it
    let node = Node::start(&server.url(), &NO_TIMEOUTS).await;
    others_are_served(&node).await;
    let before = node.resident();

    let idle = crowd(&node, b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n".to_vec(), true).await;
    others_are_served(&node).await;
    let head = format!(
        "POST /orders HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        2 * HALF
    );
    let unfinished = crowd(&node, [head.as_bytes(), &vec![b' '; HALF]].concat(), false).await;
    others_are_served(&node).await;

    let grown = node.resident().saturating_sub(before);
    println!("the node grew by {} KiB", grown / 1024);
    assert!(grown < GROWTH_MAX, "the node grew by {} MiB", grown / 1024 / 1024);
    drop((idle, unfinished));
}
