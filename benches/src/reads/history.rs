//! The first page of one key's history in a full default stream, next to a stream of 10,000 events.

use std::time::Duration;

use convoke::{App, Event, Mediator, Node, nats};
use convoke_testing::servers::NatsServer;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::PUBLISHING_MAX;
use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit},
    rounds::{self, Sample, Side},
};

const RATIO_MAX: f64 = 3.0;
const FEW: usize = 10_000;
/// About a million events of this size fill the default stream.
const NOTE_BYTES: usize = 900;
const READY_WITHIN: Duration = Duration::from_mins(1);
const KEY: &str = "order-17";

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "bench.noted.v1", key = order)]
struct Noted {
    order: String,
    note: String,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let brokers = [place.run(NatsServer::start())?, place.run(NatsServer::start())?];
    let (full, few) =
        (place.run(filled(brokers[0].url(), true))?, place.run(filled(brokers[1].url(), false))?);
    let sides = vec![
        Side::new("a full default stream", |length| place.run(first_pages(full.mediator(), length))),
        Side::new("10,000 events", |length| place.run(first_pages(few.mediator(), length))),
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    report.table(
        "the first page of a key's history",
        Unit { name: "ms, lower is better", decimals: 1 },
        &sides,
    );
    report.ratio(&sides[0], &sides[1], Goal::AtMost(RATIO_MAX));
    place.run(async move {
        tokio::join!(full.stop(), few.stop());
        Ok::<_, BoxError>(())
    })
}

/// Publishes events of other keys, if `is_full` until the stream drops its oldest, and then one of the key.
async fn filled(url: String, is_full: bool) -> Result<Node, BoxError> {
    let app = App::new("history").node("n1").discover_in(&[]);
    let node = app.transport(nats::Transport::connect(&url).await?).start().await?;
    node.ready(READY_WITHIN).await?;
    let (mediator, observer) = (node.mediator(), nats::Transport::connect(&url).await?);
    observer.reach(READY_WITHIN).await?;
    let publish =
        |order: String| mediator.publish(Noted { order, note: "x".repeat(NOTE_BYTES) }).into_future();
    for first in (0..).step_by(FEW) {
        let numbers = Vec::from_iter(first..first + FEW);
        for some in numbers.chunks(PUBLISHING_MAX as usize) {
            try_join_all(some.iter().map(|number| publish(number.to_string()))).await?;
        }
        if !is_full
            || observer.jetstream().get_stream("CONVOKE_EVENTS").await?.cached_info().state.first_sequence > 1
        {
            break;
        }
    }
    publish(KEY.to_owned()).await?;
    Ok(node)
}

async fn first_pages(mediator: Mediator, length: Duration) -> Result<Sample, BoxError> {
    let (began, mut pages) = (Instant::now(), 0);
    while pages == 0 || began.elapsed() < length {
        let page = mediator.history_page(KEY, None).await?;
        if page.entries.len() != 1 || !page.gaps.is_empty() {
            return Err(format!("the page should have the key's one event: {page:?}").into());
        }
        pages += 1;
    }
    Ok(Sample::new(began.elapsed().as_secs_f64() * 1e3 / f64::from(pages)))
}
