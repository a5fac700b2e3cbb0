use convoke::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "orders.place.v1")]
struct PlaceOrder;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "orders.placed.v1")]
struct OrderPlaced;

#[handler]
async fn place(_: State<u64>, _: PlaceOrder) -> Outcome<PlaceOrder> {
    Ok(())
}

#[handler]
async fn on_placed(_: Mediator, _: State<u64>, _: &Context, _: OrderPlaced) -> Handled {
    Ok(())
}

fn main() {}
