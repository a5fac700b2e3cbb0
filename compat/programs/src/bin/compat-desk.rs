//! Stores what 84001220 introduced, for `make-fixtures.py`, and tells `open-fixtures.py` which handlers ran.
//!
//! `DESK_EDITION` selects edition 2027. With `DATABASE_URL` it has projections. Without it, a view takes their place.
//! `DESK_VERSION=2` is the service's next deployment: it fixes a handler, and rebuilds the projection.
use std::{env, io, sync::Mutex, time::Duration};

use axum::{
    Json, Router,
    extract::{Path, State as Routed},
    http::request::Parts,
    routing::{get, post},
};
use convoke::{
    App, BatchContext, Caller, Command, Context, Denied, Event, Failure, Fault, Handled, Mediator, Outcome, Query, State, handler,
    http::{authenticate, command, enqueue, job},
    redis,
    sql::{AnyTx, Database, Migration, sqlx::query},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

const MIGRATIONS: &[Migration] = &[
    Migration::new("notes", "CREATE TABLE notes (model TEXT NOT NULL, note TEXT NOT NULL)"),
    // It fails if it is applied twice.
    Migration::new("notes by model", "CREATE INDEX by_model ON notes (model)").without_transaction(),
];

static RUNS: Mutex<Vec<String>> = Mutex::new(Vec::new());
static VIEW: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn ran(handler: &str, note: String) {
    RUNS.lock().unwrap().push(format!("{handler} {note}"));
}

/// Formats a message as `TENANT/USER/ROLES TICKET TEXT`.
fn note(caller: Option<Caller>, ticket: &str, text: &str) -> String {
    let caller = caller.expect("every message has a caller");
    format!("{}/{}/{} {ticket} {text}", caller.tenant().unwrap(), caller.id(), Vec::from_iter(caller.roles()).join(","))
}

fn notes(events: &[Noted], cx: &BatchContext) -> Vec<String> {
    events.iter().zip(cx.callers()).map(|(event, caller)| note(caller, &event.ticket, &event.text)).collect()
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some()
}

fn is_version_2() -> bool {
    env::var("DESK_VERSION").is_ok_and(|version| version == "2")
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "desk.add.v1", reply = Uuid, idempotent)]
struct Add { ticket: String, text: String }

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "desk.noted.v1", key = ticket)]
struct Noted { ticket: String, text: String }

/// Only one group handles it, so it can move to NATS however long it has waited.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "desk.announced.v1", key = ticket)]
struct Announced { ticket: String, text: String }

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "desk.remind.v1", key = ticket)]
struct Remind { ticket: String, text: String }

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "desk.escalate.v1", reply = String, idempotent)]
struct Escalate { ticket: String }

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "desk.answered.v1", key = ticket)]
struct Answered { ticket: String, text: String }

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "desk.stored.v1", reply = Vec<String>)]
struct Stored {}

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "desk.rebuilt.v1", reply = Vec<String>)]
struct Rebuilt {}

fn accept(Add { ticket, text }: Add, caller: Caller, cx: &Context) -> Outcome<Add> {
    caller.require("agent")?;
    ran("add", note(Some(caller), &ticket, &text));
    cx.publish(Noted { ticket: ticket.clone(), text: text.clone() });
    cx.publish(Announced { ticket, text });
    Ok(Uuid::now_v7()) // another one in each run
}

#[handler]
async fn add(cmd: Add, cx: &Context, caller: Caller) -> Outcome<Add> {
    accept(cmd, caller, cx)
}

#[handler]
async fn add_in_redis(cmd: Add, cx: &Context, caller: Caller, State(redis): State<redis::Connection>) -> Outcome<Add> {
    cx.commit_with(redis::Commit::new().set_add(&redis.key("notes"), note(cx.caller(), &cmd.ticket, &cmd.text)))?;
    accept(cmd, caller, cx)
}

#[handler(group = "mail")]
async fn mail(event: Announced, cx: &Context) -> Handled {
    ran("mail", note(cx.caller(), &event.ticket, &event.text));
    Ok(())
}

#[handler(group = "search")]
async fn index(events: &[Noted], cx: &BatchContext) -> Handled {
    notes(events, cx).into_iter().for_each(|note| ran("index", note));
    Ok(())
}

#[handler(group = "audit", on_dead = "park")]
async fn audit(event: Noted, cx: &Context) -> Handled {
    if event.text == "broken" && !is_version_2() {
        return Err(Failure::poison(io::Error::other("broken on purpose")));
    }
    ran("audit", note(cx.caller(), &event.ticket, &event.text));
    Ok(())
}

#[handler(unordered, rate_per_tenant = "100/s")]
async fn remind(cmd: Remind, cx: &Context) -> Outcome<Remind> {
    ran("remind", note(cx.caller(), &cmd.ticket, &cmd.text));
    Ok(())
}

#[handler]
async fn escalate(Escalate { ticket }: Escalate, cx: &Context) -> Outcome<Escalate> {
    let page = cx.once("page", |_| async { io::Result::Ok(Uuid::now_v7()) }).await?;
    ran("page", page.to_string());
    let answer = cx.wait::<Answered>(&ticket, Duration::from_secs(29 * 24 * 3600)).await?;
    Ok(format!("{page} {}", note(cx.caller(), &ticket, &answer.map_or("timeout".into(), |answer| answer.text))))
}

#[handler(view)]
async fn view(event: Noted, cx: &Context) -> Handled {
    VIEW.lock().unwrap().push(note(cx.caller(), &event.ticket, &event.text));
    Ok(())
}

#[handler(projection = "notes.v1")]
async fn project(events: &[Noted], cx: &BatchContext, tx: AnyTx) -> Handled {
    insert("notes.v1", notes(events, cx), tx).await
}

