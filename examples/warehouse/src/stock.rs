//! How many there are of each article.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
};

use axum::{
    Router,
    extract::Path,
    routing::{self, post},
};
use convoke::{
    App, Context, Handled, Mediator, Outcome, Rejection, State, handler,
    http::{command, query_with},
    redis::{self, Commit, Connection},
};
use warehouse_contracts::{AddStock, GetStock, ReserveStock, StockChanged};

/// The service. Redis keeps its quantities.
pub fn app() -> App {
    let app = App::new("stock").edition(2027).state(Quantities::default());
    app.function(add).function(reserve).function(count).function(get)
}

/// What clients may do.
pub fn routes() -> Router<Mediator> {
    Router::new()
        .route("/stock", post(command::<AddStock>()))
        .route("/stock/{sku}", routing::get(query_with(|Path(sku)| GetStock { sku })))
}

/// Filled from the stream at every start, so each node can answer.
#[derive(Clone, Default)]
struct Quantities(Arc<Mutex<HashMap<String, i64>>>);

impl Quantities {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, i64>> {
        self.0.lock().expect("no handler panics while it holds the lock")
    }
}

#[handler]
async fn add(cmd: AddStock, cx: &Context, State(redis): State<Connection>) -> Outcome<AddStock> {
    let added = i64::from(cmd.quantity);
    cx.commit_with(Commit::new().add(&key(&redis, &cmd.sku), added))?;
    cx.publish(StockChanged { sku: cmd.sku, change: added });
    Ok(())
}

#[handler]
async fn reserve(cmd: ReserveStock, cx: &Context, State(redis): State<Connection>) -> Outcome<ReserveStock> {
    let (key, wanted) = (key(&redis, &cmd.sku), i64::from(cmd.quantity));
    let there: Option<i64> = redis.query(redis::cmd("GET").arg(&key)).await?;
    let there = there.unwrap_or(0);
    if there < wanted {
        Err(Rejection::conflict("stock.short", format!("{wanted} requested, but only {there} in stock")))?;
    }
    // Written with the outcome and the event, or not at all. When another node was faster, this runs again.
    cx.commit_with(Commit::new().if_at_least(&key, wanted).add(&key, -wanted))?;
    cx.publish(StockChanged { sku: cmd.sku, change: -wanted });
    Ok(())
}

#[handler(view)]
async fn count(event: StockChanged, State(quantities): State<Quantities>) -> Handled {
    let mut quantities = quantities.lock();
    let quantity = quantities.entry(event.sku).or_default();
    *quantity = quantity.saturating_add(event.change);
    Ok(())
}

#[handler]
async fn get(ask: GetStock, State(quantities): State<Quantities>) -> Outcome<GetStock> {
    let unknown = || Rejection::not_found("stock.unknown", format!("unknown item {}", ask.sku));
    Ok(*quantities.lock().get(&ask.sku).ok_or_else(unknown)?)
}

/// Where the quantity of an article lies in Redis.
fn key(redis: &Connection, sku: &str) -> String {
    redis.key(format!("stock:{sku}"))
}
