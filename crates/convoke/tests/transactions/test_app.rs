//! `TestApp` with handlers that take a transaction.
use std::time::Duration;

use convoke::{
    App, Command, Context, Event, Handled, Outcome, Rejection, SendError, handler,
    sql::{AnyTx, Migration, sqlx::query},
};
use convoke_conformance::is_soak;
use convoke_testing::{Faults, Setup, TestApp, eventually};
use serde::{Deserialize, Serialize};

/// No table has a key, so each would show a repetition.
const MIGRATIONS: &[Migration] = &[Migration::new(
    "tables",
    "CREATE TABLE sales (number BIGINT); CREATE TABLE bills (number BIGINT); CREATE TABLE listed (number BIGINT)",
)];
const CALLS_MAX: usize = 100;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "test-app.sell.v1", reply = (), error = Rejection, idempotent)]
struct Sell(i64);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Event)]
#[event(name = "test-app.sold.v1")]
struct Sold(i64);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "test-app.billed.v1")]
struct Billed(i64);

#[handler]
async fn sell(Sell(number): Sell, cx: &Context, mut tx: AnyTx) -> Outcome<Sell> {
    assert_eq!(tx.execute(query("INSERT INTO sales VALUES ($1)").bind(number)).await?, 1);
    cx.publish(Sold(number));
    if number < 0 {
        Err(Rejection::new("negative", "the row and the event are discarded"))?;
    }
    Ok(())
}

#[handler(group = "billing")]
async fn bill(Sold(number): Sold, cx: &Context) -> Handled {
    let insert = async |mut tx: AnyTx| tx.execute(query("INSERT INTO bills VALUES ($1)").bind(number)).await;
    cx.transaction("bill", insert).await?;
    cx.publish(Billed(number));
    Ok(())
}

#[handler(projection = "listed.v1")]
async fn list(Billed(number): Billed, mut tx: AnyTx) -> Handled {
    tx.execute(query("INSERT INTO listed VALUES ($1)").bind(number)).await?;
    Ok(())
}

fn app() -> App {
    App::new("sales").function(sell).function(bill).function(list)
}

/// A crash costs a lease, in real time.
fn impatient_app() -> App {
    let mut app = app();
    let config = app.config_mut();
    (config.lease, config.outbox_sweep) = (Duration::from_millis(500), Duration::from_millis(100));
    (config.attempt_timeout, config.backoff) = (Duration::from_millis(500), Duration::from_millis(10));
    config.attempts_max = 50;
    app
}

async fn sell_surely(app: &TestApp, number: i64) {
    for _ in 0..CALLS_MAX {
        if app.send(Sell(number)).idempotency_key(number.to_string()).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("no reply for {number} in {CALLS_MAX} calls");
}

async fn assert_each_once(app: &TestApp, count: i64) {
    app.settled().await;
    let expected: Vec<_> = (0..count).map(|number| (number,)).collect();
    for sql in [
        "SELECT * FROM listed ORDER BY 1",
        "SELECT * FROM bills ORDER BY 1",
        "SELECT * FROM sales ORDER BY 1",
    ] {
        assert_eq!(app.database().fetch_all::<(i64,)>(query(sql)).await.unwrap(), expected, "{sql}");
    }
    let mut sold = app.published::<Sold>();
    sold.sort_by_key(|sold| sold.0);
    assert_eq!(sold, (0..count).map(Sold).collect::<Vec<_>>());
    assert!(app.dead_letters().is_empty());
}

async fn check_plain(setup: Setup) {
    let Some(first) = setup.start_or_skip("TestApp on a database").await else { return };
    assert!(matches!(first.send(Sell(-1)).await, Err(SendError::Rejected(_))));
    futures_util::future::try_join_all((0..20).map(|number| first.send(Sell(number)).into_future()))
        .await
        .unwrap();
    assert_each_once(&first, 20).await;
    let second = first.restart(app()).await;
    second.send(Sell(20)).await.unwrap();
    assert_each_once(&second, 21).await;
}

async fn check_faults(on: fn(Setup, &[Migration]) -> Setup) {
    let mut deaths = 0;
    for seed in 0..if is_soak() { 30 } else { 2 } {
        let faults = Faults::from_seed(seed).duplicate(0.2).drop(0.03).crash(0.05).at_most(12);
        let setup = on(TestApp::of(impatient_app), MIGRATIONS).faults(faults);
        let Some(app) = setup.start_or_skip("TestApp with faults on a database").await else { return };
        for number in 0..8 {
            sell_surely(&app, number).await;
        }
        assert_each_once(&app, 8).await;
        deaths += app.deaths();
    }
    assert!(deaths > 0, "no crash was injected");
}

#[tokio::test]
async fn settled_covers_the_outbox_groups_and_projections_on_sqlite() {
    check_plain(TestApp::of(app).sqlite(MIGRATIONS)).await;
}

#[tokio::test]
async fn settled_covers_the_outbox_groups_and_projections_on_postgres() {
    check_plain(TestApp::of(app).postgres(MIGRATIONS)).await;
}

#[tokio::test]
async fn seeded_faults_repeat_and_lose_no_row_on_sqlite() {
    check_faults(Setup::sqlite).await;
}

#[tokio::test]
async fn seeded_faults_repeat_and_lose_no_row_on_postgres() {
    check_faults(Setup::postgres).await;
}

#[handler]
async fn sell_with_a_step(_: Sell, cx: &Context, _tx: AnyTx) -> Outcome<Sell> {
    Ok(cx.once("notify", async |_| Ok::<_, std::io::Error>(())).await?)
}

#[tokio::test]
async fn sqlite_has_one_writer_under_faults_too() {
    let setup = TestApp::of(|| App::new("sales").function(sell_with_a_step)).sqlite(MIGRATIONS);
    let app = setup.faults(Faults::from_seed(0)).start().await;
    app.enqueue(Sell(1)).await.unwrap();
    eventually("the job is a dead letter", async || !app.dead_letters().is_empty()).await;
    let letter = format!("{:?}", app.dead_letters());
    assert!(letter.contains("one writer"), "{letter}");
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "remove `start_paused = true`")]
async fn paused_time_is_named_as_the_mistake() {
    TestApp::of(app).sqlite(MIGRATIONS).start().await;
}
