//! Stores what f55da368 introduced, for `make-fixtures.py`, and tells `open-fixtures.py` which handlers ran.
//!
//! With `DATABASE_URL` it has migrations, projections and kept history. Without it, a view takes their place.
//! `BANK_VERSION=2` is the service's next deployment: it fixes two handlers, and adds a migration and a projection.
//! `BANK_VERSION=edited` has changed a migration that was already applied.
use std::{
    collections::BTreeMap,
    env, io,
    sync::Mutex,
    time::{Duration, UNIX_EPOCH},
};

use axum::{
    Json, Router,
    extract::{Path, State as Routed},
    routing::{get, post},
};
use convoke::{
    App, Command, Context, Event, Failure, Fault, Handled, Mediator, Outcome, Query, State, handler,
    job::JobState,
    sql::{AnyTx, Database, Migration, sqlx::query},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

const MIGRATIONS: &[Migration] = &[
    Migration::new(
        "tables",
        "-- One table has the rows of all projections.
        CREATE TABLE totals (projection TEXT, account TEXT, cents BIGINT NOT NULL, PRIMARY KEY (projection, account));
        CREATE TABLE notes (note TEXT NOT NULL)",
    ),
    Migration::new("first note", "INSERT INTO notes VALUES ('first  migration')"),
];
const SECOND_NOTE: Migration = Migration::new("second note", "INSERT INTO notes VALUES ('second migration')");
const EDITED_NOTE: Migration = Migration::new("first note", "INSERT INTO notes VALUES ('edited migration')");

/// Cents by `tenant/account`.
type Sums = BTreeMap<String, i64>;

static RUNS: Mutex<Vec<String>> = Mutex::new(Vec::new());
static VIEW: Mutex<Sums> = Mutex::new(Sums::new());

fn ran(what: String) {
    RUNS.lock().unwrap().push(what);
}

fn is_version(version: &str) -> bool {
    env::var("BANK_VERSION").is_ok_and(|running| running == version)
}

fn has_database() -> bool {
    env::var_os("DATABASE_URL").is_some()
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "bank.deposit.v1", reply = Receipt, key = account, idempotent)]
struct Deposit {
    account: String,
    cents: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Receipt {
    id: Uuid,
    fence: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "bank.deposited.v1", key = account)]
struct Deposited {
    account: String,
    cents: i64,
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "bank.report.v1")]
struct Report {}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "bank.review.v1", reply = String)]
struct Review {
    loan: String,
    /// The timeout of the second wait.
    seconds: u64,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "bank.approved.v1", key = loan)]
struct Approved {
    loan: String,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "bank.declined.v1", key = loan, json)]
struct Declined {
    loan: String,
}

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "bank.notes.v1", reply = Vec<String>)]
struct Notes {}

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "bank.viewed.v1", reply = Sums)]
struct Viewed {}

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "bank.totals.v1", reply = Sums)]
struct Totals {}

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "bank.strict.v1", reply = Sums)]
struct Strict {}

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "bank.rebuilt.v1", reply = Sums)]
struct Rebuilt {}

#[handler(exclusive = "account")]
async fn deposit(Deposit { account, cents }: Deposit, cx: &Context) -> Outcome<Deposit> {
    ran(format!("deposit {}/{account} {cents}", cx.tenant()?));
    cx.publish(Deposited { account, cents });
    Ok(Receipt { id: Uuid::now_v7(), fence: cx.key_fence() }) // another one in each run
}

#[handler(rate = "1/d")]
async fn report(_: Report) -> Outcome<Report> {
    ran("report".into());
    Ok(())
}

#[handler]
async fn review(Review { loan, seconds }: Review, cx: &Context) -> Outcome<Review> {
    let note = format!("reserve {}/{loan}", cx.tenant()?);
    let reserved = || {
        ran(note.clone());
        Uuid::now_v7()
    };
    let reservation = if has_database() {
        let insert = query("INSERT INTO notes VALUES ($1)").bind(note.clone());
        cx.transaction("reserve", async |mut tx: AnyTx| tx.execute(insert).await.map(|_| reserved())).await?
    } else {
        cx.transaction("reserve", async |()| io::Result::Ok(reserved())).await?
    };
    ran(format!("reservation {}/{loan} {reservation}", cx.tenant()?));
    let first = decision(cx, &loan, 29 * 24 * 3600).await?;
    if loan == "failed" && !is_version("2") {
        return Err(Failure::poison(io::Error::other("broken on purpose")));
    }
    let second = decision(cx, &loan, seconds).await?;
    Ok(format!("{reservation} {first} {second}"))
}

