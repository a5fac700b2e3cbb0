//! Callers that place orders over HTTP and by jobs, and ship them by delayed jobs.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use convoke::{App, Node, backend::sync::Mutex, nats};
use convoke_testing::eventually_within;
use futures_util::future::{join, join_all};
use orders::{PlaceOrder, ShipOrder};
use reqwest::{Client, StatusCode};
use serde_json::Value;
use tokio::time::sleep;

use super::{PATIENCE, Witness};
use crate::process::order;

/// The callers of each kind.
const CALLERS: usize = 2;
const PAUSE: Duration = Duration::from_millis(100);
/// Long enough that commands are waiting whenever a node is replaced.
const SHIP_AFTER: Duration = Duration::from_secs(2);
/// Callers pause while so many enqueued orders are waiting. A slow machine then gets less load, instead of timeouts.
const BACKLOG_MAX: usize = 8;
/// Only one node is down at a time, so a few attempts must be enough.
const ATTEMPTS_MAX: usize = 6;

pub(super) struct Load {
    /// A node without handlers, which enqueues the jobs.
    caller: Node,
    witness: Witness,
    client: Client,
    urls: Vec<String>,
    web_orders: Mutex<BTreeMap<String, String>>,
    job_keys: Mutex<BTreeSet<String>>,
    timeouts: AtomicUsize,
    stopped: AtomicBool,
}

impl Load {
    pub(super) async fn new(nats: &str, witness: Witness, urls: Vec<String>) -> Self {
        let transport = nats::Transport::connect(nats).await.expect("a valid address");
        let caller =
            App::new("callers").node("caller").transport(transport).start().await.expect("it starts");
        caller.ready(PATIENCE).await.expect("NATS is running");
        let client = Client::builder().timeout(PATIENCE).build().expect("a client");
        let (web_orders, job_keys, timeouts, stopped) = Default::default();
        Self { caller, witness, client, urls, web_orders, job_keys, timeouts, stopped }
    }

    /// Runs until [`stop`](Self::stop).
    pub(super) async fn run(&self) {
        let web = join_all((0..CALLERS).map(|caller| self.call_over_http(caller)));
        join(web, join_all((0..CALLERS).map(|caller| self.enqueue_orders(caller)))).await;
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// The IDs of the orders that were placed over HTTP, by idempotency key.
    pub(super) fn web_orders(&self) -> BTreeMap<String, String> {
        self.web_orders.lock().clone()
    }

    /// The idempotency keys of the orders that were enqueued.
    pub(super) fn job_keys(&self) -> BTreeSet<String> {
        self.job_keys.lock().clone()
    }

    /// The number of requests that timed out, and were retried with their key.
    pub(super) fn timeouts(&self) -> usize {
        self.timeouts.load(Ordering::Relaxed)
    }

    fn keys(&self, way: &'static str, caller: usize) -> impl Iterator<Item = String> {
        let keys = (0..).map(move |number: u64| format!("{way}-{caller}-{number}"));
        keys.take_while(|_| !self.stopped.load(Ordering::Relaxed))
    }

    async fn call_over_http(&self, caller: usize) {
        for key in self.keys("web", caller) {
            let id = self.place(&key, caller).await;
            let ship = ShipOrder { order_id: serde_json::from_value(id.clone()).expect("an ID") };
            self.caller.mediator().enqueue(ship).after(SHIP_AFTER).await.expect("it is stored");
            self.web_orders.lock().insert(key, id.as_str().expect("an ID").to_owned());
            sleep(PAUSE).await;
        }
    }

    /// Like a load balancer, it tries the next node if one is down or stopping.
    async fn place(&self, key: &str, first: usize) -> Value {
        let mut failures = Vec::new();
        for url in self.urls.iter().cycle().skip(first).take(ATTEMPTS_MAX) {
            let request = self.client.post(format!("{url}/orders")).header("Idempotency-Key", key);
            match request.json(&order()).send().await {
                Ok(response) if response.status() == StatusCode::CREATED => {
                    return response.json::<Value>().await.expect("JSON")["orderId"].take();
                }
                Ok(response) => {
                    let (status, text) = (response.status(), response.text().await.unwrap_or_default());
                    if status == StatusCode::GATEWAY_TIMEOUT {
                        self.timeouts.fetch_add(1, Ordering::Relaxed);
                    } else {
                        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{key}: {text}");
                    }
                    failures.push(text);
                }
                Err(error) => failures.push(error.to_string()),
            }
        }
        panic!("no node placed {key}: {failures:#?}");
    }

    async fn enqueue_orders(&self, caller: usize) {
        let place: PlaceOrder = serde_json::from_value(order()).expect("an order");
        for key in self.keys("job", caller) {
            self.caller.mediator().enqueue(place.clone()).idempotency_key(&key).await.expect("it is stored");
            self.job_keys.lock().insert(key);
            let has_room =
                async || self.job_keys.lock().len() < self.witness.count("order", "job-") + BACKLOG_MAX;
            eventually_within(PATIENCE, "enqueued orders are placed", has_room).await;
            sleep(PAUSE).await;
        }
    }
}
