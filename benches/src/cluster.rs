//! A replicated key-value store: three processes on loopback. Convoke and etcd answer a write when a majority has it on the disk,
//! d-engine when a majority has it in memory.

mod peers;
pub(crate) mod store;

use std::{
    cell::RefCell,
    env,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use convoke_bench_driver::Load;
use convoke_testing::servers::free_port;
use tempfile::TempDir;

use crate::{
    BoxError, Plan,
    program::Program,
    report::{Goal, Report, Unit},
    rounds::{self, Figures, Sample, Side},
};
use peers::Etcd;

const NODES: usize = 3;
/// Bytes of each value.
const VALUE_BYTES: usize = 256;
/// The number of callers that the goals are about.
const GOAL_CALLERS: usize = 100;
/// How long the nodes may take to find a leader.
const WAIT_MAX: Duration = Duration::from_secs(30);
const WARM_UP: Duration = Duration::from_millis(200);

type Operation = (&'static str, &'static str, f64);

/// What is asked of the stores: the word for it, what it is, and what is to be reached beside etcd, in the process.
const OPERATIONS: [Operation; 2] =
    [("put", "writes to", WRITES_RATIO_MIN), ("get", "linearizable reads of", READS_RATIO_MIN)];
const WRITES_RATIO_MIN: f64 = 4.5;
const READS_RATIO_MIN: f64 = 12.0;
const HTTP_RATIO_MIN: f64 = 2.0;

pub(crate) fn writes(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    run(plan, report, &OPERATIONS[..1], &[GOAL_CALLERS])
}

pub(crate) fn reads(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    run(plan, report, &OPERATIONS[1..], &[GOAL_CALLERS])
}

pub(crate) fn with_few_callers(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    run(plan, report, &OPERATIONS, &[1, 8])
}

fn run(
    plan: &Plan,
    report: &mut Report,
    operations: &[Operation],
    callers: &[usize],
) -> Result<(), BoxError> {
    let store = RefCell::new(Nodes::start(|place| {
        let mut command = Command::new(env::current_exe()?);
        command.args(["store", "--preset", "default", "--addresses", place.addresses]);
        command.args(["--id", &place.id.to_string()]).arg("--folder").arg(place.folder);
        Ok(command)
    })?);
    let etcd = Etcd::start()?.map(RefCell::new);
    let mut no_store = Program::start(Command::new(env::current_exe()?).arg("no-store"))?;
    let no_store_at = no_store.ask("where", Duration::ZERO)?;
    // Reads need stores that are not empty.
    store.borrow_mut().measure("put", GOAL_CALLERS, WARM_UP)?;
    if let Some(etcd) = &etcd {
        etcd.borrow_mut().measure("put", GOAL_CALLERS, WARM_UP)?;
    }
    for &(operation, words, goal) in operations {
        for &callers in callers {
            let mut sides = vec![
                Side::new("Convoke in the leader's process, synced", |time| {
                    store.borrow_mut().measure(operation, callers, time)
                }),
                Side::new("Convoke over HTTP, synced", |time| {
                    store.borrow_mut().measure_over_http(operation, callers, time)
                }),
            ];
            sides.push(Side::new("an axum server that has no store and answers at once", |time| {
                over_http(&no_store_at, vec![no_store.id()], operation, callers, time)
            }));
            if let Some(etcd) = &etcd {
                sides.push(Side::peer("etcd 3.4 over gRPC, synced", move |time| {
                    etcd.borrow_mut().measure(operation, callers, time)
                }));
            }
            let table_plan = if callers == GOAL_CALLERS { plan.with_goal_rounds() } else { *plan };
            let mut figures = rounds::run(&table_plan, sides)?;
            figures.extend(measure_d_engine(plan, operation, callers)?);
            report.table(
                &format!("{words} a replicated store, {callers} at a time"),
                unit(callers),
                &figures,
            );
            if etcd.is_some() {
                let goals = if callers == GOAL_CALLERS {
                    [goal, HTTP_RATIO_MIN].map(Goal::AtLeast)
                } else {
                    [Goal::None; 2]
                };
                report.ratio(&figures[0], &figures[3], goals[0]);
                report.ratio(&figures[1], &figures[3], goals[1]);
                report.ratio(&figures[1], &figures[2], Goal::None);
            }
        }
    }
    Ok(())
}

/// Measures d-engine apart from the others, and stops it. Its followers go on applying writes long after they were answered, which
/// took two fifths of the machine from whoever was measured next.
fn measure_d_engine(plan: &Plan, operation: &str, callers: usize) -> Result<Vec<Figures>, BoxError> {
    let Some(mut nodes) = peers::d_engine()? else { return Ok(Vec::new()) };
    let side = Side::peer("d-engine 0.2.4 in the leader's process, not synced", |time| {
        if operation == "get" {
            nodes.measure("put", 1, WARM_UP)?; // so that its store is not empty
        }
        nodes.measure(operation, callers, time)
    });
    rounds::run(plan, vec![side])
}

fn unit(callers: usize) -> Unit {
    if callers == 1 {
        Unit { name: "p50 in us, lower is better", decimals: 0 }
    } else {
        Unit { name: "per second, higher is better", decimals: 0 }
    }
}

/// Where one node of a cluster is.
struct Member<'a> {
    /// From 1.
    id: usize,
    /// Where all of them listen, in their order, with commas between.
    addresses: &'a str,
    folder: &'a Path,
}

