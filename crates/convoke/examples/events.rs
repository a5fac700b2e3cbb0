//! Events: every node keeps an in-memory projection of the same event stream.
//!
//! ```sh
//! cargo run -p convoke --features run --example events
//! curl localhost:8080/prices -H 'content-type: application/json' -d '{"product":"tea","cents":450}'
//! curl 'localhost:8080/prices?product=tea'
//! ```
use std::{collections::HashMap, sync::Arc};

use axum::{Router, routing::post};
use convoke::http::{command, query};
use convoke::{App, Command, Context, Event, Handled, Outcome, Query, State, handler};
use serde::{Deserialize, Serialize};
use tokio::sync::RwLock;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "prices.set.v1")]
struct SetPrice {
    product: String,
    cents: u32,
}

/// The key makes every node apply a product's price changes in the same order.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "prices.changed.v1", key = product)]
struct PriceChanged {
    product: String,
    cents: u32,
}

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "prices.get.v1", reply = Option<u32>)]
struct GetPrice {
    product: String,
}

type Prices = Arc<RwLock<HashMap<String, u32>>>;

#[handler]
async fn set_price(cmd: SetPrice, cx: &Context) -> Outcome<SetPrice> {
    cx.publish(PriceChanged { product: cmd.product, cents: cmd.cents });
    Ok(())
}

/// A view runs on every node. At startup it replays the events that the stream still retains.
#[handler(view)]
async fn remember(event: PriceChanged, State(prices): State<Prices>) -> Handled {
    prices.write().await.insert(event.product, event.cents);
    Ok(())
}

#[handler]
async fn get_price(query: GetPrice, State(prices): State<Prices>) -> Outcome<GetPrice> {
    Ok(prices.read().await.get(&query.product).copied())
}

fn app() -> App {
    App::new("prices").edition(2027).state(Prices::default()).discover()
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/prices", post(command::<SetPrice>()).get(query::<GetPrice>()));
    convoke::run(app()).routes(routes).await
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_later_has_the_latest_price() {
    let one = convoke_testing::TestApp::start(app().node("one")).await;
    for cents in [400, 450] {
        one.send(SetPrice { product: "tea".into(), cents }).await.unwrap();
    }
    let two = one.start_beside(app().node("two")).await;
    two.settled().await;
    for node in [&one, &two] {
        assert_eq!(node.query(GetPrice { product: "tea".into() }).await.unwrap(), Some(450));
    }
}
