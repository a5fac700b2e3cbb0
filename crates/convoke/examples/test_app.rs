//! Testing with `TestApp`: the production app on several nodes, with no servers.
//!
//! ```sh
//! cargo test -p convoke --features run --example test_app
//! ```
use axum::{Router, routing::post};
use convoke::{App, Command, Context, Event, Outcome, Rejection, handler, http::command};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "tea.order.v1", reply = String, error = Rejection, idempotent)]
struct OrderTea {
    cups: u32,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Event)]
#[event(name = "tea.ordered.v1", key = order)]
struct TeaOrdered {
    order: String,
}

#[handler]
async fn order_tea(cmd: OrderTea, cx: &Context) -> Outcome<OrderTea> {
    if cmd.cups == 0 {
        Err(Rejection::new("no-cups", "order at least one cup"))?;
    }
    let order = cx.id().to_string();
    cx.publish(TeaOrdered { order: order.clone() });
    Ok(order)
}

/// Shared by `main` and the tests, so the tests exercise the real wiring.
fn app() -> App {
    App::new("tea").edition(2027).discover()
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    convoke::run(app()).routes(Router::new().route("/orders", post(command::<OrderTea>()))).await
}

#[cfg(test)]
mod tests {
    use convoke_testing::TestApp;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_order_publishes_one_event_across_nodes_and_restarts() {
        let one = TestApp::start(app().node("one")).await;
        let two = one.start_beside(app().node("two")).await;
        let order = one.send(OrderTea { cups: 2 }).idempotency_key("k1").await.unwrap();

        let one = one.restart(app().node("one")).await;
        assert_eq!(two.send(OrderTea { cups: 2 }).idempotency_key("k1").await.unwrap(), order);

        one.settled().await;
        assert_eq!(one.published::<TeaOrdered>(), [TeaOrdered { order }]);
        assert!(one.dead_letters().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_order_is_rejected_and_publishes_nothing() {
        let tea = TestApp::start(app()).await;
        let error = tea.send(OrderTea { cups: 0 }).await.unwrap_err();
        assert_eq!(error.rejected().unwrap().code, "no-cups");
        tea.settled().await;
        assert_eq!(tea.published::<TeaOrdered>(), []);
    }
}
