use convoke::{Command, Context, Outcome, handler};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "orders.place.v1")]
struct PlaceOrder;

#[handler]
async fn place(_: PlaceOrder, cx: &Context) -> Outcome<PlaceOrder> {
    cx.transaction("announce", async |()| Ok(())).await?;
    Ok(())
}

fn main() {}
