//! Work that a read model does not need holds up none of its fresh queries.
use std::{sync::Arc, time::Duration};

use convoke::{
    App, Command, Context, Fault, Handled, Outcome, Query, State, handler,
    sql::{Config, Stores, sqlx::raw_sql},
};
use convoke_testing::eventually_within;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Barrier;

use crate::{
    lab::{Lab, PATIENCE, fold, publish},
    service::{Added, Fold, InTable, InView, Noted, Seen, Tables, in_view, see, v1},
};

const HOUR: Duration = Duration::from_secs(3600);
const SOON: Duration = Duration::from_secs(20);
/// The size of the lab's pool.
const CONNECTIONS: usize = 6;

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "reads.remind.v1", key = key)]
struct Remind {
    key: i64,
}

/// Stages delayed jobs, and then an event under the same key.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "reads.plan.v1")]
struct Plan {
    key: i64,
    jobs: usize,
    number: Option<i64>,
}

#[handler]
async fn plan(Plan { key, jobs, number }: Plan, cx: &Context) -> Outcome<Plan> {
    for _ in 0..jobs {
        cx.enqueue_after(HOUR, Remind { key });
    }
    if let Some(number) = number {
        cx.publish(Added { key, number });
    }
    Ok(())
}

async fn waits_only_for_its_events(lab: Option<Lab>) {
    let Some(mut lab) = lab else { return };
    lab.nats_config = lab.nats_config.map(|config| config.jobs(|jobs| jobs.scheduled_max = 2));
    let has_table = matches!(lab.tables, Tables::Postgres(..));
    let app = if has_table { v1("n1") } else { App::new("sums").state(Seen::default()) };
    let node = lab.start(app.function(see).function(in_view).function(plan)).await;
    let mediator = node.mediator();
    eventually_within(PATIENCE, "the queue is full", async || {
        let enqueued = mediator.enqueue(Remind { key: 0 }).after(HOUR).timeout(Duration::from_secs(1)).await;
        enqueued.is_err_and(|error| error.to_string().contains("scheduled_max"))
    })
    .await;
    mediator.send(Plan { key: 0, jobs: 70, number: None }).timeout(PATIENCE).await.unwrap();
    mediator.send(Plan { key: 1, jobs: 0, number: Some(1) }).timeout(PATIENCE).await.unwrap();
    assert!(mediator.query(InView(1)).timeout(SOON).await.unwrap());
    assert!(!has_table || mediator.query(InTable(1)).timeout(SOON).await.unwrap());

    mediator.send(Plan { key: 0, jobs: 70, number: Some(2) }).timeout(PATIENCE).await.unwrap();
    let behind = mediator.query(InView(2)).timeout(Duration::from_secs(1)).await;
    assert!(behind.is_err(), "its own event waits behind the jobs: {behind:?}");
}

mod a_fresh_query_does_not_wait_for_jobs_that_cannot_leave_the_outbox {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn in_process() {
        waits_only_for_its_events(Lab::in_process().with_nats("a full queue").await).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn on_redis() {
        waits_only_for_its_events(Lab::redis("a full queue").await).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn on_postgres() {
        waits_only_for_its_events(Lab::postgres("a full queue").await).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn on_sqlite() {
        waits_only_for_its_events(Lab::sqlite().await.with_nats("a full queue").await).await;
    }
}

/// Holds a transaction, passes the barrier twice, and runs a fresh query.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "reads.hold.v1")]
struct Hold;

#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "reads.is-current.v1", reply = bool)]
struct IsCurrent;

#[handler]
async fn hold(
    _: Hold,
    cx: &Context,
    State(tables): State<Tables>,
    State(barrier): State<Arc<Barrier>>,
) -> Outcome<Hold> {
    let Tables::Postgres(stores, _) = tables else { unreachable!() };
    let _tx = stores.begin(cx).await.map_err(Fault::new)?;
    barrier.wait().await;
    barrier.wait().await;
    cx.mediator().query(IsCurrent).await.map_err(Fault::new)?;
    Ok(())
}

#[handler(reads = "sums.v1", fresh)]
async fn is_current(_: IsCurrent) -> Outcome<IsCurrent> {
    Ok(true)
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_hold_the_whole_pool_get_replies_to_their_fresh_queries() {
    let Some(lab) = Lab::postgres("a held pool").await else { return };
    let barrier = Arc::new(Barrier::new(CONNECTIONS + 1));
    let node = lab.start(v1("n1").state(barrier.clone()).function(hold).function(is_current)).await;
    let mediator = node.mediator();
    let commands = join_all((0..CONNECTIONS).map(|_| mediator.send(Hold).timeout(SOON).into_future()));
    let (replies, ()) = tokio::join!(commands, async {
        barrier.wait().await;
        publish(&mediator, 1..2).await;
        barrier.wait().await;
    });
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    assert_eq!(lab.tables.fold("v1").await.unwrap(), Fold::of(1..2));
}

#[handler(projection = "blocked.v1", timeout = "5m")]
async fn blocked(_: Noted, cx: &Context, State(tables): State<Tables>) -> Handled {
    let Tables::Postgres(stores, _) = tables else { unreachable!() };
    let mut tx = stores.begin(cx).await.map_err(Fault::new)?;
    raw_sql("INSERT INTO commands VALUES (1)").execute(&mut *tx).await.map_err(Fault::new)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_projection_that_waits_for_a_lock_holds_up_neither_another_nor_the_history() {
    let Some(mut lab) = Lab::postgres("a locked table").await else { return };
    let Tables::Postgres(_, pool) = lab.tables.clone() else { unreachable!() };
    let one_for_batches = Stores::connect_with(&pool, Config::default().connections_max(5)).await.unwrap();
    lab.tables = Tables::Postgres(one_for_batches, pool.clone());
    let node = lab.start(v1("n1").function(blocked).keeps::<Added>()).await;
    let lock = pool.begin_with("BEGIN; LOCK TABLE commands IN SHARE MODE").await.unwrap();
    let counts = async |what: &str, query: &'static str, count: i64| {
        eventually_within(PATIENCE, what, async || lab.tables.count(query).await == count).await;
    };
    node.mediator().publish(Noted).timeout(PATIENCE).await.unwrap();
    let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = 'commands'::regclass";
    counts("its batch waits", waiting, 1).await;

    publish(&node.mediator(), 1..4).await;
    assert_eq!(fold(&node).await, Fold::of(1..4));
    counts("the history goes on", "SELECT count(*) FROM convoke_history", 3).await;
    lock.rollback().await.unwrap();
    counts("the blocked one continues", "SELECT count(*) FROM commands", 1).await;
}