async fn decision(cx: &Context, loan: &str, seconds: u64) -> Result<&'static str, Fault> {
    let wait = cx.wait_any(loan, Duration::from_secs(seconds)).on(|_: Approved| "approved").on(|_: Declined| "declined");
    Ok(wait.await?.unwrap_or("timeout"))
}

#[handler(view)]
async fn view(event: Deposited, cx: &Context) -> Handled {
    let account = format!("{}/{}", cx.tenant()?, event.account);
    *VIEW.lock().unwrap().entry(account).or_default() += event.cents;
    Ok(())
}

#[handler(projection = "totals.v1")]
async fn add_to_totals(event: Deposited, cx: &Context, tx: AnyTx) -> Handled {
    add("totals.v1", event, cx, tx).await
}

#[handler(projection = "strict.v1")]
async fn add_to_strict(event: Deposited, cx: &Context, tx: AnyTx) -> Handled {
    if event.account == "broken" && !is_version("2") {
        Err(io::Error::other("broken on purpose"))?;
    }
    add("strict.v1", event, cx, tx).await
}

#[handler(projection = "totals.v2")]
async fn add_to_rebuilt(event: Deposited, cx: &Context, tx: AnyTx) -> Handled {
    add("totals.v2", event, cx, tx).await
}

async fn add(projection: &str, event: Deposited, cx: &Context, mut tx: AnyTx) -> Handled {
    let account = format!("{}/{}", cx.tenant()?, event.account);
    ran(format!("{projection} {account} {}", event.cents));
    let upsert = query("INSERT INTO totals VALUES ($1, $2, $3) ON CONFLICT (projection, account) DO UPDATE SET cents = totals.cents + $3");
    tx.execute(upsert.bind(projection).bind(account).bind(event.cents)).await?;
    Ok(())
}

#[handler(fresh)]
async fn viewed(_: Viewed) -> Outcome<Viewed> {
    Ok(VIEW.lock().unwrap().clone())
}

#[handler(reads = "totals.v1", fresh)]
async fn totals(_: Totals, State(database): State<Database>) -> Outcome<Totals> {
    Ok(sums("totals.v1", &database).await?)
}

#[handler(reads = "strict.v1", fresh)]
async fn strict(_: Strict, State(database): State<Database>) -> Outcome<Strict> {
    Ok(sums("strict.v1", &database).await?)
}

#[handler(reads = "totals.v2", fresh)]
async fn rebuilt(_: Rebuilt, State(database): State<Database>) -> Outcome<Rebuilt> {
    Ok(sums("totals.v2", &database).await?)
}

async fn sums(projection: &str, database: &Database) -> Result<Sums, Fault> {
    let rows: Vec<(String, i64)> =
        database.fetch_all(query("SELECT account, cents FROM totals WHERE projection = $1").bind(projection)).await.map_err(Fault::new)?;
    Ok(rows.into_iter().collect())
}

#[handler]
async fn notes(_: Notes, State(database): State<Database>) -> Outcome<Notes> {
    let rows: Vec<(String,)> = database.fetch_all(query("SELECT note FROM notes")).await?;
    Ok(rows.into_iter().map(|(note,)| note).collect())
}

async fn send(Routed(mediator): Routed<Mediator>, Path((tenant, key)): Path<(String, String)>, Json(command): Json<Deposit>) -> Json<Value> {
    // `local`: also while NATS is down, so that the event stays in the outbox.
    Json(match mediator.send(command).idempotency_key(key).header("tenant", tenant).local().detailed().await {
        Ok(reply) => json!({ "reply": reply.value, "replayed": reply.replayed }),
        Err(error) => json!({ "error": error.value.to_string() }),
    })
}

