//! Many handlers update one Redis key under a condition.
#![cfg(all(unix, feature = "nats", feature = "redis"))]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod test_app;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, Command, Config, Context, Event, Handled, Node, Outcome, SendError, State,
    backend::store::StoreError,
    handler, nats,
    redis::{self, Commit, Connection, cmd},
};
use convoke_conformance::is_soak;
use convoke_testing::{
    eventually_within,
    servers::{NatsServer, RedisServer},
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, Serialize, Deserialize, Command)]
#[command(name = "conflicts.count.v1", idempotent)]
enum Count {
    Plainly,
    InStep,
    /// Another writer comes first until the counter has this value.
    Overtaken(u32),
    /// Under a condition that the handler does not check, and that never holds.
    Blindly,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "conflicts.count-unclaimed.v1")]
struct CountUnclaimed(Count);

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "conflicts.visited.v1", key = page)]
struct Visited {
    page: u32,
    how: Count,
}

type Runs = Arc<AtomicU32>;

async fn counter(redis: &Connection) -> Result<u32, StoreError> {
    redis.repeating().query(cmd("INCRBY").arg("counter").arg(0)).await
}

async fn increment(how: Count, cx: &Context, redis: &Connection, runs: &Runs) -> Handled {
    runs.fetch_add(1, Ordering::SeqCst);
    let before = counter(redis).await?;
    let commit = Commit::new().if_value("counter", before.to_string()).add("counter", 1);
    match how {
        Count::InStep => cx.transaction("count", async |()| cx.commit_with(commit)).await?,
        Count::Blindly => cx.commit_with(commit.if_absent("counter"))?,
        Count::Overtaken(until) if before < until => {
            redis.query::<()>(cmd("INCR").arg("counter")).await?;
            cx.commit_with(commit)?;
        }
        _ => cx.commit_with(commit)?,
    }
    Ok(())
}

#[handler]
async fn count(
    how: Count,
    cx: &Context,
    State(redis): State<Connection>,
    State(runs): State<Runs>,
) -> Outcome<Count> {
    increment(how, cx, &redis, &runs).await
}

#[handler]
async fn unclaimed(
    cmd: CountUnclaimed,
    cx: &Context,
    State(redis): State<Connection>,
    State(runs): State<Runs>,
) -> Outcome<CountUnclaimed> {
    increment(cmd.0, cx, &redis, &runs).await
}

#[handler(group = "visits")]
async fn in_group(
    event: Visited,
    cx: &Context,
    State(redis): State<Connection>,
    State(runs): State<Runs>,
) -> Handled {
    increment(event.how, cx, &redis, &runs).await
}

#[handler(every_node)]
async fn on_node(
    event: Visited,
    cx: &Context,
    State(redis): State<Connection>,
    State(runs): State<Runs>,
) -> Handled {
    increment(event.how, cx, &redis, &runs).await
}

/// A single failed attempt makes a dead letter.
fn app(runs: &Runs) -> App {
    let mut config = Config::default();
    (config.attempts_max, config.request_timeout, config.attempt_timeout) = (1, PATIENCE, PATIENCE);
    App::new("conflicts").config(config).state(runs.clone()).function(count).function(unclaimed)
}

struct Service {
    nodes: Vec<Node>,
    redis: Connection,
    runs: Runs,
    _servers: (NatsServer, RedisServer),
}

impl Service {
    async fn start(size: usize, more: fn(App) -> App) -> Option<Self> {
        let servers =
            (NatsServer::start_or_skip("conflicts").await?, RedisServer::start_or_skip("conflicts").await?);
        let config = redis::Config::new(servers.1.url()).command_timeout(PATIENCE).attempt_timeout(PATIENCE);
        let stores = redis::Stores::connect_with(config).await.unwrap();
        let (runs, mut nodes) = (Runs::default(), Vec::new());
        for number in 0..size {
            let transport = nats::Transport::connect(servers.0.url()).await.unwrap();
            let app = more(app(&runs)).node(format!("n{number}")).transport(transport);
            let node = app.state(stores.connection()).stores(stores.clone()).start().await.unwrap();
            node.ready(PATIENCE).await.unwrap();
            nodes.push(node);
        }
        Some(Self { nodes, redis: stores.connection(), runs, _servers: servers })
    }

    async fn visit(&self, pages: u32, how: Count) {
        let mediator = self.nodes[0].mediator();
        for chunk in Vec::from_iter(0..pages).chunks(500) {
            join_all(chunk.iter().map(async |&page| mediator.publish(Visited { page, how }).await.unwrap()))
                .await;
        }
    }

    /// Waits for the count, and checks that the runs are proportional to it.
    async fn reaches(&self, total: u32) {
        let is_reached = async || match counter(&self.redis).await.unwrap() {
            now if now == total => Ok(()),
            now => Err(now),
        };
        eventually_within(PATIENCE, "every message is counted", is_reached).await;
        let runs = self.runs.load(Ordering::SeqCst);
        println!("{runs} runs for {total} messages");
        assert!(runs < 20 * total);
    }
}

#[tokio::test]
async fn a_backlog_on_one_redis_key_completes_with_few_reruns_per_event() {
    let Some(service) = Service::start(3, |app| app.function(in_group)).await else { return };
    let events = if is_soak() { 10_000 } else { 300 };
    service.visit(events, Count::Plainly).await;
    service.reaches(events).await;
}

#[tokio::test]
async fn conflicts_use_no_attempt_of_a_request_a_job_a_step_or_a_per_node_handler() {
    let Some(service) = Service::start(1, |app| app.function(on_node)).await else { return };
    let mediator = service.nodes[0].mediator();
    let each_kind = async |_| {
        let (sent, plain) =
            tokio::join!(mediator.send(Count::Plainly), mediator.send(CountUnclaimed(Count::Plainly)));
        sent.and(plain).unwrap();
        mediator.enqueue(Count::Plainly).await.unwrap();
        mediator.enqueue(Count::InStep).await.unwrap();
    };
    tokio::join!(join_all((0..40).map(each_kind)), service.visit(40, Count::Plainly));
    service.reaches(200).await;
}

#[tokio::test]
async fn a_caller_that_loses_every_race_gets_an_error_that_it_can_retry() {
    let Some(service) = Service::start(1, |app| app).await else { return };
    let (mediator, how, timeout) =
        (service.nodes[0].mediator(), Count::Overtaken(u32::MAX), Duration::from_secs(2));
    let sent = tokio::join!(
        mediator.send(how).timeout(timeout),
        mediator.send(CountUnclaimed(how)).timeout(timeout)
    );
    for sent in [sent.0, sent.1] {
        // On a busy machine, the deadline can pass first.
        assert!(
            matches!(sent, Err(SendError::Interrupted(_) | SendError::TimedOut | SendError::InProgress)),
            "{sent:?}"
        );
    }
}
