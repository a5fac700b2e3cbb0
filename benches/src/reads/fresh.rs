//! A fresh query to another node's view, next to the same query without `fresh`. NATS is the broker and the stores.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use convoke::{App, Handled, Mediator, Outcome, Query, State, handler};
use convoke_bench_driver::{Caller, Echo, Load, drive};
use convoke_testing::servers::NatsServer;
use serde::{Deserialize, Serialize};

use super::{Deposited, deposit};
use crate::{
    BoxError, Plan,
    idempotent::measure,
    limits::start,
    message::{Happened, TEXT_BYTES},
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit},
    rounds::{self, Sample, Side},
};

const LATENCY_RATIO_MAX: f64 = 2.5;
const EVENTS: u32 = 1000;

#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "bench.total.v1", reply = (Echo, u32))]
struct Total(Echo);

#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "bench.fresh-total.v1", reply = (Echo, u32))]
struct FreshTotal(Echo);

#[handler(view)]
async fn add_up(event: Deposited, State(cents): State<Arc<AtomicU32>>) -> Handled {
    cents.fetch_add(event.cents, Ordering::Relaxed);
    Ok(())
}

#[handler]
async fn total(Total(echo): Total, State(cents): State<Arc<AtomicU32>>) -> Outcome<Total> {
    Ok((echo, cents.load(Ordering::Relaxed)))
}

#[handler(fresh)]
async fn fresh_total(
    FreshTotal(echo): FreshTotal,
    State(cents): State<Arc<AtomicU32>>,
) -> Outcome<FreshTotal> {
    Ok((echo, cents.load(Ordering::Relaxed)))
}

#[derive(Clone)]
struct Asker {
    mediator: Mediator,
    is_fresh: bool,
}

impl Caller for Asker {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let echo = Echo { number, text };
        let (echo, cents) = if self.is_fresh {
            self.mediator.query(FreshTotal(echo)).await?
        } else {
            self.mediator.query(Total(echo)).await?
        };
        if cents == EVENTS {
            Ok(echo.number)
        } else {
            Err(format!("the view has {cents} of {EVENTS} events").into())
        }
    }
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let (asking, replying) = (NodeRuntime::new(Flavor::MultiThread)?, NodeRuntime::new(Flavor::MultiThread)?);
    let server = asking.run(NatsServer::start())?;
    let app = App::new("totals").node("n1").state(Arc::new(AtomicU32::new(0)));
    let _replier =
        replying.run(start(app.function(add_up).function(total).function(fresh_total), server.url()))?;
    let caller = asking.run(start(App::new("asking").node("n2").discover_in(&[]), server.url()))?;
    let [fresh, plain] = [true, false].map(|is_fresh| Asker { mediator: caller.mediator(), is_fresh });
    asking.run(prepare(fresh.clone()))?;

    let sides = vec![
        Side::new("fresh", |time| asking.run(latency(fresh.clone(), time))),
        Side::new("plain", |time| asking.run(latency(plain.clone(), time))),
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    report.table(
        "a query to a view, 1 in flight",
        Unit { name: "median us, lower is better", decimals: 0 },
        &sides,
    );
    report.ratio(&sides[0], &sides[1], Goal::AtMost(LATENCY_RATIO_MAX));

    let sides = vec![
        Side::new("fresh", |time| measure(&asking, &fresh, time)),
        Side::new("plain", |time| measure(&asking, &plain, time)),
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    report.table(
        "a query to a view, 64 in flight",
        Unit { name: "queries/s, higher is better", decimals: 0 },
        &sides,
    );
    report.ratio(&sides[0], &sides[1], Goal::None);
    Ok(())
}

/// Fills the view. The stream ends with an event of another name, as it does in a system with several services.
async fn prepare(fresh: Asker) -> Result<(), BoxError> {
    deposit(fresh.mediator.clone(), EVENTS).await?;
    fresh.mediator.publish(Happened { number: 0, text: String::new() }).await?;
    fresh.call(0, String::new()).await.map(drop)
}

async fn latency(asker: Asker, time: Duration) -> Result<Sample, BoxError> {
    let load = Load { in_flight: 1, text_bytes: TEXT_BYTES, time, rate: None };
    Ok(Sample::new(drive(&asker, load).await?.p50_us))
}
