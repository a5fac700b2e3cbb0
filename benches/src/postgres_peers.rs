//! Jobs next to apalis, and workflow steps next to DBOS, on Postgres. `benches/peers/README.md` compares their guarantees.

use std::process;

use convoke::{App, Command, Context, Mediator, Node, Outcome, State, handler, nats, sql::Database};
use convoke_bench_driver::{
    Caller, Echo, Load, LoadResult, drive,
    jobs::{PendingJobs, STEPS},
};
use convoke_testing::servers::{NatsServer, PostgresServer};
use serde::{Deserialize, Serialize};

use crate::{
    BoxError, Plan,
    limits::{start_on_database, start_with},
    node_runtime::{Flavor, NodeRuntime},
    peers,
    program::Program,
    report::{Goal, Report, Unit},
    rounds::{self, Figures, Latency, Sample, Side, cpu_time},
};

/// Enough for a worker that fetches a hundred at once.
const JOBS_IN_FLIGHT: usize = 256;
const WORKFLOWS_IN_FLIGHT: usize = 64;
const TEXT_BYTES: usize = 108;

/// Where Convoke keeps its jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Queue {
    Nats,
    Postgres,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.work.v1", reply = u32)]
struct Work {
    input: Echo,
    steps: u32,
}

#[handler]
async fn work(job: Work, cx: &Context, State(pending): State<PendingJobs>) -> Outcome<Work> {
    for step in 0..job.steps {
        cx.once(&format!("step {step}"), |_| async move { Ok::<_, BoxError>(step) }).await?;
    }
    pending.handled(job.input.number);
    Ok(job.input.number)
}

/// Each call enqueues one job, and waits until the node has run it.
#[derive(Clone)]
struct Producer {
    mediator: Mediator,
    pending: PendingJobs,
    steps: u32,
}

impl Producer {
    async fn start(nats: Option<String>, postgres: String, steps: u32) -> Result<(Self, Node), BoxError> {
        let pending = PendingJobs::default();
        let app = App::new("worker").node("n1").state(pending.clone()).function(work);
        let node = match nats {
            Some(nats) => {
                let database = Database::connect(&postgres).await?;
                start_with(app, nats::Config::new(nats), |_| database.into()).await?
            }
            None => start_on_database(app, postgres).await?,
        };
        Ok((Self { mediator: node.mediator(), pending, steps }, node))
    }

    async fn measure(self, load: Load) -> Result<Sample, BoxError> {
        let cpu = cpu_time();
        let LoadResult { requests, seconds, p50_us, p99_us } = drive(&self, load).await?;
        let cpu_us = (cpu_time() - cpu).as_secs_f64() * 1e6 / requests as f64;
        Ok(Sample::new(requests as f64 / seconds).cpu_us(cpu_us).latency(Latency { p50_us, p99_us }))
    }
}

impl Caller for Producer {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let job = Work { input: Echo { number, text }, steps: self.steps };
        self.pending.run(number, async { Ok(self.mediator.enqueue(job).await.map(drop)?) }).await
    }
}

pub(crate) fn jobs(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let sides = compare(plan, Queue::Nats, "apalis", JOBS_IN_FLIGHT, 0)?;
    let title =
        format!("jobs on Postgres, from enqueuing until the handler has run, {JOBS_IN_FLIGHT} in flight");
    report.table(&title, Unit { name: "jobs/s, higher is better", decimals: 0 }, &sides);
    report.note("apalis syncs each job to disk. Convoke's queue is in NATS here, which by default does not.");
    sides[1..].iter().for_each(|peer| report.ratio(&sides[0], peer, Goal::None));
    Ok(())
}

pub(crate) fn jobs_without_nats(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let sides = compare(plan, Queue::Postgres, "apalis", JOBS_IN_FLIGHT, 0)?;
    let title = format!(
        "jobs on Postgres without NATS, from enqueuing until the handler has run, {JOBS_IN_FLIGHT} in flight"
    );
    report.table(&title, Unit { name: "jobs/s, higher is better", decimals: 0 }, &sides);
    sides[1..].iter().for_each(|peer| report.ratio(&sides[0], peer, Goal::AtLeast(1.0)));
    Ok(())
}

pub(crate) fn steps(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let mut sides = compare(plan, Queue::Nats, "dbos", WORKFLOWS_IN_FLIGHT, STEPS)?;
    sides.iter_mut().flat_map(|side| &mut side.samples).for_each(|sample| sample.figure *= f64::from(STEPS));
    let title = format!("workflows of {STEPS} steps on Postgres, {WORKFLOWS_IN_FLIGHT} in flight");
    let name = "steps/s, higher is better; latency and CPU time are per workflow";
    report.table(&title, Unit { name, decimals: 0 }, &sides);
    report.note(
        "Both sync each step to disk. DBOS also syncs the workflow's input, which Convoke keeps in NATS.",
    );
    sides[1..].iter().for_each(|peer| report.ratio(&sides[0], peer, Goal::None));
    Ok(())
}

/// Returns Convoke's figures, and then the peer's if it is installed.
fn compare(
    plan: &Plan,
    queue: Queue,
    peer: &str,
    in_flight: usize,
    steps: u32,
) -> Result<Vec<Figures>, BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let nats = (queue == Queue::Nats).then(|| place.run(NatsServer::start())).transpose()?;
    let postgres = place.run(PostgresServer::start())?;
    let load = |time| Load { in_flight, text_bytes: TEXT_BYTES, time, rate: None };
    let (producer, node) =
        place.run(Producer::start(nats.as_ref().map(NatsServer::url), postgres.url(), steps))?;
    let ours = |time| place.run(producer.clone().measure(load(time)));
    let mut sides = vec![Side::new("convoke", ours)];
    if let Some(path) = peers::on_postgres() {
        let mut program =
            Program::start(process::Command::new(path).arg(peer).env("DATABASE_URL", postgres.url()))?;
        let processes = [program.id()];
        sides.push(Side::peer(peer, move |time| program.drive("", load(time), &processes)));
    }
    let sides = rounds::run(&plan.with_goal_rounds(), sides);
    place.run(async move {
        node.stop().await;
    });
    sides
}
