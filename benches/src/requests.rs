//! Request and reply over NATS: each contender is a program that answers, or several, and one that asks.

pub(crate) mod contender;
pub(crate) mod own;

use std::time::Duration;

use convoke_bench_driver::Load;
use convoke_testing::servers::NatsServer;

use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    plot::{Line, Plot},
    program::Program,
    report::{Goal, Report, Unit},
    rounds::{Figures, Sample, in_turn},
};
use contender::{Contender, Role};
use own::Library;

/// Before each measurement.
const WARM_UP: Duration = Duration::from_millis(100);

/// The requests in flight at which Convoke is to match each framework.
const GOAL_IN_FLIGHT: usize = 64;

/// What is asked, and how often at a time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    /// Nodes that answer.
    pub(crate) responders: usize,
    /// Bytes of a message's text; the message is 20 bytes longer in MessagePack.
    pub(crate) text_bytes: usize,
    pub(crate) in_flight: &'static [usize],
}

impl Shape {
    pub(crate) const SMALL: Self = Self { responders: 1, text_bytes: 108, in_flight: &[1, 64] };

    fn words(self, in_flight: usize) -> String {
        let Self { responders, text_bytes, .. } = self;
        let nodes = if responders == 1 { "one node".to_owned() } else { format!("{responders} nodes") };
        format!("request and reply with {nodes}, {} bytes, {in_flight} in flight", text_bytes + 20)
    }
}

/// What the goals are about: the runtime that `#[tokio::main]` makes.
fn own() -> Result<Vec<Contender>, BoxError> {
    Ok(vec![
        Contender::own("Convoke", Library::Convoke, Flavor::MultiThread)?,
        Contender::own("async-nats", Library::AsyncNats, Flavor::MultiThread)?,
        Contender::own("async-nats, one thread", Library::AsyncNats, Flavor::CurrentThread)?,
        Contender::own("async_nats::service", Library::AsyncNatsService, Flavor::MultiThread)?,
    ])
}

pub(crate) fn beside_async_nats(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let mut contenders = own()?;
    contenders.push(Contender::own("the same steps by hand", Library::ByHand, Flavor::MultiThread)?);
    let (shape, goals) = (Shape::SMALL, [Goal::AtMost(1.15), Goal::AtLeast(0.95)]);
    let tables = run(&plan.with_goal_rounds(), shape, &contenders)?;
    for ((figures, &in_flight), goal) in tables.iter().zip(shape.in_flight).zip(goals) {
        report.table(&format!("{}, beside the raw client", shape.words(in_flight)), unit(in_flight), figures);
        if let [ours, raw, one_thread, _, by_hand] = &figures[..] {
            report.ratio(ours, raw, goal);
            report.ratio(ours, one_thread, Goal::None);
            report.ratio(ours, by_hand, Goal::None);
        }
    }
    Ok(())
}

fn unit(in_flight: usize) -> Unit {
    if in_flight == 1 {
        Unit { name: "p50 in us, lower is better", decimals: 1 }
    } else {
        Unit { name: "requests/s, higher is better", decimals: 0 }
    }
}

/// Beside all that could be had, in all shapes.
pub(crate) fn beside_all(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let small = Shape { in_flight: &[1, 16, GOAL_IN_FLIGHT, 256], ..Shape::SMALL };
    let shapes = [small, Shape { text_bytes: 4076, ..small }, Shape { responders: 3, ..small }];
    for (index, shape) in shapes.into_iter().enumerate() {
        let mut contenders = own()?;
        if index == 0 {
            contenders.truncate(1); // the raw clients have their own tables for this shape
        }
        contenders.extend(Contender::peers());
        contenders.retain(|contender| contender.shares_requests || shape.responders == 1);
        let mut tables = run(plan, Shape { in_flight: &[1, 16, 256], ..shape }, &contenders)?;
        let with_goal = Shape { in_flight: &[GOAL_IN_FLIGHT], ..shape };
        tables.insert(2, run(&plan.with_goal_rounds(), with_goal, &contenders)?.remove(0));
        tell(report, shape, &contenders, &tables);
        if index == 0 {
            plot(report, shape, &tables);
        }
    }
    Ok(())
}

/// By the load of so many callers, and by a rate that does not wait for answers: who only waits for their own answer does not see how
/// long a queue has become.
pub(crate) fn open_loop(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    const RATES: [u32; 5] = [2_000, 5_000, 10_000, 20_000, 40_000];
    const WAITING_MAX: usize = 10_000;
    let contenders = &own()?[..2];
    let office = NodeRuntime::new(Flavor::MultiThread)?;
    let server = office.run(NatsServer::start())?;
    let mut lines: Vec<Line> = contenders
        .iter()
        .map(|contender| Line { name: format!("{}, begun at a rate", contender.name), points: Vec::new() })
        .collect();
    for rate in RATES {
        let mut figures: Vec<_> = contenders.iter().map(|contender| Figures::new(&contender.name)).collect();
        let measured = (0..plan.rounds).try_for_each(|round| {
            in_turn(round, contenders.len()).try_for_each(|place| {
                let mut pair = Pair::start(&contenders[place], Shape::SMALL, &server.url())?;
                let load = pair.load(WAITING_MAX, plan.time());
                let mut sample = pair.measure(Load { rate: Some(rate), ..load })?;
                sample.figure = sample.latency.map_or(f64::NAN, |latency| latency.p99_us);
                figures[place].samples.push(sample);
                Ok::<_, BoxError>(())
            })
        });
        if let Err(error) = measured {
            println!("\n{rate} a second are more than this machine takes: {error}");
            break;
        }
        let title = format!("request and reply, open loop, {rate} requests a second");
        report.table(&title, Unit { name: "p99 in us, lower is better", decimals: 0 }, &figures);
        report.ratio(&figures[0], &figures[1], Goal::None);
        for (line, figures) in lines.iter_mut().zip(&figures) {
            line.points.push((f64::from(rate), figures.median()));
        }
    }
    let tables = run(plan, Shape { in_flight: &[2, 4, 8, 16, 64], ..Shape::SMALL }, contenders)?;
    for (place, contender) in contenders.iter().enumerate() {
        let point = |figures: &Vec<Figures>| (figures[place].median(), figures[place].p99_us());
        let points = tables.iter().map(point).collect();
        lines.push(Line {
            name: format!("{}, one after the other by 2 to 64 callers", contender.name),
            points,
        });
    }
    report.plot(Plot {
        file: "open-loop",
        title: "99th percentile latency".to_owned(),
        x: "requests a second",
        y: "us",
        lines,
    });
    Ok(())
}

