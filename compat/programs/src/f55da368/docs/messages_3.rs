// docs/guides/messages.md:101 of f55da368
use convoke::{Command, Context, Outcome, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "orders.place.v1", reply = String)]
struct PlaceOrderV1 { item: String }

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "orders.place.v2", reply = String)]
struct PlaceOrder { items: Vec<String> }

#[handler]
async fn place(cmd: PlaceOrder, cx: &Context) -> Outcome<PlaceOrder> {
    Ok(format!("order {} has {} items", cx.id(), cmd.items.len()))
}

#[handler]
async fn place_v1(old: PlaceOrderV1, cx: &Context) -> Outcome<PlaceOrderV1> {
    place(PlaceOrder { items: vec![old.item] }, cx).await
}
