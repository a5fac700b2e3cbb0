//! Idempotency: a client can retry a payment on any node and is charged once.
//!
//! Run the `curl` command twice. The second response has `Idempotent-Replayed: true`.
//!
//! ```sh
//! cargo run -p convoke --features run --example idempotency
//! curl -i localhost:8080/payments -H 'idempotency-key: basket-17' \
//!   -H 'content-type: application/json' -d '{"cents":450}'
//! ```
use std::io;

use axum::{Router, routing::post};
use convoke::{App, Command, Context, Outcome, Rejection, handler, http::command};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "payments.charge.v1", reply = Uuid, error = Rejection, idempotent)]
struct Charge {
    cents: u32,
}

#[handler]
async fn charge(cmd: Charge, cx: &Context) -> Outcome<Charge> {
    if cmd.cents > 100_000 {
        // A rejection is stored like a reply, and retries receive it too.
        Err(Rejection::new("over-limit", "the amount exceeds the card's limit"))?;
    }
    // If this node crashes after the call, the handler runs again with the same `cx.id()`.
    call_provider(cx.id(), cmd.cents).await?;
    Ok(cx.id())
}

/// Stands in for a payment provider that accepts an idempotency key.
async fn call_provider(key: Uuid, cents: u32) -> io::Result<()> {
    println!("charging {cents} cents with key {key}");
    Ok(())
}

fn app() -> App {
    App::new("payments").edition(2027).discover()
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/payments", post(command::<Charge>()));
    convoke::run(app()).routes(routes).await
}

#[tokio::test(start_paused = true)]
async fn a_retry_on_another_node_gets_the_stored_reply() {
    let one = convoke_testing::TestApp::start(app().node("one")).await;
    let two = one.start_beside(app().node("two")).await;
    let payment = one.send(Charge { cents: 450 }).idempotency_key("basket-17").await.unwrap();

    let retry = two.send(Charge { cents: 450 }).idempotency_key("basket-17").detailed().await.unwrap();
    assert_eq!((retry.value, retry.replayed), (payment, true));

    let changed = two.send(Charge { cents: 900 }).idempotency_key("basket-17").await;
    assert!(matches!(changed, Err(convoke::SendError::KeyReused)));
}