/// Three programs that are a cluster, and drive a load on themselves.
struct Nodes {
    // Before the folder, so that the processes are gone when their files go.
    nodes: Vec<Program>,
    _folder: TempDir,
}

impl Nodes {
    fn start(command: impl Fn(Member<'_>) -> Result<Command, BoxError>) -> Result<Self, BoxError> {
        let folder = tempfile::tempdir()?;
        let addresses = free_addresses()?.join(",");
        let nodes = (1..=NODES).map(|id| {
            let own = folder.path().join(id.to_string());
            Program::begin(&mut command(Member { id, addresses: &addresses, folder: &own })?)
        });
        let nodes: Vec<_> = nodes.collect::<Result<_, _>>()?;
        nodes.iter().try_for_each(Program::ready)?; // some are ready when they have a leader
        Ok(Self { nodes, _folder: folder })
    }

    /// The leader, and what it says of itself.
    fn leader(&mut self) -> Result<(usize, String), BoxError> {
        let until = Instant::now() + WAIT_MAX;
        while Instant::now() < until {
            for (index, node) in self.nodes.iter_mut().enumerate() {
                let said = node.ask("leads", Duration::ZERO)?;
                if said != "no" {
                    return Ok((index, said));
                }
            }
            thread::sleep(Duration::from_millis(20));
        }
        Err(format!("nobody leads after {WAIT_MAX:?}").into())
    }

    fn processes(&self) -> Vec<u32> {
        self.nodes.iter().map(Program::id).collect()
    }

    fn measure(&mut self, operation: &str, callers: usize, time: Duration) -> Result<Sample, BoxError> {
        let (leader, _) = self.leader()?;
        let processes = self.processes();
        drive(&mut self.nodes[leader], operation, callers, time, &processes)
    }

    fn measure_over_http(
        &mut self,
        operation: &str,
        callers: usize,
        time: Duration,
    ) -> Result<Sample, BoxError> {
        let (_, address) = self.leader()?;
        over_http(&address, self.processes(), operation, callers, time)
    }
}

/// By a client in a process of its own.
fn over_http(
    address: &str,
    mut processes: Vec<u32>,
    operation: &str,
    callers: usize,
    time: Duration,
) -> Result<Sample, BoxError> {
    let mut command = Command::new(env::current_exe()?);
    let mut client = Program::start(command.args(["store-client", address]))?;
    processes.push(client.id());
    drive(&mut client, operation, callers, time, &processes)
}

fn free_addresses() -> Result<Vec<String>, BoxError> {
    (0..NODES).map(|_| Ok(format!("127.0.0.1:{}", free_port()?))).collect()
}

fn drive(
    program: &mut Program,
    operation: &str,
    callers: usize,
    time: Duration,
    processes: &[u32],
) -> Result<Sample, BoxError> {
    let load = Load { in_flight: callers, text_bytes: VALUE_BYTES, time, rate: None };
    program.drive(operation, Load { time: WARM_UP, ..load }, &[])?;
    program.drive(operation, load, processes)
}
