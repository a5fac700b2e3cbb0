//! A workflow (saga): reserve stock, wait for the payment, then ship or compensate.
//!
//! ```sh
//! cargo run -p convoke --features run --example workflow
//! curl localhost:8080/orders -H 'content-type: application/json' -H 'idempotency-key: order-17' -d 17
//! curl localhost:8080/payments -H 'content-type: application/json' -d 17
//! ```
use std::{io, time::Duration};

use axum::{Router, routing::post};
use convoke::http::{command, enqueue};
use convoke::{App, Command, Context, Event, Outcome, handler};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "orders.fulfil.v1", idempotent)]
struct Fulfil(u32);

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "stock.reserve.v1", idempotent)]
struct Reserve(u32);

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "stock.release.v1", idempotent)]
struct Release(u32);

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "orders.pay.v1")]
struct Pay(u32);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "orders.paid.v1", key = order)]
struct Paid {
    order: u32,
}

/// Runs again from the top after a wait or a crash, on any node. Finished steps return their stored results.
#[handler]
async fn fulfil(Fulfil(order): Fulfil, cx: &Context) -> Outcome<Fulfil> {
    cx.call(Reserve(order)).await??;
    match cx.wait::<Paid>(order, Duration::from_mins(30)).await? {
        Some(_) => cx.once("label", async |id| print_label(order, id)).await?,
        None => cx.call(Release(order)).await??,
    }
    Ok(())
}

/// Stands in for a carrier's API that uses `id` as an idempotency key.
fn print_label(order: u32, id: uuid::Uuid) -> io::Result<()> {
    println!("label {id} for order {order}");
    Ok(())
}

#[handler]
async fn reserve(Reserve(order): Reserve) -> Outcome<Reserve> {
    println!("reserved stock for order {order}");
    Ok(())
}

#[handler]
async fn release(Release(order): Release) -> Outcome<Release> {
    println!("released stock of order {order}");
    Ok(())
}

#[handler]
async fn pay(Pay(order): Pay, cx: &Context) -> Outcome<Pay> {
    cx.publish(Paid { order });
    Ok(())
}

fn app() -> App {
    App::new("checkout").edition(2027).awaits::<Paid>().discover()
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/orders", post(enqueue::<Fulfil>()));
    convoke::run(app()).routes(routes.route("/payments", post(command::<Pay>()))).await
}

#[tokio::test(start_paused = true)]
async fn only_the_unpaid_order_is_released() {
    let one = convoke_testing::TestApp::start(app().node("one")).await;
    let two = one.start_beside(app().node("two")).await;
    one.enqueue(Fulfil(1)).await.unwrap();
    one.enqueue(Fulfil(2)).await.unwrap();
    two.send(Pay(1)).await.unwrap();
    tokio::time::sleep(Duration::from_mins(31)).await;
    one.settled().await;
    assert_eq!(one.sent::<Reserve>().len(), 2);
    assert!(matches!(one.sent::<Release>()[..], [Release(2)]));
}
