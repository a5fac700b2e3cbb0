//! One job stages very many events. `CONVOKE_SOAK=1` asks for 50,000.
#![cfg(all(unix, feature = "nats", feature = "redis", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use convoke::{
    App, Command, Context, Event, Handled, Node, Outcome, State, Stores,
    backend::{
        outbox::{OutboxCommit, OutboxStore, RelaySettings, SplitCommit},
        store::StoreError,
        transport::{Outgoing, Receipt, Transport, TransportError, partition_of},
    },
    handler,
    in_process::{InProcess, InProcessStores},
};
use convoke_conformance::is_soak;
use convoke_testing::{
    eventually_within,
    hooks::{Hooks, hooked_stores, hooked_transport},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::stores::{PATIENCE, Rows, Store, dead_letters};

const KEYS: u32 = 100;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "fan-out.import.v1")]
struct Import(u32);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "fan-out.imported.v1", key = key)]
struct Imported {
    key: u32,
    number: u32,
}

#[derive(Default)]
struct Seen {
    runs: u32,
    numbers: Vec<u32>,
}

type Shared = Arc<Mutex<Seen>>;

#[handler(timeout = "4m", attempts = 1)]
async fn import(
    Import(count): Import,
    cx: &Context,
    State(rows): State<Rows>,
    State(seen): State<Shared>,
) -> Outcome<Import> {
    seen.lock().unwrap().runs += 1;
    for number in 0..count {
        cx.publish(Imported { key: number % KEYS, number });
    }
    Ok(rows.insert(cx, count).await?)
}

#[handler]
async fn imported(event: Imported, State(seen): State<Shared>) -> Handled {
    seen.lock().unwrap().numbers.push(event.number);
    Ok(())
}

async fn start(store: &Store, count: u32) -> (Node, Shared) {
    let seen = Shared::default();
    let node = store.start(App::new("fan-out").function(import).function(imported).state(seen.clone())).await;
    node.mediator().enqueue(Import(count)).await.unwrap();
    (node, seen)
}

