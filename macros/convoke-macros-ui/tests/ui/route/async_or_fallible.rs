use axum::extract::Path;
use convoke::{Command, Rejection, http::command_with};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "orders.place.v1")]
struct PlaceOrder;

fn awaits() {
    let _ = command_with(async |Path(_): Path<u64>| PlaceOrder);
}

fn fails() {
    let _ = command_with(|Path(_): Path<u64>| Ok::<_, Rejection>(PlaceOrder));
}

fn main() {
    awaits();
    fails();
}
