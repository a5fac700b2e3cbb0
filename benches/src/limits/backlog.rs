//! A node with a backlog of one command, next to an idle node. Each has a process and a server of its own.

use std::{
    cell::RefCell,
    process::Command as Process,
    sync::Arc,
    time::{Duration, Instant},
};

use convoke::{App, Command, Mediator, Outcome, State, handler};
use convoke_bench_driver::answer_lines;
use convoke_testing::servers::{NatsServer, PostgresServer};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::timeout};

use super::{ENQUEUING_MAX, enqueue_all, start, start_on_database};
use crate::{
    BoxError, Plan,
    idle::resident_mb,
    node_runtime::{Flavor, NodeRuntime},
    program::Program,
    report::{Goal, Report, Unit, median, number},
    rounds::{self, Sample, Side},
};

const RATIO_MAX: f64 = 1.5;
/// The time that the slow handler takes. At two at a time, the backlog outlasts any run.
const WEBHOOK_TAKES: Duration = Duration::from_millis(200);
/// A command that takes longer than this is stuck behind the backlog.
const STARTED_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.call-webhook.v1")]
struct CallWebhook {
    number: u32,
}

#[handler(concurrency = 2)]
async fn call_webhook(_: CallWebhook) -> Outcome<CallWebhook> {
    tokio::time::sleep(WEBHOOK_TAKES).await;
    Ok(())
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.signal.v1")]
struct Signal;

#[handler]
async fn signal(_: Signal, State(started): State<Arc<Notify>>) -> Outcome<Signal> {
    started.notify_one();
    Ok(())
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let servers = [place.run(NatsServer::start())?, place.run(NatsServer::start())?];
    let nodes = [spawn(&servers[0].url())?, spawn(&servers[1].url())?];
    let importer =
        place.run(start(App::new("importer").node("importer").discover_in(&[]), servers[0].url()))?;
    place.run(enqueue_all(importer.mediator(), plan.backlog, |number| CallWebhook { number }))?;
    place.run(importer.stop());
    compare(plan, report, &nodes, plan.backlog, ("", RATIO_MAX))
}

/// The same on Postgres without NATS. Every second job is delayed, and the node starts after the backlog is stored.
pub(crate) fn run_without_nats(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let servers = [place.run(PostgresServer::start())?, place.run(PostgresServer::start())?];
    let importer = place.run(start_on_database(app(&Arc::default()), servers[0].url()))?;
    let mediator = importer.mediator();
    let enqueuing =
        stream::iter(0..plan.waiting).map(move |number| enqueue_waiting(mediator.clone(), number));
    place.run(enqueuing.buffer_unordered(ENQUEUING_MAX).try_collect::<()>())?;
    place.run(importer.stop());
    let nodes = [spawn(&servers[0].url())?, spawn(&servers[1].url())?];
    compare(plan, report, &nodes, plan.waiting, (", on Postgres without NATS", RATIO_MAX))
}

async fn enqueue_waiting(mediator: Mediator, number: u32) -> Result<(), BoxError> {
    let job = mediator.enqueue(CallWebhook { number });
    if number.is_multiple_of(2) {
        job.await?
    } else {
        job.after(Duration::from_hours(24)).await?
    };
    Ok(())
}

fn spawn(url: &str) -> Result<RefCell<Program>, BoxError> {
    Program::start(Process::new(std::env::current_exe()?).args(["backlog-node", url])).map(RefCell::new)
}

fn app(started: &Arc<Notify>) -> App {
    App::new("hooks").node("n1").state(started.clone()).function(call_webhook).function(signal)
}

/// Measures the latency first, so that both nodes have worked when their memory is read.
pub(super) fn compare(
    plan: &Plan,
    report: &mut Report,
    [loaded, idle]: &[RefCell<Program>; 2],
    jobs: u32,
    (setup, latency_ratio_max): (&str, f64),
) -> Result<(), BoxError> {
    let name = format!("next to {} jobs", number(jobs.into(), 0));
    let latency = |node: &RefCell<Program>, time: Duration| {
        Ok(Sample::new(node.borrow_mut().ask(&time.as_millis().to_string(), time)?.parse()?))
    };
    let sides =
        vec![Side::new(&name, |time| latency(loaded, time)), Side::new("idle", |time| latency(idle, time))];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    let title = format!("another command, from `enqueue` to the start of its handler{setup}");
    report.table(&title, Unit { name: "median us, lower is better", decimals: 0 }, &sides);
    report.ratio(&sides[0], &sides[1], Goal::AtMost(latency_ratio_max));

    let memory = |node: &RefCell<Program>| Ok(Sample::new(resident_mb(node.borrow().id())?));
    let sides = vec![Side::new(&name, |_| memory(loaded)), Side::new("idle", |_| memory(idle))];
    let sides = rounds::run(&Plan { rounds: 1, ..*plan }, sides)?;
    report.table(
        &format!("memory of a node{setup}"),
        Unit { name: "MB, lower is better", decimals: 1 },
        &sides,
    );
    report.ratio(&sides[0], &sides[1], Goal::AtMost(RATIO_MAX));
    Ok(())
}

/// Runs the measured node. For each line with a number of milliseconds, it prints the median latency in that time.
pub(crate) fn run_node(url: String) -> Result<(), BoxError> {
    Flavor::MultiThread.runtime()?.block_on(async {
        let started = Arc::new(Notify::new());
        let app = app(&started);
        let node = if url.starts_with("postgres") {
            start_on_database(app, url).await?
        } else {
            start(app, url).await?
        };
        answer_lines(|line| {
            let (mediator, started) = (node.mediator(), started.clone());
            async move {
                let time = Duration::from_millis(line.parse()?);
                Ok(latency_us(&mediator, Signal, &started, time).await?.to_string())
            }
        })
        .await
    })
}

pub(super) async fn latency_us(
    mediator: &Mediator,
    job: impl Command,
    started: &Notify,
    time: Duration,
) -> Result<f64, BoxError> {
    let (end, mut latencies) = (Instant::now() + time, Vec::new());
    while Instant::now() < end {
        let begun = Instant::now();
        mediator.enqueue(job.clone()).await?;
        timeout(STARTED_WITHIN, started.notified())
            .await
            .map_err(|_| "a command is stuck behind the backlog")?;
        latencies.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(latencies))
}
