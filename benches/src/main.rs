//! Convoke beside what one would write without it, in interleaved rounds. See `benches/README.md`.

mod builds;
mod cluster;
mod commits;
mod events;
mod failover;
mod growth;
mod idempotent;
mod idle;
mod jobs;
mod limits;
mod local;
mod message;
mod node_runtime;
mod outbox;
mod page;
mod peers;
mod plot;
mod postgres_peers;
mod program;
mod reads;
mod redis_scripts;
mod report;
mod requests;
mod rounds;
mod steps;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::Duration,
};

use clap::{Args, Parser, Subcommand, ValueEnum};
use tracing_subscriber::filter::LevelFilter;

use page::Page;
use report::Report;
use requests::own::Library;

/// What may go wrong while setting up.
type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Measures Convoke beside raw clients and peers: rounds that alternate, medians and ratios.
#[derive(Debug, Parser)]
#[command(name = "convoke-benches")]
struct Cli {
    #[command(subcommand)]
    bench: Bench,
    /// Merges each table into the results page in this folder as soon as it is measured.
    #[arg(long, global = true)]
    into: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Bench {
    /// Everything, beside all peers. With `--into`, it starts a new results page.
    All(Plan),
    /// The workloads that lead the results page.
    Headlines(Plan),
    /// The other workloads that have a goal, shortest first.
    Goals(Plan),
    /// Beside raw clients, in a few minutes.
    Quick(Plan),
    /// Request and reply over NATS, beside async-nats.
    Requests(Plan),
    /// Request and reply in all shapes, beside all peers.
    Peers(Plan),
    /// `send` and `publish` within the process, beside a direct boxed call, catga-core and tower.
    Local(Plan),
    /// Events to three nodes and to a group of them over NATS, beside durable pull consumers of async-nats.
    Events(Plan),
    /// What becomes dearer when there is more: handlers, calls in flight, keys, nodes, bytes, events to catch up with.
    Growth(Plan),
    /// What a node takes that has nothing to do.
    Idle(Plan),
    /// Idempotent commands with a row and an event on Postgres, SQLite and Redis, beside hand-written code and a bare transaction.
    Commits(Plan),
    /// Idempotent commands on Redis, NATS, Postgres and SQLite, beside the same two steps by themselves.
    Idempotent(Plan),
    /// Events that commands publish, from their handler to that of another node, at 5,000 a second.
    Outbox(Plan),
    /// Steps of a handler, beside the same commands sent.
    Steps(Plan),
    /// Fresh queries beside plain ones, and the rebuild of a projection beside a bare sqlx loop.
    Reads(Plan),
    /// The first page of a key's history in a full default stream of 1 GiB, beside one of 10,000 events.
    History(Plan),
    /// Backlogs, limits and jobs. Name some of them, or none for all.
    Jobs {
        #[arg(value_enum)]
        only: Vec<JobBench>,
        #[command(flatten)]
        plan: Plan,
    },
    /// Jobs next to apalis, and workflow steps next to DBOS, on Postgres.
    PostgresPeers(Plan),
    /// Jobs on Postgres without NATS next to apalis, and a node's memory next to a million waiting jobs.
    WithoutNats(Plan),
    /// The CPU time of a clean debug build of `hello` next to an earlier release, and the size of its static binary.
    Builds(Plan),
    /// The node whose backlog is measured.
    #[command(hide = true)]
    BacklogNode { url: String },
    /// The node whose jobs fail.
    #[command(hide = true)]
    FailingNode { nats: String, redis: String },
    /// Request and reply over NATS with metrics and traces, beside the same without.
    Telemetry(Plan),
    /// Writes and reads of a replicated store, in the process and over HTTP.
    Cluster(Plan),
    /// A node of that store.
    #[command(hide = true)]
    Store(failover::member::MemberArguments),
    /// A server that answers as that store does, and has none.
    #[command(hide = true)]
    NoStore,
    /// A client of that store.
    #[command(hide = true)]
    StoreClient(cluster::store::ClientOf),
    /// A program that answers or asks, for `requests`.
    #[command(hide = true)]
    Side(requests::own::Part),
    /// How long nobody can write when the leader of a cluster is killed, and when it hands over.
    Failover(failover::Runs),
    /// A node of a cluster that is measured.
    #[command(hide = true)]
    Member(failover::member::MemberArguments),
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum JobBench {
    /// Another command's latency and the node's memory, next to a backlog and without one.
    Backlog,
    /// The throughput of a rate-limited backlog, next to its rate.
    Rate,
    /// A quiet tenant's latency, next to another tenant's backlog of the same command and without one.
    Tenants,
    /// A healthy job's latency and the node's memory, next to a tenth of `--backlog` failing jobs and without them.
    Failing,
    /// Exclusive commands with distinct keys, next to the same commands without `exclusive`.
    Exclusive,
    /// A job's `state`, next to a repeated `send` that gets the stored reply.
    State,
    /// Waiting and waking, next to the same without the job's record.
    Waiting,
    /// The first page of many waiting workflows, next to that of a hundredth as many.
    Listing,
}

impl JobBench {
    fn measure(self) -> Measure {
        match self {
            Self::Backlog => limits::backlog::run,
            Self::Failing => limits::failing::run,
            Self::Rate => limits::rate::run,
            Self::Tenants => limits::tenants::run,
            Self::Exclusive => idempotent::exclusive::run,
            Self::State => jobs::state,
            Self::Waiting => jobs::waiting::run,
            Self::Listing => jobs::listing,
        }
    }

    /// The measurements with these names, or all of them.
    fn measures(only: &[Self]) -> Vec<Measure> {
        let chosen = if only.is_empty() { Self::value_variants() } else { only };
        chosen.iter().map(|bench| bench.measure()).collect()
    }
}

/// How long to measure.
#[derive(Debug, Clone, Copy, Args)]
struct Plan {
    /// Rounds; in each, every side is measured once.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Rounds of a table with a goal or a headline, if that is more than `--rounds`.
    #[arg(long, default_value_t = 15)]
    goal_rounds: u32,
    /// Seconds per side and round.
    #[arg(long, default_value_t = 0.8, value_parser = seconds)]
    seconds: f64,
    /// The jobs in a backlog, and the waiting workflows that are listed. A rebuild has a tenth as many events.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=900_000))]
    backlog: u32,
    /// The waiting jobs in the backlog of `without-nats`.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1000..))]
    waiting: u32,
    /// End with exit code 1 when a goal is missed.
    #[arg(long)]
    strict: bool,
}

impl Plan {
    /// The plan of a table with a goal or a headline.
    fn with_goal_rounds(&self) -> Self {
        Self { rounds: self.goal_rounds.max(self.rounds), ..*self }
    }

    fn time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }
}

fn seconds(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(seconds) if (0.05..=3600.0).contains(&seconds) => Ok(seconds),
        _ => Err("between 0.05 and 3600 seconds".to_owned()),
    }
}

