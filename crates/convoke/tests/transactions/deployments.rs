//! Deploys random versions of two services while commands and events flow. Replay a run with `CONVOKE_SEED=<seed>`.
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    sync::Mutex,
    time::Duration,
};

use convoke::{
    App, Command, Event, Handled, Outcome, handler, nats,
    sql::{
        Tx,
        sqlx::{self, PgPool, Postgres},
    },
};
use convoke_conformance::is_soak;
use convoke_testing::{TestProcess, eventually_within};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde::{Deserialize, Serialize};

use crate::ledger::{Ledger, PATIENCE, enter, start};

const TOLD: [&str; 4] =
    ["DEPLOYMENTS_NATS", "DEPLOYMENTS_DATABASE", "DEPLOYMENTS_NODE", "DEPLOYMENTS_VERSION"];
const KEYS: i64 = 6;
/// Message types: three events with a key, one without, and two commands. A version has a bit for each that it handles.
const TYPES: usize = 6;
const KEYED: usize = 3;
const COMMANDS: u8 = 0b11_0000;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "shop.opened.v1", key = key)]
struct Opened {
    key: i64,
    number: i64,
}

#[handler(group = "books")]
async fn opened(event: Opened, tx: Tx<Postgres>) -> Handled {
    enter(tx, "group", event.number).await
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "shop.changed.v1", key = key)]
struct Changed {
    key: i64,
    number: i64,
}

#[handler(group = "books")]
async fn changed(event: Changed, tx: Tx<Postgres>) -> Handled {
    enter(tx, "group", event.number).await
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "shop.closed.v1", key = key)]
struct Closed {
    key: i64,
    number: i64,
}

#[handler(group = "books")]
async fn closed(event: Closed, tx: Tx<Postgres>) -> Handled {
    enter(tx, "group", event.number).await
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "shop.counted.v1")]
struct Counted {
    key: i64,
    number: i64,
}

#[handler(group = "books")]
async fn counted(event: Counted, tx: Tx<Postgres>) -> Handled {
    enter(tx, "group", event.number).await
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "shop.bill.v1")]
struct Bill(i64);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "shop.ship.v1")]
struct Ship(i64);

#[handler]
async fn bill(Bill(number): Bill, tx: Tx<Postgres>) -> Outcome<Bill> {
    enter(tx, "job", number).await
}

