//! Runs one node of the order service.
use axum::{Router, http::request::Parts, routing::post};
use convoke::http::{authenticate, command, query};
use convoke::{Caller, Denied};
use shop::messages::{ListOrders, PlaceOrder};

/// For the tutorial only: it believes the name that the client sends.
async fn identify(request: Parts) -> Result<Caller, Denied> {
    let user = request.headers.get("x-user").and_then(|name| name.to_str().ok());
    user.map(Caller::new).ok_or_else(|| Denied::unauthenticated("send your name in X-User"))
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new()
        .route("/orders", post(command::<PlaceOrder>()).get(query::<ListOrders>()))
        .route_layer(authenticate(identify));
    convoke::run(shop::app())
        .database("sqlite://shop.db") // unless DATABASE_URL is set
        .migrations(shop::MIGRATIONS)
        .routes(routes)
        .await
}
