//! Events over JetStream: one publisher with a bounded window, three durable consumers that each have every event, or one that three
//! nodes share. Each event is acknowledged by itself. Every node of Convoke and async-nats has a runtime and a connection of its own, in
//! this process; those of RustStream are processes.

mod ours;
mod raw;
mod records;
mod ruststream;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use convoke_bench_driver::{Caller, Load, drive};
use convoke_testing::servers::NatsServer;
use tokio::time::{Instant, sleep};

use ours::Inbox;
use raw::Form;
use records::Design;

use crate::{
    BoxError, Plan,
    message::{Happened, TEXT_BYTES},
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit},
    rounds::{self, Sample, Side, cpu_time},
};

const NODES: usize = 3;
/// Events that are published and not confirmed.
const WINDOW: usize = 256;
/// How often it is looked whether all events have come.
const LOOK: Duration = Duration::from_millis(1);
/// How long the nodes may take for what was published.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The share of the events of raw consumers that is left at least, and that with an inbox on the server.
const RATIO_MIN: f64 = 0.85;
const INBOX_RATIO_MIN: f64 = 0.75;
/// The share of the same claims by hand that a group reaches at least.
const GROUP_RATIO_MIN: f64 = 0.75;
const UNIT: Unit = Unit { name: "events/s until the last one is handled, higher is better", decimals: 0 };

/// Who gets an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Audience {
    EachNode,
    /// One node of the three.
    Group,
    /// The node that has the event's key.
    GroupByKey,
}

impl Audience {
    /// Whether so many events have come to all that they are for.
    fn has(self, events: u64, before: [u64; NODES], now: [u64; NODES]) -> bool {
        let mut handled = now.iter().zip(before).map(|(now, before)| now - before);
        match self {
            Self::EachNode => handled.all(|handled| handled >= events),
            Self::Group | Self::GroupByKey => handled.sum::<u64>() >= events,
        }
    }

    /// The durable consumer from which a node takes events.
    fn consumer(self, node: usize) -> String {
        match self {
            Self::EachNode => format!("n{node}"),
            Self::Group | Self::GroupByKey => "three".to_owned(),
        }
    }

    fn load(time: Duration) -> Load {
        Load { in_flight: WINDOW, text_bytes: TEXT_BYTES, time, rate: None }
    }
}

/// Events that each node has handled.
#[derive(Debug, Clone, Default)]
struct Counts([Arc<Count>; NODES]);

/// What one node counts, in a place of its own so that no cores share it.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Count(AtomicU64);

