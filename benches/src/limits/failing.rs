//! A healthy tenant's jobs next to another tenant's failing jobs of the same command. Each node has its own process and servers.

use std::{
    cell::RefCell,
    process::Command as Process,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use convoke::{App, Command, Context, Failure, Outcome, State, handler, nats, redis};
use convoke_bench_driver::answer_lines;
use convoke_testing::servers::{NatsServer, RedisServer};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::sleep};

use super::{
    backlog::{compare, latency_us},
    enqueue_all, start, start_with,
};
use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    program::Program,
    report::Report,
};

const LATENCY_RATIO_MAX: f64 = 2.0;
/// The measurement starts when every job has failed this often. The retries of each are then about 20 s apart.
const ATTEMPTS_BEFORE: u32 = 8;
const FAILED_WITHIN: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.deliver.v1")]
struct Deliver {
    fails: bool,
}

#[derive(Default)]
struct Progress {
    started: Notify,
    failed: AtomicU32,
}

#[handler]
async fn deliver(job: Deliver, cx: &Context, State(progress): State<Arc<Progress>>) -> Outcome<Deliver> {
    if job.fails {
        progress.failed.fetch_add((cx.attempt() == ATTEMPTS_BEFORE).into(), Ordering::Relaxed);
        return Err(Failure::fault("the endpoint is down"));
    }
    progress.started.notify_one();
    Ok(())
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let (place, jobs) = (NodeRuntime::new(Flavor::MultiThread)?, plan.backlog / 10);
    let spawn = || {
        let (nats, redis) = (place.run(NatsServer::start())?, place.run(RedisServer::start())?);
        let node = Program::start(Process::new(std::env::current_exe()?).args([
            "failing-node",
            &nats.url(),
            &redis.url(),
        ]))?;
        Ok::<_, BoxError>((node, (nats, redis)))
    };
    let ((mut loaded, servers), (idle, _servers)) = (spawn()?, spawn()?);
    let importer =
        place.run(start(App::new("importer").node("importer").discover_in(&[]), servers.0.url()))?;
    place.run(enqueue_all(importer.mediator().with_header("tenant", "dead"), jobs, |_| Deliver {
        fails: true,
    }))?;
    place.run(importer.stop());
    loaded.ask(&format!("failed {jobs}"), FAILED_WITHIN)?;
    compare(
        plan,
        report,
        &[loaded, idle].map(RefCell::new),
        jobs,
        (", while those jobs fail", LATENCY_RATIO_MAX),
    )
}

/// Runs the measured node. It waits for `failed JOBS`, and prints the median latency for a number of milliseconds.
pub(crate) fn run_node(nats: String, redis: String) -> Result<(), BoxError> {
    Flavor::MultiThread.runtime()?.block_on(async {
        let (progress, stores) = (Arc::new(Progress::default()), redis::Stores::connect(redis).await?);
        let app = App::new("hooks").node("n1").edition(2027).tenant("tenant").state(progress.clone());
        let node = start_with(app.function(deliver), nats::Config::new(nats), |_| stores.into()).await?;
        answer_lines(|line| {
            let (mediator, progress) = (node.mediator().with_header("tenant", "good"), progress.clone());
            async move {
                if let Some(jobs) = line.strip_prefix("failed ") {
                    let jobs: u32 = jobs.parse()?;
                    while progress.failed.load(Ordering::Relaxed) < jobs {
                        sleep(Duration::from_millis(100)).await;
                    }
                    return Ok(jobs.to_string());
                }
                let time = Duration::from_millis(line.parse()?);
                Ok(latency_us(&mediator, Deliver { fails: false }, &progress.started, time)
                    .await?
                    .to_string())
            }
        })
        .await
    })
}