/// Measures something, and adds what it found.
type Measure = fn(&Plan, &mut Report) -> Result<(), BoxError>;

fn main() -> ExitCode {
    let Cli { bench, into } = Cli::parse();
    // A node that warns while it is measured is not measured at its work. Members of a cluster warn of each one that is not there.
    let is_member = matches!(bench, Bench::Member(_) | Bench::Store(_));
    let level = if is_member { LevelFilter::ERROR } else { LevelFilter::WARN };
    // One that is observed has a subscriber of its own.
    if !matches!(&bench, Bench::Side(part) if part.is_of(Library::ConvokeObserved)) {
        tracing_subscriber::fmt().with_max_level(level).with_writer(std::io::stderr).init();
    }
    let (into, is_all) = (into.as_deref(), matches!(bench, Bench::All(_)));
    let measured = |plan: &Plan, benches: &[Measure]| {
        let page = into.filter(|_| !is_all).map(Page::read).transpose()?;
        measure_each(plan, benches, into, page.unwrap_or_default())
    };
    let outcome = match bench {
        Bench::All(plan) => measured(&plan, &[HEADLINES, GOALS, FIGURES].concat()),
        Bench::Headlines(plan) => measured(&plan, HEADLINES),
        Bench::Goals(plan) => measured(&plan, GOALS),
        Bench::Quick(plan) => measured(&plan, &[QUICK, &JobBench::measures(&[])].concat()),
        Bench::Requests(plan) => measured(&plan, &[requests::beside_async_nats]),
        Bench::Peers(plan) => measured(&plan, &[requests::beside_all, requests::open_loop]),
        Bench::Local(plan) => measured(&plan, &[local::run, local::with_behaviors, local::publish]),
        Bench::Events(plan) => measured(
            &plan,
            &[events::to_each_node, events::to_a_group_by_key, events::to_a_group, events::group_designs],
        ),
        Bench::Growth(plan) => measured(&plan, &[growth::run]),
        Bench::Idle(plan) => measured(&plan, &[idle::run]),
        Bench::Commits(plan) => {
            measured(&plan, &[commits::relayed::on_loopback, commits::relayed::behind_a_delay, commits::run])
        }
        Bench::Idempotent(plan) => measured(&plan, &[idempotent::run]),
        Bench::Outbox(plan) => measured(&plan, &[outbox::run]),
        Bench::Steps(plan) => measured(&plan, &[steps::run]),
        Bench::Reads(plan) => measured(&plan, &[reads::fresh::run, reads::rebuild::run]),
        Bench::History(plan) => measured(&plan, &[reads::history::run]),
        Bench::Jobs { only, plan } => measured(&plan, &JobBench::measures(&only)),
        Bench::PostgresPeers(plan) => measured(&plan, &[postgres_peers::jobs, postgres_peers::steps]),
        Bench::WithoutNats(plan) => {
            measured(&plan, &[postgres_peers::jobs_without_nats, limits::backlog::run_without_nats])
        }
        Bench::Builds(plan) => measured(&plan, &[builds::debug, builds::static_binary]),
        Bench::FailingNode { nats, redis } => limits::failing::run_node(nats, redis).map(|()| true),
        Bench::BacklogNode { url } => limits::backlog::run_node(url).map(|()| true),
        Bench::Telemetry(plan) => measured(&plan, &[requests::observed]),
        Bench::Cluster(plan) => {
            measured(&plan, &[cluster::writes, cluster::reads, cluster::with_few_callers])
        }
        Bench::Store(place) => cluster::store::run(place).map(|()| true),
        Bench::NoStore => cluster::store::run_without_store().map(|()| true),
        Bench::StoreClient(client) => cluster::store::run_client(client).map(|()| true),
        Bench::Side(part) => requests::own::run(part).map(|()| true),
        Bench::Failover(runs) => failover::run(&runs),
        Bench::Member(place) => failover::member::run(&place),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("the measurement could not be made: {error}");
            ExitCode::FAILURE
        }
    }
}

