//! A quiet tenant's jobs next to another tenant's backlog of the same command, and on an idle node. Each node has its own server.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use convoke::{App, Command, Mediator, Outcome, State, handler};
use convoke_testing::servers::NatsServer;
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::timeout};

use super::{enqueue_all, start};
use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit, median, number},
    rounds::{self, Sample, Side},
};

const RATIO_MAX: f64 = 2.0;
/// The jobs of the busy tenant. At its rate, they outlast any run.
const BACKLOG: u32 = 10_000;
/// The pause before each job of the quiet tenant, which keeps it below its rate.
const QUIET_PAUSE: Duration = Duration::from_millis(120);
/// A job that takes longer than this is stuck behind the backlog.
const STARTED_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.send-tenant-mail.v1")]
struct SendMail {
    is_measured: bool,
}

#[handler(rate_per_tenant = "10/s")]
async fn send_mail(mail: SendMail, State(started): State<Arc<Notify>>) -> Outcome<SendMail> {
    if mail.is_measured {
        started.notify_one();
    }
    Ok(())
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let (name, mut kept, mut sides) =
        (format!("next to {} jobs", number(BACKLOG.into(), 0)), Vec::new(), Vec::new());
    for (name, backlog) in [(&*name, BACKLOG), ("idle", 0)] {
        let (place, started) = (NodeRuntime::new(Flavor::MultiThread)?, Arc::new(Notify::new()));
        let server = place.run(NatsServer::start())?;
        let app = App::new("mail").node("n1").tenant("tenant").state(started.clone()).function(send_mail);
        let node = place.run(start(app, server.url()))?;
        let [busy, quiet] = ["busy", "quiet"].map(|tenant| node.mediator().with_header("tenant", tenant));
        place.run(enqueue_all(busy, backlog, |_| SendMail { is_measured: false }))?;
        kept.push((name, quiet, started, node, server, place));
    }
    for (name, quiet, started, .., place) in &kept {
        let latency =
            move |time| Ok(Sample::new(place.run(latency_us(quiet.clone(), started.clone(), time))?));
        sides.push(Side::new(*name, latency));
    }
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    let title = "a quiet tenant's job, from `enqueue` to the start of its handler";
    report.table(title, Unit { name: "median us, lower is better", decimals: 0 }, &sides);
    report.ratio(&sides[0], &sides[1], Goal::AtMost(RATIO_MAX));
    for (.., node, _server, place) in kept {
        place.run(node.stop());
    }
    Ok(())
}

async fn latency_us(quiet: Mediator, started: Arc<Notify>, time: Duration) -> Result<f64, BoxError> {
    let (end, mut latencies) = (Instant::now() + time, Vec::new());
    while latencies.is_empty() || Instant::now() < end {
        tokio::time::sleep(QUIET_PAUSE).await;
        let begun = Instant::now();
        quiet.enqueue(SendMail { is_measured: true }).await?;
        timeout(STARTED_WITHIN, started.notified())
            .await
            .map_err(|_| "a job is stuck behind another tenant's backlog")?;
        latencies.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(latencies))
}