async fn check_one_run_commits_all(store: Option<Store>) {
    let Some(store) = store else { return };
    let count = if is_soak() { 50_000 } else { 2_000 };
    let (node, seen) = start(&store, count).await;
    eventually_within(PATIENCE, "all events are handled", async || {
        let seen = seen.lock().unwrap();
        assert!(seen.runs <= 1, "the job ran again");
        if seen.numbers.len() >= count as usize { Ok(()) } else { Err(seen.numbers.len()) }
    })
    .await;
    let mut numbers = seen.lock().unwrap().numbers.clone();
    numbers.sort_by_key(|number| number % KEYS); // a stable sort
    let expected = (0..KEYS).flat_map(|key| (key..count).step_by(KEYS as usize));
    assert!(numbers.into_iter().eq(expected), "each event is handled once, and in the order of its key");
    assert_eq!((store.rows().await.unwrap_or(1), dead_letters(&node).await), (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_run_commits_all_in_process() {
    check_one_run_commits_all(Some(Store::InProcess)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_run_commits_all_on_nats() {
    check_one_run_commits_all(Store::nats("fan-out").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_run_commits_all_on_redis() {
    check_one_run_commits_all(Store::redis("fan-out").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_run_commits_all_on_postgres() {
    check_one_run_commits_all(Store::postgres("fan-out").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_run_commits_all_on_sqlite() {
    check_one_run_commits_all(Some(Store::sqlite().await)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_the_limit_the_attempt_fails_before_anything_leaves() {
    for store in [Some(Store::sqlite().await), Store::nats("beyond the limit").await].into_iter().flatten() {
        let (node, seen) = start(&store, 100_001).await;
        let error =
            eventually_within(PATIENCE, "a dead letter", async || dead_letters(&node).await.pop()).await;
        assert!(error.contains("cannot stage more than 100000 messages"), "{error}");
        assert_eq!((store.rows().await.unwrap_or(0), seen.lock().unwrap().numbers.len()), (0, 0));
    }
}

const ROUND_TRIP: Duration = Duration::from_millis(50);

/// A broker that takes a round trip for each event.
struct SlowBroker;

impl Hooks for SlowBroker {
    async fn publish(
        &self,
        inner: &Arc<dyn Transport>,
        message: Outgoing,
        by: Instant,
    ) -> Result<Receipt, TransportError> {
        sleep(ROUND_TRIP).await;
        inner.publish(message, by).await
    }
}

/// Each key has far more events than fit into a lease or a commit's timeout. Returns the time until all are handled.
async fn on_a_slow_broker(stores: Stores, count: u32) -> Duration {
    let (seen, began) = (Shared::default(), Instant::now());
    let app = App::new("fan-out").function(import).function(imported).state(seen.clone()).state(Rows::None);
    let broker = hooked_transport(InProcess::new(), Arc::new(SlowBroker));
    let node = app.stores(stores).transport(broker).start().await.unwrap();
    node.mediator().enqueue(Import(count)).await.unwrap();
    eventually_within(PATIENCE, "all are handled", async || {
        seen.lock().unwrap().numbers.len() == count as usize
    })
    .await;
    assert_eq!(dead_letters(&node).await, Vec::<String>::new());
    assert_eq!(seen.lock().unwrap().runs, 1);
    began.elapsed()
}

/// The time that the events take if those of each partition leave back to back, and the partitions concurrently.
fn busiest_partition(count: u32) -> Duration {
    let mut events = [0; 256];
    (0..count).for_each(|number| events[usize::from(partition_of(&(number % KEYS).to_string()))] += 1);
    ROUND_TRIP * events.into_iter().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn without_an_outbox_each_message_has_its_own_deadline_and_keys_leave_concurrently() {
    let took = on_a_slow_broker(Stores::of(InProcessStores::default()), 5000).await;
    assert!(
        took > Duration::from_secs(5) && took < busiest_partition(5000) + Duration::from_secs(1),
        "{took:?}"
    );
}

/// An outbox that takes longer to commit than a commit with one message may.
struct SlowOutbox;

impl Hooks for SlowOutbox {
    async fn commit(
        &self,
        inner: &dyn OutboxStore,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
    ) -> Result<SplitCommit, StoreError> {
        sleep(Duration::from_secs(6)).await;
        inner.commit_by_key(outbox, commit).await
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_commit_grows_with_its_messages() {
    let stores = hooked_stores(Stores::with_outbox(InProcessStores::default()), Arc::new(SlowOutbox));
    let took = on_a_slow_broker(stores, 2000).await;
    assert!(took > Duration::from_secs(6), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_broker_does_not_interrupt_the_relay() {
    let (seen, broker) = (Shared::default(), hooked_transport(InProcess::new(), Arc::new(SlowBroker)));
    let app = App::new("fan-out").function(one_key).function(imported).state(seen.clone());
    let node =
        app.stores(Stores::with_outbox(InProcessStores::default())).transport(broker).start().await.unwrap();
    node.mediator().enqueue(Import(500)).await.unwrap();
    sleep(501 * ROUND_TRIP).await;
    assert_eq!(seen.lock().unwrap().numbers, Vec::from_iter(0..500));
}

#[handler]
async fn one_key(Import(count): Import, cx: &Context) -> Outcome<Import> {
    (0..count).for_each(|number| _ = cx.publish(Imported { key: 0, number }));
    Ok(())
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "fan-out.scanned.v1")]
struct Scanned(String);

#[handler]
async fn scan(Import(count): Import, cx: &Context) -> Outcome<Import> {
    (0..count).for_each(|_| _ = cx.publish(Scanned("x".repeat(512 * 1024))));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn more_than_256_mib_of_messages_fail_before_anything_is_stored() {
    let app = App::new("fan-out").function(scan).stores(Stores::with_outbox(InProcessStores::default()));
    let node = app.start().await.unwrap();
    let error = node.mediator().send(Import(513)).await.unwrap_err();
    assert!(error.to_string().contains("256 MiB"), "{error}");
    assert_eq!(node.outbox().unwrap().waiting, 0);
}
