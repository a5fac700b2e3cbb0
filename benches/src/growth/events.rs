use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use convoke::{App, Event, Handled, Mediator, State, handler};
use convoke_bench_driver::{Caller, Load, drive};
use serde::{Deserialize, Serialize};

use super::{Scene, compare, load};
use crate::{
    BoxError, Plan,
    report::{Report, Unit},
    rounds::{self, Sample, Side, cpu_time},
};

const KEYS: [u32; 3] = [1, 1_000, 100_000];
const NODES: [usize; 3] = [1, 3, 10];
const BACKLOGS: [usize; 2] = [10_000, 200_000];
/// Events that are published and not confirmed.
const WINDOW: usize = 256;
const WAIT_MAX: Duration = Duration::from_secs(60);
const CPU_OF_A_DELIVERY: Unit = Unit { name: "us of CPU for each delivery, lower is better", decimals: 1 };

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "bench.changed.v1", key = thing)]
struct Changed {
    thing: u32,
    number: u32,
}

type Count = Arc<AtomicU64>;

#[handler(group = "changes")]
async fn by_one_node(changed: Changed, State(count): State<Count>) -> Handled {
    count.fetch_add(u64::from(changed.number.min(1)), Ordering::Relaxed);
    Ok(())
}

#[handler]
async fn by_each_node(changed: Changed, State(count): State<Count>) -> Handled {
    count.fetch_add(u64::from(changed.number.min(1)), Ordering::Relaxed);
    Ok(())
}

/// From the beginning of the stream, at every start.
#[handler(view)]
async fn by_a_view(changed: Changed, State(count): State<Count>) -> Handled {
    count.fetch_add(u64::from(changed.number.min(1)), Ordering::Relaxed);
    Ok(())
}

/// Publishes events of so many keys in turn.
#[derive(Clone)]
struct Changes {
    mediator: Mediator,
    keys: u32,
}

impl Caller for Changes {
    async fn call(&self, number: u32, _text: String) -> Result<u32, BoxError> {
        self.mediator.publish(Changed { thing: number % self.keys, number }).await?;
        Ok(number)
    }
}

impl Scene {
    pub(super) fn keys(&self, plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
        let count = Count::default();
        let _node = self
            .start(App::new("keyed").node("keyed").function(by_one_node).state(Arc::clone(&count)), "keys")?;
        let client = self.client("keys")?;
        let sides = KEYS.map(|keys| {
            let (changes, count) = (Changes { mediator: client.mediator(), keys }, &count);
            Side::new(keys.to_string(), move |time| self.deliveries(&changes, count, 1, time))
        });
        let figures = rounds::run(&plan.with_goal_rounds(), sides.into())?;
        compare(report, "events in the order of their keys, by keys", CPU_OF_A_DELIVERY, &figures);
        Ok(())
    }

    pub(super) fn nodes(&self, plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
        let (mut nodes, mut sides) = (Vec::new(), Vec::new());
        for size in NODES {
            let (namespace, count) = (format!("{size}-nodes"), Count::default());
            for id in 0..size {
                let app = App::new("each").node(format!("n{id}")).function(by_each_node);
                nodes.push(self.start(app.state(Arc::clone(&count)), &namespace)?);
            }
            let client = self.client(&namespace)?;
            let changes = Changes { mediator: client.mediator(), keys: 1_000 };
            nodes.push(client);
            sides
                .push(Side::new(size.to_string(), move |time| self.deliveries(&changes, &count, size, time)));
        }
        let figures = rounds::run(&plan.with_goal_rounds(), sides)?;
        compare(report, "events to each node, by nodes", CPU_OF_A_DELIVERY, &figures);
        Ok(())
    }

    /// Publishes for so long and waits until each node has handled all. The figure is CPU time per delivery.
    fn deliveries(
        &self,
        changes: &Changes,
        count: &Count,
        nodes: usize,
        time: Duration,
    ) -> Result<Sample, BoxError> {
        let (changes, count, before, cpu) =
            (changes.clone(), Arc::clone(count), count.load(Ordering::Relaxed), cpu_time());
        let deliveries = self.place.run(async move {
            let events = drive(&changes, Load { time, ..load(WINDOW, 0) }).await?.requests;
            let deliveries = events * nodes;
            handled(&count, before + deliveries as u64).await?;
            Ok::<_, BoxError>(deliveries)
        })?;
        Ok(Sample::new((cpu_time() - cpu).as_secs_f64() * 1e6 / deliveries as f64))
    }

    /// A view reads all events that the stream has before its node is ready.
    pub(super) fn backlog(&self, plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
        for events in BACKLOGS {
            let client = self.client(format!("{events}-events"))?;
            let changes = Changes { mediator: client.mediator(), keys: 1_000 };
            self.place.run(async move { publish(&changes, events).await })?;
        }
        let sides = BACKLOGS.map(|events| {
            Side::new(events.to_string(), move |_| {
                let (count, begun) = (Count::default(), Instant::now());
                let app = App::new("late").node("late").function(by_a_view).state(Arc::clone(&count));
                let node = self.start(app, format!("{events}-events"))?;
                let took = begun.elapsed();
                self.place.run(node.stop());
                if count.load(Ordering::Relaxed) < events as u64 {
                    return Err(format!("ready with {count:?} of {events} events").into());
                }
                Ok(Sample::new(took.as_secs_f64() * 1e6 / events as f64))
            })
        });
        let figures = rounds::run(&plan.with_goal_rounds(), sides.into())?;
        let unit = Unit { name: "us until it is ready, for each event, lower is better", decimals: 1 };
        compare(report, "start of a node with a view, by events in the stream", unit, &figures);
        Ok(())
    }
}

/// At least so many.
async fn publish(changes: &Changes, events: usize) -> Result<(), BoxError> {
    let mut published = 0;
    while published < events {
        let load = Load { time: Duration::from_millis(100), ..load(WINDOW, 0) };
        published += drive(changes, load).await?.requests;
    }
    Ok(())
}

async fn handled(count: &Count, expected: u64) -> Result<(), BoxError> {
    let until = Instant::now() + WAIT_MAX;
    while count.load(Ordering::Relaxed) < expected {
        if Instant::now() > until {
            return Err(format!("{count:?} of {expected} deliveries after {WAIT_MAX:?}").into());
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}
