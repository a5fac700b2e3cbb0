//! An order service.
mod handlers;
mod messages;

use axum::{Router, routing::post};
use convoke::App;
use convoke::http::{command, query};

use handlers::Orders;
use messages::{ListOrders, PlaceOrder};

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let app = App::new("shop").edition(2027).views_may_forget().state(Orders::default()).discover();
    let routes = Router::new().route("/orders", post(command::<PlaceOrder>()).get(query::<ListOrders>()));
    convoke::run(app).routes(routes).await
}
