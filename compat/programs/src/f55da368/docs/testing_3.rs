// docs/guides/testing.md:124 of f55da368
use std::{collections::BTreeMap, sync::{Arc, Mutex}, time::Duration};
use convoke::{App, Command, Context, Outcome, State, handler};
use convoke_testing::{Faults, Subject, TestApp, assert_idempotent, outside::step};
use uuid::Uuid;

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "tea.order.v1", reply = Uuid, idempotent)]
struct OrderTea { cups: u32 }

/// A fake database. It is created outside the app, so it survives crashes.
type Orders = Arc<Mutex<BTreeMap<Uuid, u32>>>;

#[handler]
async fn order_tea(cmd: OrderTea, cx: &Context, State(orders): State<Orders>) -> Outcome<OrderTea> {
    // `step` marks an external call, so that a test can crash the node before and after it.
    step("put order", async { orders.lock().unwrap().insert(cx.id(), cmd.cups) }).await;
    Ok(cx.id())
}

fn app(orders: &Orders) -> App {
    App::new("tea").state(orders.clone()).function(order_tea)
}

// In your crate, mark this #[tokio::test(start_paused = true)].
async fn each_customer_gets_one_order() {
    let orders = Orders::default();
    let make_app = { let orders = orders.clone(); move || app(&orders) };
    let faults = Faults::seeded().drop(0.05).delay(0.2, Duration::from_millis(300)).crash(0.01);
    let tea = TestApp::of(make_app).faults(faults).start().await;
    for customer in 0..10 {
        // Retry with the same key until the outcome is known, as a real client would.
        while tea.send(OrderTea { cups: 1 }).idempotency_key(format!("c{customer}")).await.is_err() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    tea.settled().await;
    assert_eq!(orders.lock().unwrap().len(), 10);
}

// In your crate, mark this #[test].
fn ordering_is_idempotent() {
    let subject = Subject::new(async || Orders::default(), async |orders| app(orders))
        .probe(async |orders| orders.lock().unwrap().clone());
    assert_idempotent(subject, OrderTea { cups: 2 });
}
fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(each_customer_gets_one_order());
    ordering_is_idempotent();
}
