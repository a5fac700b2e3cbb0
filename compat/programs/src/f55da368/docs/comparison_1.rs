// docs/background/comparison.md:93 of f55da368
use convoke::{Event, Handled, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "orders.placed.v1")]
struct OrderPlaced { order: String }

/// Runs on one node of the group. The event is dead-lettered after five failed attempts.
#[handler(group = "invoices", attempts = 5, backoff = "1s")]
async fn send_invoice(event: OrderPlaced) -> Handled {
    println!("invoice for {}", event.order);
    Ok(())
}
