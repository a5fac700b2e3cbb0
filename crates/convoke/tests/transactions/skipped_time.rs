//! `TestApp::advance` with a database, where Tokio's time cannot be paused.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, BoxError, Command, Context, Event, Fault, Handled, Outcome, State, Tick, handler,
    sql::{AnyTx, Migration, sqlx::query},
};
use convoke_testing::{Setup, TestApp};
use serde::{Deserialize, Serialize};

const HOUR: Duration = Duration::from_hours(1);
const MINUTE: Duration = Duration::from_mins(1);
const MIGRATIONS: &[Migration] = &[Migration::new("notes", "CREATE TABLE notes (place BIGINT, note TEXT)")];

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "skipped.review.v1")]
struct Review;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "skipped.approved.v1", key = 0)]
struct Approved(u64);

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "skipped.note.v1")]
struct Note(String);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "skipped.ordered.v1")]
struct Ordered;

type IsUp = Arc<AtomicBool>;

async fn write(mut tx: AnyTx, text: &str) -> Result<(), BoxError> {
    tx.execute(query("INSERT INTO notes SELECT count(*), $1 FROM notes").bind(text)).await?;
    Ok(())
}

async fn notes(app: &TestApp) -> Vec<String> {
    let rows = app.database().fetch_all::<(String,)>(query("SELECT note FROM notes ORDER BY place")).await;
    rows.unwrap().into_iter().map(|(text,)| text).collect()
}

#[handler]
async fn review(_: Review, cx: &Context) -> Outcome<Review> {
    for step in ["reminded", "expired"] {
        assert!(cx.wait::<Approved>(7, HOUR).await?.is_none());
        cx.transaction(step, |tx| write(tx, step)).await?;
    }
    Ok(())
}

#[handler]
async fn note(Note(text): Note, tx: AnyTx) -> Outcome<Note> {
    Ok(write(tx, &text).await.map_err(Fault::new)?)
}

#[handler(every = "1h")]
async fn hourly(_: Tick, tx: AnyTx) -> Handled {
    Ok(write(tx, "tick").await.map_err(Fault::new)?)
}

#[handler(group = "mail", attempts = 100, backoff = "20s")]
async fn confirm(_: Ordered, State(is_up): State<IsUp>, tx: AnyTx) -> Handled {
    if !is_up.load(Ordering::SeqCst) {
        Err(Fault::new("the provider is down"))?;
    }
    Ok(write(tx, "confirmed").await.map_err(Fault::new)?)
}

async fn check_timers(on: fn(Setup, &[Migration]) -> Setup) {
    let app = || App::new("claims").awaits::<Approved>().function(review).function(note);
    let Some(app) = on(TestApp::of(app), MIGRATIONS).start_or_skip("timers on a database").await else {
        return;
    };
    app.enqueue(Review).await.unwrap();
    app.enqueue(Note("delayed".into())).after(90 * MINUTE).await.unwrap();
    app.advance(59 * MINUTE).await;
    assert!(notes(&app).await.is_empty());
    app.advance(61 * MINUTE).await;
    assert_eq!(notes(&app).await, ["reminded", "delayed", "expired"]);

    app.enqueue(Note("later".into())).after(HOUR).await.unwrap();
    app.settled().await;
    assert_eq!(notes(&app).await.len(), 3, "a delay counts from the advanced time");
    app.advance(HOUR).await;
    assert_eq!(notes(&app).await.len(), 4);
}

#[tokio::test]
async fn timeouts_and_delayed_jobs_run_in_order_on_sqlite() {
    check_timers(Setup::sqlite).await;
}

#[tokio::test]
async fn timeouts_and_delayed_jobs_run_in_order_on_postgres() {
    check_timers(Setup::postgres).await;
}

#[tokio::test]
async fn a_schedule_runs_once_for_each_skipped_period() {
    let app = TestApp::of(|| App::new("reports").function(hourly)).sqlite(MIGRATIONS).start().await;
    app.advance(5 * HOUR).await;
    // A sixth full hour may begin in the real time that the test takes.
    let ticks = notes(&app).await.len();
    assert!((5..=6).contains(&ticks), "{ticks} ticks");
}

async fn failing(is_up: IsUp) -> TestApp {
    let app = move || App::new("orders").state(is_up.clone()).function(confirm);
    let app = TestApp::of(app).sqlite(MIGRATIONS).start().await;
    app.publish(Ordered).await.unwrap();
    app
}

#[tokio::test]
async fn a_test_can_skip_through_an_outage() {
    let is_up = IsUp::default();
    let app = failing(is_up.clone()).await;
    app.advance(5 * MINUTE).await;
    assert!(notes(&app).await.is_empty());
    is_up.store(true, Ordering::SeqCst);
    app.advance(MINUTE).await;
    assert_eq!(notes(&app).await, ["confirmed"]);
    assert!(app.dead_letters().is_empty());
}

#[tokio::test]
async fn skipped_backoff_uses_up_the_attempts() {
    let app = failing(IsUp::default()).await;
    app.advance(24 * HOUR).await;
    assert_eq!(app.dead_letters().len(), 1);
}

#[tokio::test]
#[should_panic(expected = "the handler `confirm` keeps failing")]
async fn settled_names_a_handler_that_keeps_failing() {
    failing(IsUp::default()).await.settled().await;
}

#[handler(group = "mail")]
async fn never_confirm(_: Ordered) -> Handled {
    Err(Fault::new("the provider is down"))?
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "To test its dead letter, give it `attempts = 3`")]
async fn in_the_edition_settled_names_the_fix_for_a_failing_handler() {
    let app = TestApp::start(App::new("orders").edition(2027).function(never_confirm)).await;
    app.publish(Ordered).await.unwrap();
    app.settled().await;
}

#[tokio::test]
async fn in_the_edition_a_test_can_skip_to_the_end_of_patience() {
    let app = || {
        let mut app = App::new("orders").edition(2027).function(never_confirm);
        app.config_mut().patience = 20 * MINUTE;
        app
    };
    let app = TestApp::of(app).sqlite(MIGRATIONS).start().await;
    app.publish(Ordered).await.unwrap();
    app.advance(15 * MINUTE).await;
    assert!(app.dead_letters().is_empty());
    app.advance(10 * MINUTE).await;
    assert_eq!(app.dead_letters().len(), 1);
}
