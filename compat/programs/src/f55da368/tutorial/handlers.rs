use std::{collections::BTreeMap, sync::Arc};

use convoke::{Context, Handled, Outcome, Rejection, State, handler};
use tokio::sync::RwLock;

use crate::messages::{ListOrders, OrderPlaced, PlaceOrder};

/// This node's copy of the orders, by ID.
pub(crate) type Orders = Arc<RwLock<BTreeMap<String, String>>>;

#[handler]
async fn place_order(cmd: PlaceOrder, cx: &Context) -> Outcome<PlaceOrder> {
    if cmd.quantity > 10 {
        Err(Rejection::new("too-many", "you can order at most 10"))?;
    }
    let id = cx.id().to_string();
    cx.publish(OrderPlaced { id: id.clone(), item: cmd.item, quantity: cmd.quantity });
    Ok(id)
}

#[handler(view)]
async fn remember_order(event: OrderPlaced, State(orders): State<Orders>) -> Handled {
    orders.write().await.insert(event.id, format!("{} x {}", event.quantity, event.item));
    Ok(())
}

#[handler]
async fn list_orders(_: ListOrders, State(orders): State<Orders>) -> Outcome<ListOrders> {
    Ok(orders.read().await.values().cloned().collect())
}

#[handler(group = "mail")]
async fn confirm_order(event: OrderPlaced, cx: &Context) -> Handled {
    println!("{} emails a confirmation for {}", cx.node(), event.item);
    Ok(())
}
