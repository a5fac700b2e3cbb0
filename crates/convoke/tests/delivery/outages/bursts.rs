//! One seeded scenario on each setup: bursts of failing messages, outages, pauses and restarts.
use std::{
    collections::BTreeMap,
    env,
    sync::{Arc, Mutex},
};

use convoke::{App, Failure, Handled, Node, Outcome, State, handler, nats, redis, sql::Database};
use convoke_testing::{
    SEED_VARIABLE, eventually_within,
    servers::{NatsServer, PostgresServer, RedisServer},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use super::{BAD, Charge, MINUTE, Placed, SECOND, dead_letters};

/// Each burst is larger than this and than the limits that follow from it.
const SLOTS: usize = 4;
const HANDLERS: [&str; 3] = ["one_job", "one_event", "many_events"];

/// The numbers of the messages, in order, by handler and key.
type Numbers = BTreeMap<(&'static str, u32), Vec<u32>>;

#[derive(Default)]
struct Endpoints {
    /// Calls fail for this key and all above it.
    fail_from: u32,
    /// The failed calls for keys below [`BAD`].
    missed: usize,
    accepted: Numbers,
}

type Shared = Arc<Mutex<Endpoints>>;

fn call(endpoints: &Shared, handler: &'static str, events: &[Placed]) -> Handled {
    let mut endpoints = endpoints.lock().unwrap();
    if events.iter().any(|event| event.key >= endpoints.fail_from) {
        endpoints.missed += usize::from(events[0].key < BAD);
        return Err(Failure::fault("the endpoint is down"));
    }
    for event in events {
        endpoints.accepted.entry((handler, event.key)).or_default().push(event.number);
    }
    Ok(())
}

#[handler]
async fn one_job(Charge(key): Charge, State(endpoints): State<Shared>) -> Outcome<Charge> {
    call(&endpoints, "one_job", &[Placed { key, number: 0 }])
}

#[handler(group = "single")]
async fn one_event(event: Placed, State(endpoints): State<Shared>) -> Handled {
    call(&endpoints, "one_event", &[event])
}

#[handler(group = "batched")]
async fn many_events(events: &[Placed], State(endpoints): State<Shared>) -> Handled {
    call(&endpoints, "many_events", events)
}

struct Scenario {
    nats: Option<String>,
    store: String,
    endpoints: Shared,
    sent: Numbers,
    number: u32,
}

impl Scenario {
    async fn start(&self) -> Node {
        let app = App::new("bursts").node("n1").edition(2027).tenant("tenant").state(self.endpoints.clone());
        let mut app = app.function(one_job).function(one_event).function(many_events);
        let config = app.config_mut();
        (config.in_flight_max, config.concurrency, config.backoff_max) = (SLOTS, SLOTS, 2 * SECOND);
        config.lease = MINUTE / 2; // a busy machine must not repeat a call
        app = if self.store.starts_with("redis") {
            app.stores(redis::Stores::connect(self.store.clone()).await.unwrap())
        } else {
            Database::connect(&self.store).await.unwrap().add_to(app)
        };
        if let Some(url) = &self.nats {
            app = app.transport(nats::Transport::connect(url.clone()).await.unwrap());
        }
        let node = app.start().await.unwrap();
        node.ready(MINUTE).await.unwrap();
        node
    }

    async fn send(&mut self, node: &Node, keys: impl IntoIterator<Item = u32>) {
        for key in keys {
            self.number += 1;
            let mediator = node.mediator().with_header("tenant", if key < BAD { "good" } else { "dead" });
            mediator.enqueue(Charge(key)).await.unwrap();
            mediator.publish(Placed { key, number: self.number }).await.unwrap();
            for (handler, number) in HANDLERS.into_iter().zip([0, self.number, self.number]) {
                self.sent.entry((handler, key)).or_default().push(number);
            }
        }
    }

    /// Lets the keys below `end` succeed, and waits until exactly their messages are handled, once and in order.
    async fn handles_below(&self, end: u32) {
        self.endpoints.lock().unwrap().fail_from = end;
        let mut wanted = self.sent.clone();
        wanted.retain(|(_, key), _| *key < end);
        eventually_within(MINUTE, "the healthy messages are handled", async || {
            let accepted = self.endpoints.lock().unwrap().accepted.clone();
            if accepted == wanted { Ok(()) } else { Err(format!("{accepted:?} instead of {wanted:?}")) }
        })
        .await;
    }
}

async fn run(nats: Option<String>, store: String) {
    let seed = env::var(SEED_VARIABLE).map_or(0, |seed| seed.parse().unwrap());
    println!("replay this run with {SEED_VARIABLE}={seed}");
    let (mut random, endpoints) = (StdRng::seed_from_u64(seed), Shared::default());
    let mut scenario =
        Scenario { nats, store, endpoints: endpoints.clone(), sent: Numbers::new(), number: 0 };
    let mut node = scenario.start().await;
    // Each is an outage, a pause and a restart, or some of them.
    let mut troubles = [[true, false, false], [false, true, false], [false, false, true], [true; 3]];
    troubles.shuffle(&mut random);
    for [is_outage, pauses, restarts] in troubles {
        scenario.handles_below(BAD).await;
        scenario.send(&node, BAD..BAD + random.random_range(18..24)).await;
        let (handler, missed) = (HANDLERS[random.random_range(0..3)], endpoints.lock().unwrap().missed);
        endpoints.lock().unwrap().fail_from = if is_outage { 0 } else { BAD };
        if pauses {
            node.mediator().pauses().pause(handler, "").await.unwrap();
        }
        scenario.send(&node, (0..12).map(|_| random.random_range(0..6))).await;
        let is_felt = async || !is_outage || endpoints.lock().unwrap().missed > missed + 30;
        eventually_within(MINUTE, "the outage fails calls", is_felt).await;
        if restarts {
            node.stop().await;
            node = scenario.start().await;
        }
        node.mediator().pauses().resume(handler).await.unwrap();
    }
    scenario.handles_below(BAD).await;
    scenario.handles_below(u32::MAX).await;
    assert_eq!(dead_letters(&node).await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_bursts_delay_only_themselves_on_nats_with_redis() {
    let Some(nats) = NatsServer::start_or_skip("bursts").await else { return };
    let Some(redis) = RedisServer::start_or_skip("bursts").await else { return };
    run(Some(nats.url()), redis.url()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_bursts_delay_only_themselves_on_nats_with_postgres() {
    let Some(nats) = NatsServer::start_or_skip("bursts").await else { return };
    let Some(postgres) = PostgresServer::start_or_skip("bursts").await else { return };
    run(Some(nats.url()), postgres.url()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_bursts_delay_only_themselves_on_sqlite_alone() {
    let folder = tempfile::tempdir().unwrap();
    run(None, format!("sqlite://{}/bursts.db", folder.path().display())).await;
}