async fn send_report(Routed(mediator): Routed<Mediator>, Path(millis): Path<u64>) -> Json<bool> {
    Json(mediator.send(Report {}).header("tenant", "system").timeout(Duration::from_millis(millis)).await.is_ok())
}

async fn enqueue(Routed(mediator): Routed<Mediator>, Path((tenant, loan, seconds)): Path<(String, String, u64)>) {
    mediator.enqueue(Review { loan: loan.clone(), seconds }).idempotency_key(loan).header("tenant", tenant).await.unwrap();
}

async fn approve(Routed(mediator): Routed<Mediator>, Path((tenant, loan)): Path<(String, String)>) {
    mediator.publish(Approved { loan }).header("tenant", tenant).await.unwrap();
}

async fn decline(Routed(mediator): Routed<Mediator>, Path((tenant, loan)): Path<(String, String)>) {
    mediator.publish(Declined { loan }).header("tenant", tenant).await.unwrap();
}

async fn cancel(Routed(mediator): Routed<Mediator>, Path((tenant, loan)): Path<(String, String)>) {
    mediator.with_header("tenant", tenant).job::<Review>(loan).cancel().await.unwrap();
}

async fn job(Routed(mediator): Routed<Mediator>, Path((tenant, loan)): Path<(String, String)>) -> Json<Value> {
    let job = mediator.with_header("tenant", tenant).job::<Review>(loan);
    let mut shown = match job.state().await {
        Ok(JobState::Done(Ok(reply))) => json!({ "state": "done", "reply": reply }),
        Ok(JobState::GaveUp { error, is_cancelled, .. }) => json!({ "state": "gave up", "error": error, "cancelled": is_cancelled }),
        Ok(JobState::Waiting { key, until, waits, .. }) => json!({
            "state": "waiting",
            "key": key,
            "until": until.duration_since(UNIX_EPOCH).unwrap().as_secs(),
            "events": Vec::from_iter(waits.into_iter().map(|wait| wait.event)),
        }),
        other => return Json(json!({ "state": format!("{other:?}") })),
    };
    shown["steps"] = job.steps().await.unwrap().into_iter().map(|step| step.name).collect();
    Json(shown)
}

async fn ask<Q: Query>(Routed(mediator): Routed<Mediator>) -> Json<Value> {
    let query: Q = serde_json::from_str("{}").unwrap();
    Json(match mediator.query(query).header("tenant", "system").timeout(Duration::from_secs(25)).await {
        Ok(reply) => json!(reply),
        Err(error) => json!({ "error": error.to_string() }),
    })
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let app = App::new("bank").tenant("tenant").awaits::<Approved>().awaits::<Declined>();
    let mut app = app.function(deposit).function(report).function(review);
    let routes = Router::new()
        .route("/runs", get(async || Json(RUNS.lock().unwrap().clone())))
        .route("/deposit/{tenant}/{key}", post(send))
        .route("/report/{millis}", post(send_report))
        .route("/review/{tenant}/{loan}/{seconds}", post(enqueue))
        .route("/approve/{tenant}/{loan}", post(approve))
        .route("/decline/{tenant}/{loan}", post(decline))
        .route("/cancel/{tenant}/{loan}", post(cancel))
        .route("/job/{tenant}/{loan}", get(job))
        .route("/notes", get(ask::<Notes>))
        .route("/sums/view", get(ask::<Viewed>))
        .route("/sums/totals.v1", get(ask::<Totals>))
        .route("/sums/strict.v1", get(ask::<Strict>))
        .route("/sums/totals.v2", get(ask::<Rebuilt>));
    if !has_database() {
        return convoke::run(app.function(view).function(viewed)).routes(routes).await;
    }
    app = app.keeps::<Deposited>().function(notes);
    app = app.function(add_to_totals).function(totals).function(add_to_strict).function(strict);
    let mut migrations = MIGRATIONS.to_vec();
    if is_version("2") {
        app = app.function(add_to_rebuilt).function(rebuilt);
        migrations.push(SECOND_NOTE);
    } else if is_version("edited") {
        migrations[1] = EDITED_NOTE;
    }
    convoke::run(app).migrations(&migrations).routes(routes).await
}
