use convoke::{Command, Event, Handled, Outcome, handler};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "orders.place.v1")]
struct PlaceOrder;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "orders.placed.v1")]
struct OrderPlaced;

#[handler(group = "billing", every_node)]
async fn bill(_: OrderPlaced) -> Handled {
    Ok(())
}

#[handler(every_node)]
async fn place(_: PlaceOrder) -> Outcome<PlaceOrder> {
    Ok(())
}

#[handler(unordered)]
async fn mail(_: OrderPlaced) -> Handled {
    Ok(())
}

fn main() {}