#[handler]
async fn ship(Ship(number): Ship, tx: Tx<Postgres>) -> Outcome<Ship> {
    enter(tx, "job", number).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a node of the test below"]
async fn node_process() {
    let [nats, database, node, version] = TOLD.map(|name| env::var(name).unwrap());
    let handlers: [fn(App) -> App; TYPES] = [
        |app| app.function(opened),
        |app| app.function(changed),
        |app| app.function(closed),
        |app| app.function(counted),
        |app| app.function(bill),
        |app| app.function(ship),
    ];
    let (version, service) = (version.parse().unwrap(), node.split('-').next().unwrap());
    let app = App::new(service).node(&node).discover_in(&[]);
    let app = (0..TYPES).filter(|kind| has(version, *kind)).fold(app, |app, kind| handlers[kind](app));
    let node = start(app, nats::Config::new(nats), &PgPool::connect(&database).await.unwrap()).await;
    TestProcess::say_ready();
    let ended = node.run_until(TestProcess::hung_up()).await;
    std::process::exit(i32::from(ended.is_err())); // the thread that reads goes on
}

fn has(version: u8, kind: usize) -> bool {
    version & 1 << kind != 0
}

/// A message that the broker has accepted. Its number is its place among them.
#[derive(Debug, Clone, Copy)]
struct Accepted {
    kind: usize,
    key: i64,
    /// True if its type had a handler from then until it was handled. Only such events keep their order with other types.
    is_live: bool,
}

struct Rollout {
    ledger: Ledger,
    accepted: Mutex<Vec<Accepted>>,
    /// The types that have a handler and will keep it for now. It is locked while a message is sent.
    live: tokio::sync::Mutex<u8>,
}

impl Rollout {
    async fn send(&self, mut rng: StdRng) -> ! {
        let mediator = self.ledger.mediator();
        for number in 0.. {
            let (kind, key, live) =
                (rng.random_range(0..TYPES), rng.random_range(0..KEYS), self.live.lock().await);
            match kind {
                0 => mediator.publish(Opened { key, number }).await.map(drop).unwrap(),
                1 => mediator.publish(Changed { key, number }).await.map(drop).unwrap(),
                2 => mediator.publish(Closed { key, number }).await.map(drop).unwrap(),
                3 => mediator.publish(Counted { key, number }).await.map(drop).unwrap(),
                4 => mediator.enqueue(Bill(number)).await.map(drop).unwrap(),
                _ => {
                    mediator.enqueue(Ship(number)).after(Duration::from_millis(100)).await.map(drop).unwrap()
                }
            }
            self.accepted.lock().unwrap().push(Accepted { kind, key, is_live: has(*live, kind) });
            drop(live);
            tokio::time::sleep(Duration::from_millis(40)).await; // a pace, not a wait
        }
        unreachable!("the deployments end first")
    }

    async fn node(&self, name: String, version: u8) -> (u8, TestProcess) {
        let told = [self.ledger.nats.url(), self.ledger.postgres.url(), name, version.to_string()];
        (version, TestProcess::start("deployments::node_process", TOLD.into_iter().zip(told)).await)
    }

    /// Replaces one node after another by a random version. The last node is of another service, and has only commands.
    async fn deploy(&self, mut rng: StdRng, steps: usize) -> Vec<(u8, TestProcess)> {
        let handled = |nodes: &[(u8, TestProcess)]| nodes.iter().fold(0, |all, (version, _)| all | version);
        let mut nodes = Vec::new();
        for (name, version) in [("shop-a", 0b01_0001), ("shop-b", 0b01_0001), ("annex-a", 0b10_0000)] {
            nodes.push(self.node(name.to_owned(), version).await);
        }
        for step in 0..steps {
            let (slot, version) = (rng.random_range(0..nodes.len()), rng.random_range(1..1 << TYPES));
            let (service, version) =
                if slot == 2 { ("annex", version & COMMANDS) } else { ("shop", version) };
            let is_killed = rng.random_bool(0.4);
            println!("step {step}: node {slot} becomes {version:06b}; the old one is killed: {is_killed}");
            let (_, old) =
                std::mem::replace(&mut nodes[slot], self.node(format!("{service}-{step}"), version).await);
            let before = std::mem::replace(&mut *self.live.lock().await, handled(&nodes));
            self.all_handled(|message| {
                message.is_live && message.kind < KEYED && has(before & !handled(&nodes), message.kind)
            })
            .await;
            if !is_killed {
                old.end().await;
            }
        }
        nodes.push(self.node("shop-last".to_owned(), (1 << TYPES) - 1).await);
        nodes
    }

    /// The numbers of the handled messages, in the order of their rows.
    async fn rows(&self) -> Vec<usize> {
        let rows: Vec<i64> = sqlx::query_scalar("SELECT number FROM entries ORDER BY id")
            .fetch_all(&self.ledger.pool)
            .await
            .unwrap();
        rows.into_iter().map(|number| number.try_into().unwrap()).collect()
    }

    async fn all_handled(&self, wanted: impl Fn(&Accepted) -> bool) {
        let accepted = self.accepted.lock().unwrap().clone();
        eventually_within(PATIENCE, "the accepted messages are handled", async || {
            let rows = BTreeSet::from_iter(self.rows().await);
            let mut wanted = accepted.iter().enumerate().filter(|(_, message)| wanted(message));
            wanted.find(|(number, _)| !rows.contains(number)).map_or(Ok(()), Err)
        })
        .await;
    }

    async fn check(&self) {
        self.all_handled(|_| true).await;
        let (rows, accepted) = (self.rows().await, self.accepted.lock().unwrap().clone());
        assert_eq!(rows.len(), BTreeSet::from_iter(&rows).len(), "a message was handled twice");
        let mut orders = BTreeMap::<_, Vec<_>>::new();
        for number in rows {
            let Some(Accepted { kind, key, is_live }) =
                accepted.get(number).filter(|message| message.kind < KEYED)
            else {
                continue;
            };
            orders.entry((key, Some(kind))).or_default().push(number);
            orders.entry((key, None)).or_default().extend(is_live.then_some(number));
        }
        orders.iter().for_each(|(of, order)| {
            assert!(order.is_sorted(), "key and type {of:?} are out of order: {order:?}")
        });
        let letters = self.ledger.jetstream().await.get_stream("CONVOKE_DEAD").await.unwrap();
        assert_eq!(letters.cached_info().state.messages, 0, "there are dead letters");
        println!("{} messages were handled once, in order per key", accepted.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_message_is_handled_once_and_in_order_while_random_versions_are_deployed() {
    let (seeds, steps) = if is_soak() { (0..8, 40) } else { (0..1, 12) };
    for seed in
        env::var("CONVOKE_SEED").map_or(seeds, |seed| seed.parse().map(|seed| seed..seed + 1).unwrap())
    {
        println!("replay this run with CONVOKE_SEED={seed}");
        let Some(ledger) = Ledger::open("random deployments").await else { return };
        let rollout = Rollout { ledger, accepted: Mutex::default(), live: tokio::sync::Mutex::new(0) };
        let rng = |stream: u64| StdRng::seed_from_u64(2 * seed + stream);
        let _nodes = tokio::select! {
            nodes = rollout.deploy(rng(0), steps) => nodes,
            never = rollout.send(rng(1)) => never,
        };
        rollout.check().await;
    }
}
