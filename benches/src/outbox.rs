//! How long an event is on its way that a command publishes: from when its handler hands it over, through the commit, the outbox on
//! Redis and NATS, to a handler on another node.

mod by_hand;

use std::{
    sync::{Arc, LazyLock, Mutex, PoisonError},
    time::{Duration, Instant},
};

use convoke::{
    App, Command, Context, Event, Handled, Mediator, Node, Outcome, Rejection, State, handler, nats, redis,
};
use convoke_bench_driver::{Caller, Load, drive, percentiles_us};
use convoke_testing::servers::{NatsServer, RedisServer};
use serde::{Deserialize, Serialize};

use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit},
    rounds::{self, Figures, Latency, Sample, Side, cpu_time},
};

/// Commands a second.
const RATE: u32 = 5_000;
const IN_FLIGHT_MAX: usize = 10_000;
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The most delay, as a multiple of the same steps by hand.
const RATIO_MAX: f64 = 1.5;

static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.commit.v1", reply = u32, error = Rejection, idempotent)]
struct Commit(u32);

/// It carries when it was handed over. Both nodes are in this process, and have one clock.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "bench.committed.v1")]
struct Committed {
    after: Duration,
}

type Latencies = Arc<Mutex<Vec<u32>>>;

#[handler]
async fn commit(Commit(number): Commit, cx: &Context) -> Outcome<Commit> {
    cx.publish(Committed { after: BEGUN.elapsed() });
    Ok(number)
}

#[handler]
async fn committed(event: Committed, State(latencies): State<Latencies>) -> Handled {
    count(&latencies, event.after);
    Ok(())
}

/// Notes how long an event took that was handed over then.
fn count(latencies: &Latencies, after: Duration) {
    let took = BEGUN.elapsed().saturating_sub(after);
    let took_ns = u32::try_from(took.as_nanos()).unwrap_or(u32::MAX);
    latencies.lock().unwrap_or_else(PoisonError::into_inner).push(took_ns);
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    LazyLock::force(&BEGUN);
    let [orders, stock] = [NodeRuntime::new(Flavor::MultiThread)?, NodeRuntime::new(Flavor::MultiThread)?];
    let nats = orders.run(NatsServer::start())?;
    let redis = orders.run(RedisServer::builder().append_only().start())?;
    let latencies = Latencies::default();
    let app = App::new("stock").node("stock").function(committed).state(Arc::clone(&latencies));
    let _stock = stock.run(start(app, nats.url(), redis.url()))?;
    let node =
        orders.run(start(App::new("orders").node("orders").function(commit), nats.url(), redis.url()))?;
    let commands = Commands(node.mediator());
    let by_hand_latencies = Latencies::default();
    let by_hand = by_hand::Commands::start(nats.url(), redis.url(), Arc::clone(&by_hand_latencies));
    let by_hand = stock.run(by_hand)?;
    let sides = vec![
        Side::new("Convoke", |time| measure(&orders, &commands, &latencies, time)),
        Side::new("the same steps by hand", |time| measure(&orders, &by_hand, &by_hand_latencies, time)),
    ];
    let p50 = rounds::run(&plan.with_goal_rounds(), sides)?;
    let p99 = p50.iter().map(|side| {
        let mut p99 = Figures::new(format!("{}, p99", side.name));
        p99.samples = side
            .samples
            .iter()
            .filter_map(|sample| Some(Sample::new(sample.latency?.p99_us / 1e3)))
            .collect();
        p99
    });
    let figures: Vec<_> = p50.iter().cloned().chain(p99).collect();
    let title = format!("from a handler to another node's through the outbox, {RATE} commands a second");
    report.table(&title, Unit { name: "ms, lower is better", decimals: 2 }, &figures);
    report.ratio(&figures[0], &figures[1], Goal::AtMost(RATIO_MAX));
    report.ratio(&figures[2], &figures[3], Goal::AtMost(RATIO_MAX));
    Ok(())
}

/// Sends at the rate, and waits until all events have come. The figure is the median in milliseconds.
fn measure(
    place: &NodeRuntime,
    commands: &impl Caller,
    latencies: &Latencies,
    time: Duration,
) -> Result<Sample, BoxError> {
    let load = Load { in_flight: IN_FLIGHT_MAX, text_bytes: 0, time, rate: Some(RATE) };
    let commands = commands.clone();
    let cpu = cpu_time();
    let sent = place.run(async move { drive(&commands, load).await })?.requests;
    let [p50_us, p99_us] = percentiles_us(all_of(latencies, sent)?);
    let cpu_us = (cpu_time() - cpu).as_secs_f64() * 1e6 / sent as f64;
    Ok(Sample::new(p50_us / 1e3).cpu_us(cpu_us).latency(Latency { p50_us, p99_us }))
}

async fn start(mut app: App, nats: String, redis: String) -> Result<Node, BoxError> {
    app.config_mut().queue_max = IN_FLIGHT_MAX; // a machine that falls behind gets a bad figure, and no error
    let (transport, stores) = (nats::Transport::connect(nats).await?, redis::Stores::connect(redis).await?);
    let node = app.transport(transport).stores(stores).start().await?;
    node.ready(Duration::from_secs(10)).await?;
    Ok(node)
}

/// Waits until so many events have come, and takes what each took.
fn all_of(latencies: &Latencies, events: usize) -> Result<Vec<u32>, BoxError> {
    let until = Instant::now() + WAIT_MAX;
    loop {
        let mut came = latencies.lock().unwrap_or_else(PoisonError::into_inner);
        if came.len() >= events {
            return Ok(std::mem::take(&mut *came));
        }
        if Instant::now() > until {
            return Err(format!("{} of {events} events came within {WAIT_MAX:?}", came.len()).into());
        }
        drop(came);
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[derive(Clone)]
struct Commands(Mediator);

impl Caller for Commands {
    async fn call(&self, number: u32, _text: String) -> Result<u32, BoxError> {
        // In this node, as most commands come to it: over NATS each would take its part of the machine.
        Ok(self.0.send(Commit(number)).local().await?)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::try_join_all;

    use super::*;

    /// It calls Convoke's Lua scripts, whose arguments the compiler does not check.
    #[tokio::test]
    async fn the_program_by_hand_delivers_every_event() {
        const EVENTS: u32 = 200;
        let test = "the outbox by hand";
        let Some(nats) = NatsServer::start_or_skip(test).await else { return };
        let Some(redis) = RedisServer::start_or_skip(test).await else { return };
        let latencies = Latencies::default();
        let commands = by_hand::Commands::start(nats.url(), redis.url(), Arc::clone(&latencies));
        let commands = commands.await.expect("it starts");
        try_join_all((0..EVENTS).map(|number| commands.call(number, String::new())))
            .await
            .expect("they commit");
        let all_came = async || latencies.lock().expect("no panic").len() == EVENTS as usize;
        convoke_testing::eventually("all events arrive", all_came).await;
    }
}
