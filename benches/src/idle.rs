//! What a node takes that has nothing to do: until it is ready, and then.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use convoke_testing::servers::NatsServer;

use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    program::cpu_seconds,
    report::{Goal, Report, Unit},
    requests::{
        contender::{Contender, Role},
        own::Library,
    },
    rounds::{Figures, Sample, in_turn},
};

/// Before what a start leaves behind is over.
const SETTLES: Duration = Duration::from_secs(1);
/// Processor time is counted in hundredths of a second.
const IDLE: Duration = Duration::from_secs(4);
const CPU_PERCENT_MAX: f64 = 0.5;
const MEMORY_MB_MAX: f64 = 25.0;

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let mut contenders = vec![Contender::own("Convoke", Library::Convoke, Flavor::MultiThread)?];
    contenders.extend(Contender::peers());
    let office = NodeRuntime::new(Flavor::MultiThread)?;
    let server = office.run(NatsServer::start())?;
    let names = || contenders.iter().map(|contender| Figures::new(&contender.name)).collect::<Vec<_>>();
    let [mut starts, mut cpu, mut memory] = [names(), names(), names()];
    for round in 0..plan.with_goal_rounds().rounds {
        // The goals are about Convoke alone, which is the first contender.
        for place in in_turn(round, if round < plan.rounds { contenders.len() } else { 1 }) {
            let begun = Instant::now();
            let node = match contenders[place].start(Role::Respond, &server.url()) {
                Err(error) if contenders[place].is_peer => {
                    println!("{} failed: {error}", contenders[place].name);
                    continue;
                }
                started => started?,
            };
            starts[place].samples.push(Sample::new(begun.elapsed().as_secs_f64() * 1e3));
            thread::sleep(SETTLES);
            let before = cpu_seconds(&[node.id()]).ok_or("the system does not tell the processor time")?;
            thread::sleep(IDLE);
            let used = cpu_seconds(&[node.id()]).ok_or("the node has ended")? - before;
            cpu[place].samples.push(Sample::new(100.0 * used / IDLE.as_secs_f64()));
            memory[place].samples.push(Sample::new(resident_mb(node.id())?));
        }
    }
    report.table(
        "start of a node, until requests reach it",
        Unit { name: "ms, lower is better", decimals: 0 },
        &starts,
    );
    report.table("an idle node", Unit { name: "% of a core, lower is better", decimals: 2 }, &cpu);
    report.limit(&cpu[0], Goal::AtMost(CPU_PERCENT_MAX));
    report.table("memory of an idle node", Unit { name: "MB, lower is better", decimals: 1 }, &memory);
    report.limit(&memory[0], Goal::AtMost(MEMORY_MB_MAX));
    Ok(())
}

pub(crate) fn resident_mb(process: u32) -> Result<f64, BoxError> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kb = resident
        .and_then(|text| text.trim().strip_suffix(" kB"))
        .ok_or("the system does not tell the memory")?;
    Ok(kb.trim().parse::<f64>()? / 1024.0)
}
