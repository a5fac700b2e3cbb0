//! After NATS or the store was moved, restored or emptied, a service continues correctly or names the problem.
#![cfg(feature = "redis")]
mod site;

use std::future::pending;

use convoke::{Node, dead_letter::DeadLetterFilter, job::JobState, nats::async_nats::jetstream};
use convoke_testing::{
    eventually_within,
    servers::{PostgresServer, RedisServer},
};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use crate::ledger::{EVENTS, PATIENCE};
use site::{Fulfil, LATER, Remind, Site, StoreServer};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Change {
    NatsMoved,
    NatsRestored,
    NatsEmptied,
    StoreMoved,
    StoreRestored,
    StoreEmptied,
}

/// What became of the work that was waiting.
#[derive(Clone, Copy, PartialEq)]
enum Loss {
    Nothing,
    Timers,
    Steps,
}

/// The change, the loss, what health says, the events that the group has mailed, and those in the view.
type Cell = (Change, Loss, Option<&'static str>, &'static [i64], &'static [i64]);

const ALL: &[i64] = &[0, 1, 2, 3, 4];

/// Events 0 and 1 precede the backups. Events 2 and 3, the job and the workflow follow them, and event 4 follows the change.
const TABLE: [Cell; 6] = [
    (Change::NatsMoved, Loss::Nothing, None, ALL, ALL),
    (Change::NatsRestored, Loss::Timers, Some("the stream lost its events from 3 on"), ALL, &[0, 1, 4]),
    (Change::NatsEmptied, Loss::Timers, Some("the timers of waiting workflows are lost"), ALL, &[4]),
    (Change::StoreMoved, Loss::Nothing, None, ALL, ALL),
    (Change::StoreRestored, Loss::Steps, Some("the store was restored"), &[0, 1, 2, 3, 2, 3, 4], ALL),
    (Change::StoreEmptied, Loss::Steps, Some("old keys run again"), ALL, ALL),
];

const KEY: &str = "order-1";

async fn postgres() -> Option<StoreServer> {
    let server = PostgresServer::builder().option("fsync", "off").option("max_connections", "300");
    server.start_or_skip("moves").await.map(StoreServer::Postgres)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_on_redis_continues_or_names_the_problem_after_each_change_of_a_server() {
    let Some(server) = RedisServer::start_or_skip("moves").await else { return };
    check_table(&StoreServer::Redis(server)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_on_postgres_continues_or_names_the_problem_after_each_change_of_a_server() {
    let Some(server) = postgres().await else { return };
    check_table(&server).await;
}

async fn check_table(server: &StoreServer) {
    join_all(TABLE.into_iter().enumerate().map(|(index, cell)| Box::pin(check(server, index, cell)))).await;
}

async fn check(server: &StoreServer, index: usize, (change, loss, report, mailed, viewed): Cell) {
    let Some(mut site) = Site::open(server, index).await else { return };
    Box::pin(work_and_change(&mut site, change)).await;
    let (node, effects) = (site.start().await, site.effects.clone());
    site.sell(&node, 4..5).await;
    health_says(&node, report).await;
    if let (Loss::Timers, Some(projections)) = (loss, node.mediator().projections()) {
        health_says(&node, Some("it has stopped")).await;
        projections.skip("sales.v1").await.unwrap().unwrap();
    }
    site.has_projected(&node, "v1", 0..5).await;
    match loss {
        Loss::Nothing => effects.reach("ship", 0).await,
        Loss::Timers => {
            workflow_says(&node, "the timer of its wait is lost").await;
            node.mediator().enqueue(Fulfil).idempotency_key(KEY).await.unwrap();
            effects.reach("ship", 0).await;
        }
        Loss::Steps => workflow_says(&node, "the store lacks this workflow's record").await,
    }
    if loss != Loss::Timers {
        effects.reach("remind", 0).await;
    }
    let runs = ["charge", "ship", "remind"].map(|what| effects.of(what).len());
    assert_eq!(runs, [true, loss != Loss::Steps, loss != Loss::Timers].map(usize::from), "{change:?}");
    assert_eq!((&*effects.of("mail"), &*effects.of("view")), (mailed, viewed), "{change:?}");
    if loss == Loss::Steps {
        let (letters, by) = (node.dead_letters().unwrap(), Instant::now() + PATIENCE);
        let page = letters.list(&DeadLetterFilter::all(), 0, 10, by).await.unwrap();
        assert!(letters.replay(page.letters[0].number, by).await.unwrap());
        effects.reach("ship", 0).await;
    }
    node.stop().await;
    if change == Change::StoreEmptied {
        site.database -= 1;
        let returned = async { site.try_start().await?.run_until(pending()).await };
        let error = timeout(PATIENCE, returned).await.unwrap().unwrap_err().to_string();
        assert!(error.contains("has left this store"), "{error}");
        assert_eq!(effects.of("mail"), mailed);
    }
}

async fn work_and_change(site: &mut Site<'_>, change: Change) {
    let node = site.start().await;
    site.sell(&node, 0..2).await;
    site.has_projected(&node, "v1", 0..2).await;
    node.stop().await;
    let backup = if change == Change::NatsRestored { site.back_up_nats().await } else { Vec::new() };
    if change == Change::StoreRestored {
        site.back_up_store().await;
    }
    let node = site.start().await;
    site.sell(&node, 2..4).await;
    site.has_projected(&node, "v1", 0..4).await;
    node.mediator().enqueue(Fulfil).idempotency_key(KEY).await.unwrap();
    let job = node.mediator().job::<Fulfil>(KEY);
    eventually_within(PATIENCE, "it waits", async || {
        matches!(job.state().await, Ok(JobState::Waiting { .. }))
    })
    .await;
    node.mediator().enqueue(Remind).after(LATER).await.unwrap();
    node.stop().await;
    match change {
        Change::NatsMoved => site.replace_nats(site.back_up_nats().await).await,
        Change::NatsRestored | Change::NatsEmptied => site.replace_nats(backup).await,
        Change::StoreMoved => {
            site.back_up_store().await;
            site.database += 1;
        }
        Change::StoreRestored => site.database += 1,
        Change::StoreEmptied => {
            site.database += 1;
            site.create_store().await;
        }
    }
}

/// With `None`, waits until health lists no gap, no changed pairing and no problem of a projection.
async fn health_says(node: &Node, text: Option<&str>) {
    eventually_within(PATIENCE, text.unwrap_or("no problem"), async || {
        let mut all = node.health().await.dependencies;
        all.retain(|one| {
            ["events", "store pairing", "projection"].iter().any(|name| one.name.starts_with(name))
        });
        let problems: String = all.into_iter().filter_map(|one| one.problem).collect();
        if text.map_or(problems.is_empty(), |text| problems.contains(text)) { Ok(()) } else { Err(problems) }
    })
    .await;
}

async fn workflow_says(node: &Node, text: &str) {
    eventually_within(PATIENCE, text, async || match node.mediator().job::<Fulfil>(KEY).state().await {
        Ok(JobState::GaveUp { error, .. }) if error.contains(text) => Ok(()),
        other => Err(other),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn projections_and_their_history_stay_whole_through_repeated_moves_of_nats() {
    let Some(server) = postgres().await else { return };
    let Some(mut site) = Site::open(&server, 0).await else { return };
    for round in 0..4 {
        site.rebuilds = round == 3;
        let node = site.start().await;
        site.sell(&node, round..round + 1).await;
        site.has_projected(&node, "v1", 0..round + 1).await;
        site.has_projected(&node, "v2", 0..if site.rebuilds { 4 } else { 0 }).await;
        health_says(&node, None).await;
        node.stop().await;
        if round == 0 {
            // Release 0.1.3 stores no mark.
            site.run("UPDATE convoke_projections SET record = (record::jsonb - 'mark')::text").await;
        } else if round == 1 {
            jetstream::new(site.client().await).get_stream(EVENTS).await.unwrap().purge().await.unwrap();
        }
        site.replace_nats(site.back_up_nats().await).await;
    }
}
