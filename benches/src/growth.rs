//! What becomes dearer when there is more of it: commands that are served, calls in flight, keys, nodes, bytes, events to catch up with. Each table has
//! the cost of one among few and of one among many.

mod events;
mod queue_groups;

use std::time::{Duration, Instant};

use convoke::{App, Command, Config, Mediator, Node, Outcome, Rejection, handler, nats::Transport};
use convoke_bench_driver::{Caller, Load, drive};
use convoke_testing::servers::NatsServer;
use serde::{Deserialize, Serialize};

use crate::{
    BoxError, Plan,
    message::TEXT_BYTES,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit},
    rounds::{self, Figures, Sample, Side, cpu_time},
};

/// What one may cost more when there are ten times as many, or more. Rounds differ by a tenth.
const GROWTH_MAX: f64 = 1.25;
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Names that a node answers to, each by a queue group.
const NAMES: [usize; 3] = [1, 100, 1_000];
const IN_FLIGHT: [usize; 4] = [1, 100, 1_000, 10_000];
const TEXTS: [usize; 3] = [1_000, 10_000, 100_000];

/// Of this process, in which all nodes are; the server is not among them.
const CPU_OF_A_CALL: Unit = Unit { name: "us of CPU for each call, lower is better", decimals: 1 };

/// Answers with what it is asked.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.repeat.v1", reply = u32, error = Rejection)]
struct Repeat {
    number: u32,
    text: String,
}

#[handler]
async fn repeat(asked: Repeat) -> Outcome<Repeat> {
    std::hint::black_box(asked.text);
    Ok(asked.number)
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let server = place.run(NatsServer::start())?;
    let scene = Scene { place, url: server.url() };
    scene.names(plan, report)?;
    scene.calls(plan, report)?;
    scene.keys(plan, report)?;
    scene.nodes(plan, report)?;
    scene.backlog(plan, report)
}

/// Where all nodes run, and their server.
struct Scene {
    place: NodeRuntime,
    url: String,
}

impl Scene {
    /// A node that sees only those of its namespace.
    fn start(&self, app: App, namespace: impl Into<String>) -> Result<Node, BoxError> {
        let (url, mut config) = (self.url.clone(), Config::default());
        config.namespace = namespace.into();
        self.place.run(async move {
            let transport = Transport::connect(url).await?;
            let node = app.config(config).stores(transport.stores()).transport(transport).start().await?;
            node.ready(READY_WITHIN).await?;
            Ok(node)
        })
    }

    fn client(&self, namespace: impl Into<String>) -> Result<Node, BoxError> {
        self.start(App::new("client").node("client").discover_in(&[]), namespace)
    }

    fn names(&self, plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
        let join = |names: usize| {
            let joining = queue_groups::join(self.url.clone(), format!("{names}-names"), names);
            self.place.run(joining)
        };
        let starts = NAMES.iter().map(|&names| {
            Side::new(names.to_string(), move |_| {
                let begun = Instant::now();
                let transport = join(names)?;
                let took = begun.elapsed();
                self.place.run(queue_groups::leave(transport));
                Ok(Sample::new(took.as_secs_f64() * 1e6 / names as f64))
            })
        });
        let figures = rounds::run(&plan.with_goal_rounds(), starts.collect())?;
        let unit = Unit { name: "us until all are served, for each name, lower is better", decimals: 0 };
        compare(report, "start of a node, by the commands that it serves", unit, &figures);
        let (mut nodes, mut sides) = (Vec::new(), Vec::new());
        for names in NAMES {
            let client = self.client(format!("{names}-names"))?;
            let calls = Calls(client.mediator());
            nodes.push((join(names)?, client));
            let load = load(64, TEXT_BYTES);
            sides.push(Side::new(names.to_string(), move |time| self.measure(&calls, Load { time, ..load })));
        }
        let figures = rounds::run(&plan.with_goal_rounds(), sides)?;
        compare(report, "calls, by the commands that the answering node serves", CPU_OF_A_CALL, &figures);
        Ok(())
    }

    fn calls(&self, plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
        let _node = self.start(App::new("repeats").node("repeats").function(repeat), "calls")?;
        let client = self.client("calls")?;
        let calls = &Calls(client.mediator());
        let side = |name: usize, load: Load, per: f64| {
            Side::new(name.to_string(), move |time| {
                let sample = self.measure(calls, Load { time, ..load })?;
                Ok(Sample { figure: sample.figure / per, ..sample })
            })
        };
        let sides = IN_FLIGHT.map(|in_flight| side(in_flight, load(in_flight, TEXT_BYTES), 1.0));
        let figures = rounds::run(&plan.with_goal_rounds(), sides.into())?;
        compare(report, "calls, by how many are in flight", CPU_OF_A_CALL, &figures);
        let sides = TEXTS.map(|bytes| side(bytes, load(16, bytes), bytes as f64 / 1e3));
        let figures = rounds::run(&plan.with_goal_rounds(), sides.into())?;
        let unit = Unit { name: "us of CPU for each KB, lower is better", decimals: 2 };
        compare(report, "calls, by their bytes", unit, &figures);
        Ok(())
    }

    /// The figure is CPU time per call.
    fn measure(&self, calls: &impl Caller, load: Load) -> Result<Sample, BoxError> {
        let (calls, cpu) = (calls.clone(), cpu_time());
        let calls = self.place.run(async move { drive(&calls, load).await })?.requests;
        Ok(Sample::new((cpu_time() - cpu).as_secs_f64() * 1e6 / calls as f64))
    }
}

fn load(in_flight: usize, text_bytes: usize) -> Load {
    Load { in_flight, text_bytes, time: Duration::ZERO, rate: None }
}

/// One among most, beside one among the next fewer: among a handful, what is there once counts most.
fn compare(report: &mut Report, title: &str, unit: Unit, figures: &[Figures]) {
    report.table(title, unit, figures);
    if let [.., fewer, most] = figures {
        report.ratio(most, fewer, Goal::AtMost(GROWTH_MAX));
    }
}

#[derive(Clone)]
struct Calls(Mediator);

impl Caller for Calls {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        Ok(self.0.send(Repeat { number, text }).await?)
    }
}
