//! The part of `compat-keeper` that release f89cd0b can express, for `f89cd0b.py`. It compiles only against that release.
//!
//! The service, its messages and its handlers have the same names, so today's `compat-keeper` opens what it stores.
use std::{
    env,
    error::Error,
    io,
    sync::Mutex,
    time::{Duration, UNIX_EPOCH},
};

use axum::{
    Json, Router,
    extract::{Path, State},
    routing::{get, post},
};
use convoke::{App, Command, Config, Context, Event, Failure, Handled, Mediator, Outcome, Rejection, handler, nats, redis};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

const NAMESPACE: &str = "shop";
const TWENTY_YEARS: Duration = Duration::from_secs(7300 * 86400);

static RUNS: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn ran(what: String) {
    RUNS.lock().unwrap().push(what);
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "keeper.deposit.v1", reply = String, error = Rejection, idempotent)]
struct Deposit {
    account: String,
    amount: i64,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "keeper.deposited.v1", key = account)]
struct Deposited {
    account: String,
    amount: i64,
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "keeper.remind.v1", idempotent)]
struct Remind(String);

#[handler]
async fn deposit(command: Deposit, cx: &Context) -> Outcome<Deposit> {
    let Deposit { account, amount } = command;
    ran(format!("deposit {account} {amount}"));
    if amount < 0 {
        Err(Rejection::new("negative", Uuid::now_v7().to_string()))?;
    }
    cx.publish(Deposited { account, amount });
    Ok(Uuid::now_v7().to_string()) // another one in each run
}

#[handler]
async fn on_each_node(event: Deposited) -> Handled {
    ran(format!("node {} {}", event.account, event.amount));
    Ok(())
}

#[handler(group = "audit", attempts = 1, on_dead = "park")]
async fn audit(event: Deposited) -> Handled {
    if event.account == "broken" {
        return Err(Failure::poison(io::Error::other("broken on purpose")));
    }
    ran(format!("audit {} {}", event.account, event.amount));
    Ok(())
}

#[handler]
async fn remind(command: Remind) -> Outcome<Remind> {
    ran(format!("remind {}", command.0));
    Ok(())
}

async fn send(State(mediator): State<Mediator>, Path(key): Path<String>, Json(command): Json<Deposit>) -> Json<Value> {
    // `local`: also while NATS is down, so that the event stays in the outbox.
    Json(match mediator.send(command).idempotency_key(key).local().detailed().await {
        Ok(reply) => json!({ "reply": reply.value, "replayed": reply.replayed }),
        Err(error) => match error.value.rejected() {
            Some(refusal) => json!({ "refusal": [refusal.code, refusal.message], "replayed": error.replayed }),
            None => json!({ "error": error.value.to_string() }),
        },
    })
}

async fn later(State(mediator): State<Mediator>, Path((text, second)): Path<(String, u64)>) -> Json<Uuid> {
    Json(mediator.enqueue(Remind(text)).at(UNIX_EPOCH + Duration::from_secs(second)).await.unwrap().id)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut servers = nats::Config::new(env::var("NATS_URL")?);
    (servers.inactive_threshold, servers.events.max_age, servers.dead.max_age) = (TWENTY_YEARS, TWENTY_YEARS, TWENTY_YEARS);
    let transport = nats::Transport::connect_with(servers).await?;
    let stores: convoke::Stores = match env::var("REDIS_URL") {
        Ok(url) => redis::Stores::connect_with(redis::Config::new(url).key_prefix(NAMESPACE)).await?.into(),
        Err(_) => transport.stores_with(nats::StoresConfig::new(NAMESPACE))?.into(),
    };
    let mut config = Config::default();
    (config.namespace, config.retention) = (NAMESPACE.into(), TWENTY_YEARS);
    let app = App::new("keeper").node(env::var("CONVOKE_NODE")?).config(config).transport(transport).stores(stores);
    let node = app.discover().start().await?;
    node.ready(Duration::from_secs(60)).await?;
    let routes = Router::new()
        .route("/readyz", get(async || ()))
        .route("/runs", get(async || Json(RUNS.lock().unwrap().clone())))
        .route("/deposit/{key}", post(send))
        .route("/later/{text}/{second}", post(later))
        .with_state(node.mediator());
    let listener = tokio::net::TcpListener::bind(env::var("CONVOKE_LISTEN")?).await?;
    tokio::spawn(async move { axum::serve(listener, routes).await });
    node.run_until(convoke::signal()).await?;
    Ok(())
}
