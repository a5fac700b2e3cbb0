//! A command that stays in the process, beside a direct boxed call, the mediator of catga-core and a stack of tower services.

mod ours;
mod stack;

use std::{
    hint::black_box,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use convoke::{BoxFuture, Rejection};
use tokio::runtime::Builder;

use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    peers,
    report::{Goal, Report, Unit},
    rounds::{self, Sample, Side, thread_cpu_time},
};
use ours::Add;

/// What a `send` may cost in a single thread, beside catga-core: 130 ns where that takes 172.
const SEND_MAX: f64 = 0.76;
/// What a second thread that sends at the same time may cost the first one.
const SECOND_THREAD_MAX: f64 = 1.35;
/// Calls between two looks at the clock.
const BATCH: u64 = 10_000;
const UNIT: Unit = Unit { name: "ns of CPU per call, lower is better", decimals: 1 };

type Boxed = Box<dyn Fn(Add) -> BoxFuture<'static, Result<u64, Rejection>> + Send + Sync>;

/// Without behaviours.
pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::CurrentThread)?;
    let node = place.run(ours::start(0))?;
    let mediator = node.mediator();
    let boxed: Boxed = Box::new(|Add(number)| Box::pin(async move { Ok(number + 1) }));
    let sides = [1, 2].into_iter().flat_map(|threads| {
        let (mediator, boxed) = (&mediator, &boxed);
        let name = |who: &str| format!("{who}, {threads} thread{}", if threads == 1 { "" } else { "s" });
        let convoke = Side::new(name("Convoke"), move |time| {
            on_threads(threads, time, |time| {
                repeated(time, async |number| Ok(mediator.send(Add(number)).await?))
            })
        });
        let direct = Side::new(name("a direct boxed call"), move |time| {
            on_threads(threads, time, |time| {
                repeated(time, async |number| Ok(black_box(boxed)(Add(number)).await?))
            })
        });
        let catga = catga("0", threads).map(|measure| Side::peer(name("catga-core 0.2.0"), measure));
        [convoke, direct].into_iter().chain(catga)
    });
    let figures = rounds::run(&plan.with_goal_rounds(), sides.collect())?;
    report.table("send within the process", UNIT, &figures);
    let (one, two) = figures.split_at(figures.len() / 2);
    if let Some(catga) = one.get(2) {
        report.ratio(&one[0], catga, Goal::AtMost(SEND_MAX));
    }
    report.ratio(&two[0], &one[0], Goal::AtMost(SECOND_THREAD_MAX));
    Ok(())
}

/// With so many behaviours around the handler that only pass on.
pub(crate) fn with_behaviors(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::CurrentThread)?;
    for behaviors in [1, 4, 8] {
        let node = place.run(ours::start(behaviors))?;
        let mediator = node.mediator();
        let stack = stack::of(behaviors);
        let mut sides = vec![
            Side::new("Convoke", |time| {
                on_threads(1, time, |time| {
                    repeated(time, async |number| Ok(mediator.send(Add(number)).await?))
                })
            }),
            Side::new("a stack of tower services", |time| {
                on_threads(1, time, |time| {
                    repeated(time, async |number| stack::call(&stack, Add(number)).await)
                })
            }),
        ];
        sides.extend(catga(&behaviors.to_string(), 1).map(|measure| Side::peer("catga-core 0.2.0", measure)));
        let figures = rounds::run(plan, sides)?;
        report.table(&format!("send within the process, behaviours: {behaviors}"), UNIT, &figures);
        figures[1..].iter().for_each(|theirs| report.ratio(&figures[0], theirs, Goal::None));
    }
    Ok(())
}

/// An event to three handlers in the process.
pub(crate) fn publish(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::CurrentThread)?;
    let (node, handled) = place.run(ours::start_handlers())?;
    let mediator = node.mediator();
    let mut sides = vec![Side::new("Convoke", |time| {
        ours::publish_for(&place, &mediator, &handled, time).map(Sample::new)
    })];
    sides.extend(catga("publish", 1).map(|measure| Side::peer("catga-core 0.2.0", measure)));
    let figures = rounds::run(plan, sides)?;
    let unit = Unit { name: "ns of CPU per event, lower is better", decimals: 0 };
    report.table("publish to three handlers within the process", unit, &figures);
    report.note("catga-core only calls three functions. Convoke also queues and records the event.");
    figures[1..].iter().for_each(|theirs| report.ratio(&figures[0], theirs, Goal::None));
    Ok(())
}

/// It runs in a program of its own, because it asks for a newer Rust than this workspace.
fn catga(
    operation: &str,
    threads: usize,
) -> Option<impl FnMut(Duration) -> Result<Sample, BoxError> + use<>> {
    let ([program, catga], operation) = (peers::in_rust("catga-local")?, operation.to_owned());
    Some(move |time: Duration| {
        let [threads, time] = [threads.to_string(), time.as_millis().to_string()];
        let output = Command::new(&program).arg(&catga).args([&operation, &threads, &time]).output()?;
        let text = String::from_utf8(output.stdout)?;
        let figure = text.trim().parse().map_err(|_| format!("catga-core measured {text:?}"))?;
        Ok(Sample::new(figure))
    })
}

/// The mean of what each thread measured.
fn on_threads(
    threads: usize,
    time: Duration,
    measure: impl Fn(Duration) -> Result<f64, BoxError> + Sync,
) -> Result<Sample, BoxError> {
    let measure = &measure;
    let figures = thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(move || measure(time))).collect();
        running.into_iter().map(|thread| thread.join().expect("no panic")).collect::<Result<Vec<_>, _>>()
    })?;
    Ok(Sample::new(figures.iter().sum::<f64>() / threads as f64))
}

/// Nanoseconds of this thread's CPU time per call: what else runs on the machine counts less than by the clock.
fn repeated(time: Duration, call: impl AsyncFn(u64) -> Result<u64, BoxError>) -> Result<f64, BoxError> {
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        for number in 0..BATCH {
            black_box(call(black_box(number)).await?);
        }
        let (begun, cpu, mut calls) = (Instant::now(), thread_cpu_time(), 0);
        while begun.elapsed() < time {
            for number in 0..BATCH {
                black_box(call(black_box(number)).await?);
            }
            calls += BATCH;
        }
        Ok((thread_cpu_time() - cpu).as_nanos() as f64 / calls as f64)
    })
}
