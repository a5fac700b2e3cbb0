// docs/background/comparison.md:161 of f55da368
use axum::{Router, routing::post};
use convoke::{App, Command, Context, Event, Handled, Outcome, handler, http::command};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "orders.ship.v1")]
struct ShipOrder { order: String }

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "orders.shipped.v1", key = order)]
struct OrderShipped { order: String }

#[handler]
async fn ship(cmd: ShipOrder, cx: &Context) -> Outcome<ShipOrder> {
    cx.publish(OrderShipped { order: cmd.order }); // sent only if the handler succeeds
    Ok(())
}

#[handler(group = "mail")]
async fn notify_customer(event: OrderShipped) -> Handled {
    println!("{} is on its way", event.order);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/shipments", post(command::<ShipOrder>()));
    convoke::run(App::new("orders").discover()).routes(routes).await
}
