// docs/guides/testing.md:104 of 84001220
use std::{collections::BTreeMap, sync::{Arc, Mutex}};
use convoke::{App, Command, Context, Outcome, State, handler};
use convoke_testing::{Subject, assert_idempotent, outside::step};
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
    App::new("tea").edition(2027).state(orders.clone()).function(order_tea)
}

// In your crate, mark this #[test].
fn ordering_is_idempotent() {
    let subject = Subject::new(async || Orders::default(), async |orders| app(orders))
        .probe(async |orders| orders.lock().unwrap().clone());
    assert_idempotent(subject, OrderTea { cups: 2 });
}
pub fn main() { ordering_is_idempotent(); }