impl Count {
    fn add(&self, event: &Happened) {
        std::hint::black_box(event.number);
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Counts {
    fn now(&self) -> [u64; NODES] {
        self.0.each_ref().map(|count| count.0.load(Ordering::Relaxed))
    }
}

/// To three nodes.
pub(crate) fn to_each_node(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let (audience, place) = (Audience::EachNode, NodeRuntime::new(Flavor::MultiThread)?);
    let server = place.run(NatsServer::start())?;
    let ours = ours::Nodes::start(&server.url(), audience, Inbox::Here)?;
    let durable = ours::Nodes::start(&server.url(), audience, Inbox::OnServer)?;
    let mut sides = vec![
        Side::new("Convoke", |time| ours.measure(time)),
        Side::new("Convoke, inbox on the server", |time| durable.measure(time)),
    ];
    sides.extend(others(&server.url(), audience)?);
    let figures = rounds::run(&plan.with_goal_rounds(), sides)?;
    report.table("events to three nodes over JetStream", UNIT, &figures);
    report.ratio(&figures[0], &figures[2], Goal::AtLeast(RATIO_MIN));
    report.ratio(&figures[0], &figures[3], Goal::None);
    report.ratio(&figures[1], &figures[2], Goal::AtLeast(INBOX_RATIO_MIN));
    Ok(())
}

/// To one of three nodes.
pub(crate) fn to_a_group(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let (audience, place) = (Audience::Group, NodeRuntime::new(Flavor::MultiThread)?);
    let server = place.run(NatsServer::start())?;
    let ours = ours::Nodes::start(&server.url(), audience, Inbox::OnServer)?;
    let mut sides = vec![Side::new("Convoke, claims on the server", |time| ours.measure(time))];
    sides.extend(others(&server.url(), audience)?);
    let figures = rounds::run(plan, sides)?;
    report.table("events to a group of three nodes over JetStream", UNIT, &figures);
    report.note(
        "Only Convoke and the claims by hand record events. The events have no key, so no order is kept.",
    );
    figures[1..3].iter().for_each(|theirs| report.ratio(&figures[0], theirs, Goal::None));
    Ok(())
}

/// To one of three nodes, which divide the keys among them.
pub(crate) fn to_a_group_by_key(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let server = place.run(NatsServer::start())?;
    let ours = ours::Nodes::start(&server.url(), Audience::GroupByKey, Inbox::OnServer)?;
    let mut sides = vec![Side::new("Convoke", |time| ours.measure(time))];
    sides.extend(raw_sides(&server.url(), Audience::Group, [Form::Recorded(Design::Claims)])?);
    let figures = rounds::run(&plan.with_goal_rounds(), sides)?;
    report.table("keyed events to a group of three nodes over JetStream", UNIT, &figures);
    report
        .note("Both write two records per event to a NATS bucket. Only Convoke keeps the order of each key.");
    report.ratio(&figures[0], &figures[1], Goal::AtLeast(GROUP_RATIO_MIN));
    Ok(())
}

/// The ways in which a group could record its events, each by hand.
pub(crate) fn group_designs(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let server = place.run(NatsServer::start())?;
    let forms = [Form::WithIds].into_iter().chain(Design::ALL.map(Form::Recorded));
    let sides = raw_sides(&server.url(), Audience::Group, forms)?;
    let figures = rounds::run(plan, sides)?;
    report.table("ways to record the events of a group on NATS", UNIT, &figures);
    figures[1..].iter().for_each(|design| report.ratio(design, &figures[0], Goal::None));
    Ok(())
}

fn raw_sides(
    url: &str,
    audience: Audience,
    forms: impl IntoIterator<Item = Form>,
) -> Result<Vec<Side<'static>>, BoxError> {
    let side = |form: Form| -> Result<_, BoxError> {
        let nodes = form.start(url, audience)?;
        Ok(Side::new(form.name(), move |time| nodes.measure(time)))
    };
    forms.into_iter().map(side).collect()
}

/// Only a group's steps by hand record events. The other sides may handle an event twice.
fn others(url: &str, audience: Audience) -> Result<Vec<Side<'static>>, BoxError> {
    let by_hand = match audience {
        Audience::EachNode => Form::ByHand,
        Audience::Group | Audience::GroupByKey => Form::Recorded(Design::Claims),
    };
    let mut sides = raw_sides(url, audience, [Form::WithIds, by_hand, Form::Bare])?;
    if let Some(mut ruststream) = ruststream::Nodes::start(url, audience)? {
        sides.push(Side::peer("RustStream with message ids", move |time| ruststream.measure(time)));
    }
    Ok(sides)
}

/// Publishes for so long, then waits until the nodes have handled everything.
fn measure(
    place: &NodeRuntime,
    publisher: &impl Caller,
    counts: &Counts,
    audience: Audience,
    time: Duration,
) -> Result<Sample, BoxError> {
    let (publisher, counts) = (publisher.clone(), counts.clone());
    place.run(async move {
        let before = counts.now();
        let (begun, cpu) = (Instant::now(), cpu_time());
        let published = drive(&publisher, Audience::load(time)).await?.requests as u64;
        let until = Instant::now() + WAIT_MAX;
        while !audience.has(published, before, counts.now()) {
            if Instant::now() > until {
                let now = counts.now();
                return Err(
                    format!("{published} were published, the nodes went from {before:?} to {now:?}").into()
                );
            }
            sleep(LOOK).await;
        }
        let (took, used) = (begun.elapsed(), cpu_time() - cpu);
        let cpu_us = used.as_secs_f64() * 1e6 / published as f64;
        Ok(Sample::new(published as f64 / took.as_secs_f64()).cpu_us(cpu_us))
    })
}
