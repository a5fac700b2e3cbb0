use axum::extract::State;
use convoke::{Command, Outcome, handler};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "orders.place.v1")]
struct PlaceOrder;

#[handler]
async fn place(_: PlaceOrder, State(_): State<u64>) -> Outcome<PlaceOrder> {
    Ok(())
}

fn main() {}
