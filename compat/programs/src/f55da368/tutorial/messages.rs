use convoke::{Command, Event, Query, Rejection};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "shop.place-order.v1", reply = String, error = Rejection, idempotent)]
pub(crate) struct PlaceOrder {
    pub item: String,
    pub quantity: u32,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "shop.order-placed.v1", key = id)]
pub(crate) struct OrderPlaced {
    pub id: String,
    pub item: String,
    pub quantity: u32,
}

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "shop.list-orders.v1", reply = Vec<String>)]
pub(crate) struct ListOrders {}