const QUICK: &[Measure] = &[
    local::run,
    requests::beside_async_nats,
    requests::observed,
    events::to_each_node,
    events::to_a_group_by_key,
    commits::relayed::on_loopback,
    commits::relayed::behind_a_delay,
    reads::fresh::run,
    reads::rebuild::run,
];

const HEADLINES: &[Measure] = &[
    commits::relayed::on_loopback,
    commits::relayed::behind_a_delay,
    postgres_peers::jobs_without_nats,
    postgres_peers::steps,
    events::to_a_group_by_key,
    commits::run,
    requests::beside_async_nats,
    cluster::writes,
];

const GOALS: &[Measure] = &[
    limits::rate::run,
    jobs::state,
    jobs::waiting::run,
    outbox::run,
    limits::tenants::run,
    requests::observed,
    reads::fresh::run,
    local::run,
    events::to_each_node,
    cluster::reads,
    idempotent::run,
    limits::backlog::run,
    limits::failing::run,
    reads::rebuild::run,
    jobs::listing,
    reads::history::run,
    idle::run,
    growth::run,
    limits::backlog::run_without_nats,
    requests::beside_all,
];

/// The workloads without a goal.
const FIGURES: &[Measure] = &[
    local::with_behaviors,
    local::publish,
    requests::open_loop,
    events::to_a_group,
    events::group_designs,
    idempotent::exclusive::run,
    steps::run,
    cluster::with_few_callers,
    postgres_peers::jobs,
    builds::debug,
    builds::static_binary,
];

/// Returns `false` if a benchmark failed, or if a goal was missed under `--strict`. The other benchmarks still run.
fn measure_each(
    plan: &Plan,
    benches: &[Measure],
    into: Option<&Path>,
    mut page: Page,
) -> Result<bool, BoxError> {
    let arguments = env::args().skip(1).collect::<Vec<_>>().join(" ");
    let (mut missed, mut failed) = (Vec::new(), Vec::new());
    for bench in benches {
        let mut report = Report::default();
        failed.extend(bench(plan, &mut report).inspect_err(|error| eprintln!("not measured: {error}")).err());
        missed.extend(report.missed());
        if let Some(folder) = into {
            let date = String::from_utf8(Command::new("date").args(["-u", "+%F"]).output()?.stdout)?;
            let occasion = format!("{}, on {}", date.trim(), machine());
            report.sections(&occasion, &arguments).into_iter().for_each(|section| page.merge(section));
            fs::create_dir_all(folder)?;
            report.write_plots(folder)?;
            page.write(folder)?;
        }
    }
    println!("\n{} goals missed, {} benchmarks failed", missed.len(), failed.len());
    missed.iter().for_each(|goal| println!("  missed: {goal}"));
    failed.iter().for_each(|error| println!("  failed: {error}"));
    Ok(failed.is_empty() && (missed.is_empty() || !plan.strict))
}

/// The processors, as the system names them.
fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let processors = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    format!("{cores} cores of {}", model.map_or("an unknown processor", |(_, name)| name))
}
