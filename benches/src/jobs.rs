//! Inspecting jobs: the state of one, and the first page of many. NATS is the broker and the stores.

pub(crate) mod waiting;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use convoke::{App, Command, Context, Event, Mediator, Node, Outcome, State, handler, job::JobState, nats};
use convoke_testing::servers::NatsServer;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use crate::{
    BoxError, Plan,
    limits::{enqueue_all, start, start_with},
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit, median, number},
    rounds::{self, Sample, Side},
};

const STATE_RATIO_MAX: f64 = 1.2;
const LISTING_RATIO_MAX: f64 = 2.0;
/// The workflows on a page, as `convoke jobs list` asks for them.
const PAGE: usize = 20;
const SUSPENDED_WITHIN: Duration = Duration::from_mins(15);
const MICROSECONDS: Unit = Unit { name: "median us, lower is better", decimals: 0 };

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.quote.v1", reply = u32, idempotent)]
struct Quote;

#[handler]
async fn quote(_: Quote) -> Outcome<Quote> {
    Ok(42)
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "bench.await-approval.v1")]
struct AwaitApproval {
    number: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "bench.approved.v1", key = number)]
struct Approved {
    number: u32,
}

#[handler]
async fn await_approval(
    AwaitApproval { number }: AwaitApproval,
    cx: &Context,
    State(reached): State<Arc<watch::Sender<u32>>>,
) -> Outcome<AwaitApproval> {
    let approved = cx.wait::<Approved>(number, Duration::from_hours(24)).await;
    reached.send_modify(|reached| *reached += 1);
    approved?;
    Ok(())
}

pub(crate) fn state(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    const KEY: &str = "quote-1";
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let server = place.run(NatsServer::start())?;
    let node = place.run(start(App::new("quotes").node("n1").function(quote), server.url()))?;
    let send =
        |mediator: Mediator| async move { Ok(mediator.send(Quote).idempotency_key(KEY).await.map(drop)?) };
    let state = |mediator: Mediator| async move {
        match mediator.job::<Quote>(KEY).state().await? {
            JobState::Done(Ok(_)) => Ok(()),
            _ => Err("the job is not done".into()),
        }
    };
    place.run(send(node.mediator()))?;
    let sides = vec![
        Side::new("state", |time| place.run(latency(node.mediator(), time, state))),
        Side::new("a repeated send", |time| place.run(latency(node.mediator(), time, send))),
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    report.table("the stored reply of a job", MICROSECONDS, &sides);
    report.ratio(&sides[0], &sides[1], Goal::AtMost(STATE_RATIO_MAX));
    Ok(())
}

pub(crate) fn listing(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let counts = [plan.backlog, (plan.backlog / 100).max(2 * PAGE as u32)];
    let servers = [place.run(NatsServer::start())?, place.run(NatsServer::start())?];
    let many = place.run(suspend(servers[0].url(), counts[0]))?;
    let few = place.run(suspend(servers[1].url(), counts[1]))?;
    let first_page = |mediator: Mediator| async move {
        match mediator.jobs().waiting(None, 0, PAGE).await?.workflows.len() {
            PAGE => Ok(()),
            listed => Err(format!("the first page has {listed} workflows").into()),
        }
    };
    let name = |count: u32| format!("{} waiting", number(count.into(), 0));
    let sides = vec![
        Side::new(name(counts[0]), |time| place.run(latency(many.mediator(), time, first_page))),
        Side::new(name(counts[1]), |time| place.run(latency(few.mediator(), time, first_page))),
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    report.table("the first page of waiting workflows", MICROSECONDS, &sides);
    report.ratio(&sides[0], &sides[1], Goal::AtMost(LISTING_RATIO_MAX));
    Ok(())
}

/// Starts a node, and returns when this many of its workflows have reached their wait.
async fn suspend(url: String, count: u32) -> Result<Node, BoxError> {
    let (reached, mut watched) = watch::channel(0_u32);
    let app = App::new("approvals")
        .node("n1")
        .state(Arc::new(reached))
        .awaits::<Approved>()
        .function(await_approval);
    let mut config = nats::Config::new(url);
    config.jobs.scheduled_max = config.jobs.scheduled_max.max(2 * u64::from(count));
    let node = start_with(app, config, |stores| stores).await?;
    enqueue_all(node.mediator(), count, |number| AwaitApproval { number }).await?;
    let all = timeout(SUSPENDED_WITHIN, watched.wait_for(|reached| *reached >= count)).await;
    all.map_err(|_| format!("{count} workflows did not begin to wait within {SUSPENDED_WITHIN:?}"))??;
    Ok(node)
}

/// The median time of a call, one at a time.
async fn latency<F>(
    mediator: Mediator,
    time: Duration,
    call: impl Fn(Mediator) -> F,
) -> Result<Sample, BoxError>
where
    F: Future<Output = Result<(), BoxError>>,
{
    let (end, mut latencies) = (Instant::now() + time, Vec::new());
    while Instant::now() < end {
        let begun = Instant::now();
        call(mediator.clone()).await?;
        latencies.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    Ok(Sample::new(median(latencies)))
}