/// What it costs to be looked at.
pub(crate) fn observed(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let shape = Shape { in_flight: &[64], ..Shape::SMALL };
    let contenders = [
        Contender::own(
            "Convoke, measured and traced, nothing sampled",
            Library::ConvokeObserved,
            Flavor::MultiThread,
        )?,
        Contender::own("Convoke without an SDK", Library::Convoke, Flavor::MultiThread)?,
    ];
    let figures = run(&plan.with_goal_rounds(), shape, &contenders)?.remove(0);
    report.table(&format!("{}, with telemetry", shape.words(64)), unit(64), &figures);
    report.ratio(&figures[0], &figures[1], Goal::AtLeast(0.97));
    Ok(())
}

/// Measures all contenders in all rounds, and returns the figures of each number in flight.
pub(crate) fn run(
    plan: &Plan,
    shape: Shape,
    contenders: &[Contender],
) -> Result<Vec<Vec<Figures>>, BoxError> {
    let office = NodeRuntime::new(Flavor::MultiThread)?;
    let server = office.run(NatsServer::start())?;
    let names = || contenders.iter().map(|contender| Figures::new(&contender.name)).collect();
    let mut tables: Vec<Vec<Figures>> = shape.in_flight.iter().map(|_| names()).collect();
    for round in 0..plan.rounds {
        for place in in_turn(round, contenders.len()) {
            // Each round has programs of its own: which thread polls the socket is decided early, and makes a fifth of the latency.
            let contender = &contenders[place];
            let measured = Pair::start(contender, shape, &server.url()).and_then(|mut pair| {
                let measure = |&in_flight| pair.measure(pair.load(in_flight, plan.time()));
                shape.in_flight.iter().map(measure).collect::<Result<Vec<_>, _>>()
            });
            match measured {
                Ok(samples) => {
                    tables
                        .iter_mut()
                        .zip(samples)
                        .for_each(|(figures, sample)| figures[place].samples.push(sample));
                }
                Err(error) if contender.is_peer => println!("{} failed: {error}", contender.name),
                Err(error) => return Err(error),
            }
        }
    }
    Ok(tables)
}

/// Adds a table for each number in flight, and compares Convoke, which is the first contender, with the frameworks.
fn tell(report: &mut Report, shape: Shape, contenders: &[Contender], tables: &[Vec<Figures>]) {
    for (figures, &in_flight) in tables.iter().zip(shape.in_flight) {
        report.table(&shape.words(in_flight), unit(in_flight), figures);
        if in_flight == GOAL_IN_FLIGHT {
            let frameworks = figures.iter().zip(contenders).filter(|(_, contender)| contender.is_peer);
            frameworks.for_each(|(framework, _)| report.ratio(&figures[0], framework, Goal::AtLeast(1.0)));
        }
    }
}

/// Throughput and latency of all contenders against the requests in flight.
fn plot(report: &mut Report, shape: Shape, tables: &[Vec<Figures>]) {
    let lines = |of: fn(&Figures, usize) -> f64| {
        let contenders = (0..tables[0].len()).filter(|&place| tables[0][place].is_measured());
        let line = |place: usize| Line {
            name: tables[0][place].name.clone(),
            points: shape
                .in_flight
                .iter()
                .zip(tables)
                .map(|(&x, table)| (x as f64, of(&table[place], x)))
                .collect(),
        };
        contenders.map(line).collect()
    };
    report.plot(Plot {
        file: "requests",
        title: "Request and reply over NATS, 128 bytes".to_owned(),
        x: "requests in flight",
        y: "requests a second",
        // The figure of one in flight is its time.
        lines: lines(
            |figures, in_flight| if in_flight == 1 { 1e6 / figures.median() } else { figures.median() },
        ),
    });
    report.plot(Plot {
        file: "latency",
        title: "99th percentile latency".to_owned(),
        x: "requests in flight",
        y: "us",
        lines: lines(|figures, _| figures.p99_us()),
    });
}

/// The programs of a contender.
struct Pair {
    responders: Vec<Program>,
    requester: Program,
    text_bytes: usize,
}

impl Pair {
    fn start(contender: &Contender, shape: Shape, url: &str) -> Result<Self, BoxError> {
        let responders =
            (0..shape.responders).map(|_| contender.start(Role::Respond, url)).collect::<Result<_, _>>()?;
        let requester = contender.start(Role::Request, url)?;
        Ok(Self { responders, requester, text_bytes: shape.text_bytes })
    }

    fn load(&self, in_flight: usize, time: Duration) -> Load {
        Load { in_flight, text_bytes: self.text_bytes, time, rate: None }
    }

    fn measure(&mut self, load: Load) -> Result<Sample, BoxError> {
        let processes: Vec<u32> = self.responders.iter().chain([&self.requester]).map(Program::id).collect();
        self.requester.drive("", Load { time: WARM_UP, ..load }, &[])?;
        self.requester.drive("", load, &processes)
    }
}
