//! Commands to another service that are steps of a handler, beside the same commands sent.

use std::time::{Duration, Instant};

use convoke::{App, Command, Context, Mediator, Node, Outcome, handler, nats::Transport};
use convoke_testing::servers::NatsServer;
use serde::{Deserialize, Serialize};

use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit, median},
    rounds::{self, Sample, Side},
};

/// Commands of one handler's run.
const STEPS: u32 = 5;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.reserve.v1", reply = u32, idempotent)]
struct Reserve {
    number: u32,
}

#[handler]
async fn reserve(Reserve { number }: Reserve) -> Outcome<Reserve> {
    Ok(number)
}

/// Its handler reserves several times, and answers with the time that all of it took.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, Command)]
#[command(name = "bench.fulfil.v1", reply = Duration, idempotent)]
struct Fulfil {
    by_steps: bool,
}

#[handler]
async fn fulfil(Fulfil { by_steps }: Fulfil, cx: &Context) -> Outcome<Fulfil> {
    let begun = Instant::now();
    for number in 0..STEPS {
        if by_steps {
            cx.call(Reserve { number }).await??;
        } else {
            cx.mediator().send(Reserve { number }).await?;
        }
    }
    Ok(begun.elapsed())
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let [stock, orders] = [NodeRuntime::new(Flavor::MultiThread)?, NodeRuntime::new(Flavor::MultiThread)?];
    let server = orders.run(NatsServer::start())?;
    let _stock = stock.run(start(App::new("stock").node("n1").function(reserve), server.url()))?;
    let node = orders.run(start(App::new("orders").node("n2").function(fulfil), server.url()))?;
    let measure = |by_steps, time| orders.run(measure(node.mediator(), Fulfil { by_steps }, time));
    let sides = vec![
        Side::new("cx.call", |time| measure(true, time)),
        Side::new("send", |time| measure(false, time)),
    ];
    let sides = rounds::run(plan, sides)?;
    let title = "idempotent commands to another service, one after another, with NATS alone";
    report.table(title, Unit { name: "us per command, lower is better", decimals: 0 }, &sides);
    report.ratio(&sides[0], &sides[1], Goal::None);
    Ok(())
}

async fn start(app: App, url: String) -> Result<Node, BoxError> {
    let transport = Transport::connect(url).await?;
    let node = app.stores(transport.stores()).transport(transport).start().await?;
    node.ready(Duration::from_secs(10)).await?;
    Ok(node)
}

async fn measure(mediator: Mediator, fulfil: Fulfil, time: Duration) -> Result<Sample, BoxError> {
    let (begun, mut figures) = (Instant::now(), Vec::new());
    while begun.elapsed() < time {
        let took = mediator.send(fulfil).await?;
        figures.push(took.as_secs_f64() * 1e6 / f64::from(STEPS));
    }
    Ok(Sample::new(median(figures)))
}