#[handler(projection = "notes.v2")]
async fn rebuild(events: &[Noted], cx: &BatchContext, tx: AnyTx) -> Handled {
    insert("notes.v2", notes(events, cx), tx).await
}

async fn insert(model: &str, notes: Vec<String>, mut tx: AnyTx) -> Handled {
    for note in notes {
        tx.execute(query("INSERT INTO notes VALUES ($1, $2)").bind(model).bind(note)).await?;
    }
    Ok(())
}

#[handler(fresh)]
async fn viewed(_: Rebuilt) -> Outcome<Rebuilt> {
    Ok(VIEW.lock().unwrap().clone())
}

#[handler]
async fn stored_in_redis(_: Stored, State(redis): State<redis::Connection>) -> Outcome<Stored> {
    Ok(redis.query(redis::cmd("SMEMBERS").arg(redis.key("notes"))).await?)
}

#[handler(reads = "notes.v1", fresh)]
async fn projected(_: Stored, State(database): State<Database>) -> Outcome<Stored> {
    Ok(select("notes.v1", &database).await?)
}

#[handler(reads = "notes.v2", fresh)]
async fn rebuilt(_: Rebuilt, State(database): State<Database>) -> Outcome<Rebuilt> {
    Ok(select("notes.v2", &database).await?)
}

async fn select(model: &str, database: &Database) -> Result<Vec<String>, Fault> {
    let rows: Vec<(String,)> = database.fetch_all(query("SELECT note FROM notes WHERE model = $1").bind(model)).await.map_err(Fault::new)?;
    Ok(rows.into_iter().map(|(note,)| note).collect())
}

/// Believes the header `x-caller: TENANT/USER/ROLES`.
async fn verify(request: Parts) -> Result<Caller, Denied> {
    let header = request.headers.get("x-caller").ok_or_else(|| Denied::unauthenticated("send x-caller"))?;
    let parts = Vec::from_iter(header.to_str().unwrap().split('/'));
    Ok(Caller::new(parts[1]).with_tenant(parts[0]).with_roles(parts[2].split(',')))
}

/// Also works while NATS is down, so that the events stay in the outbox.
async fn add_locally(Routed(mediator): Routed<Mediator>, Json(cmd): Json<Add>) {
    mediator.send(cmd).local().await.unwrap();
}

async fn announce(Routed(mediator): Routed<Mediator>, Json(event): Json<Announced>) {
    mediator.publish(event.clone()).idempotency_key(event.text).await.unwrap();
}

async fn answer(Routed(mediator): Routed<Mediator>, Json(event): Json<Answered>) {
    mediator.publish(event).await.unwrap();
}

async fn later(Routed(mediator): Routed<Mediator>, Path(seconds): Path<u64>, Json(cmd): Json<Remind>) -> Json<Uuid> {
    Json(mediator.enqueue(cmd).after(Duration::from_secs(seconds)).await.unwrap().id)
}

async fn cancel(Routed(mediator): Routed<Mediator>, Path(id): Path<Uuid>) -> Json<bool> {
    Json(mediator.cancel(id).await.unwrap())
}

async fn ask<Q: Query>(Routed(mediator): Routed<Mediator>) -> Json<Value> {
    let query: Q = serde_json::from_str("{}").unwrap();
    Json(match mediator.query(query).header("tenant", "system").await {
        Ok(reply) => json!(reply),
        Err(error) => json!([error.to_string()]),
    })
}

async fn pauses(Routed(mediator): Routed<Mediator>) -> Json<Value> {
    let pauses = mediator.as_operator().pauses().list().await.unwrap();
    Json(pauses.into_iter().map(|pause| (pause.handler, json!([pause.reason, pause.since_unix_ms]))).collect())
}

async fn problems(Routed(mediator): Routed<Mediator>) -> Json<Vec<&'static str>> {
    Json(mediator.health().await.dependencies.into_iter().flat_map(|dependency| dependency.codes).collect())
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let mut app = App::new("desk").tenant("tenant").awaits::<Answered>().group_formerly("search", "index");
    app = app.function(mail).function(index).function(audit).function(remind).function(escalate);
    app = if is_set("REDIS_URL") { app.function(add_in_redis).function(stored_in_redis) } else { app.function(add) };
    if is_set("DESK_EDITION") {
        app = app.edition(2027);
    } else if is_set("DATABASE_URL") {
        app = app.keeps::<Noted>();
    }
    let routes = Router::new()
        .route("/add", post(command::<Add>()))
        .route("/add-locally", post(add_locally))
        .route("/announce", post(announce))
        .route("/answer", post(answer))
        .route("/remind", post(enqueue::<Remind>()))
        .route("/later/{seconds}", post(later))
        .route("/cancel/{id}", post(cancel))
        .route("/escalate", post(enqueue::<Escalate>()))
        .route("/escalate/{key}", get(job::<Escalate>()))
        .route_layer(authenticate(verify));
    let admin = Router::new()
        .route("/runs", get(async || Json(RUNS.lock().unwrap().clone())))
        .route("/pauses", get(pauses))
        .route("/problems", get(problems))
        .route("/stored", get(ask::<Stored>))
        .route("/rebuilt", get(ask::<Rebuilt>));
    if !is_set("DATABASE_URL") {
        return convoke::run(app.function(view).function(viewed)).routes(routes).admin_routes(admin).await;
    }
    app = app.function(project).function(projected);
    if is_version_2() {
        app = app.function(rebuild).function(rebuilt);
    }
    convoke::run(app).migrations(MIGRATIONS).routes(routes).admin_routes(admin).await
}
