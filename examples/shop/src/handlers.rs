use std::time::Duration;

use convoke::sql::{AnyTx, Database, sqlx::query};
use convoke::{Caller, Context, Handled, OrFault, Outcome, Rejection, State, handler};

use crate::messages::{AskForReview, ListOrders, OrderPlaced, PlaceOrder};

#[handler]
async fn place_order(order: PlaceOrder, caller: Caller, cx: &Context, mut tx: AnyTx) -> Outcome<PlaceOrder> {
    if !(1..=10).contains(&order.quantity) {
        Err(Rejection::new("bad-quantity", "you can order 1 to 10"))?;
    }
    let id = cx.id().to_string();
    let insert = query("INSERT INTO orders (id, customer, item, quantity) VALUES ($1, $2, $3, $4)");
    tx.execute(insert.bind(&id).bind(caller.id()).bind(order.item).bind(order.quantity)).await.or_fault()?;
    cx.publish(OrderPlaced { id: id.clone() });
    cx.enqueue_after(Duration::from_hours(72), AskForReview { id: id.clone() });
    Ok(id)
}

#[handler(group = "mail")]
async fn confirm_order(placed: OrderPlaced, caller: Caller) -> Handled {
    println!("emailing {} a confirmation of order {}", caller.id(), placed.id);
    Ok(())
}

#[handler]
async fn ask_for_review(ask: AskForReview, mut tx: AnyTx) -> Outcome<AskForReview> {
    tx.execute(query("INSERT INTO review_requests (order_id) VALUES ($1)").bind(ask.id)).await.or_fault()?;
    Ok(())
}

#[handler]
async fn list_orders(_: ListOrders, caller: Caller, State(db): State<Database>) -> Outcome<ListOrders> {
    let select = query("SELECT quantity, item FROM orders WHERE customer = $1 ORDER BY id");
    let rows: Vec<(i64, String)> = db.fetch_all(select.bind(caller.id())).await.or_fault()?;
    Ok(rows.iter().map(|(quantity, item)| format!("{quantity} x {item}")).collect())
}
