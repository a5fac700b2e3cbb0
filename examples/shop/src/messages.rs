//! What the service accepts and announces.
use convoke::{Command, Event, Query, Rejection};
use serde::{Deserialize, Serialize};

/// Places an order, and replies with its ID.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "shop.place-order.v1", reply = String, error = Rejection, idempotent)]
pub struct PlaceOrder {
    /// The product's name.
    pub item: String,
    /// From 1 to 10.
    pub quantity: i64,
}

/// An order was placed.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "shop.order-placed.v1", key = id)]
pub struct OrderPlaced {
    /// The order's ID.
    pub id: String,
}

/// Asks the customer to review an order.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "shop.ask-for-review.v1")]
pub struct AskForReview {
    /// The order's ID.
    pub id: String,
}

/// Lists the caller's orders.
#[derive(Debug, Clone, Serialize, Deserialize, Query)]
#[query(name = "shop.list-orders.v1", reply = Vec<String>)]
pub struct ListOrders {}
