//! A fault is logged once, with the fields that find it.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use axum::{
    Router,
    body::{Body, to_bytes},
    http::Request,
    routing::post,
};
use convoke::{App, Caller, Command, Event, Failure, Handled, Outcome, handler, http::command};
use convoke_testing::eventually;
use serde::{Deserialize, Serialize};
use tower::ServiceExt as _;

use crate::failing::Lines;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "faults.refund.v1", idempotent)]
struct Refund {}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "faults.quote.v1")]
struct Quote {}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "faults.paid.v1", key = order)]
struct Paid {
    order: String,
}

fn down() -> std::io::Error {
    std::io::Error::other("https://shop:secret@bank is down")
}

#[handler]
async fn refund(_: Refund) -> Outcome<Refund> {
    Err(down())?
}

#[handler]
async fn quote(_: Quote) -> Outcome<Quote> {
    Err(down())?
}

#[handler(group = "book")]
async fn book(_: Paid) -> Handled {
    Err(Failure::poison("the ledger is closed"))
}

fn containing(lines: &Lines, text: &str) -> Vec<String> {
    lines.0.lock().unwrap().iter().filter(|line| line.contains(text)).cloned().collect()
}

#[tokio::test]
async fn the_id_of_an_http_error_finds_the_one_line_of_its_fault() {
    let lines = Lines::default();
    let _listening = tracing::subscriber::set_default(lines.clone());
    let node = App::new("faults").node("n1").function(refund).function(quote).start().await.unwrap();
    let routes = Router::new().route("/refund", post(command::<Refund>()));
    let routes = routes.route("/quote", post(command::<Quote>())).with_state(node.mediator());
    // The second refund is a retry, which runs under the ID of the first.
    for (sent, path) in ["/quote", "/refund", "/refund"].into_iter().enumerate() {
        let mut request = Request::post(path).header("content-type", "application/json");
        if path == "/refund" {
            request = request.header("idempotency-key", "refund-17");
        }
        let response = routes.clone().oneshot(request.body(Body::from("{}")).unwrap()).await.unwrap();
        assert_eq!(response.status(), 500);
        let body = to_bytes(response.into_body(), 4096).await.unwrap();
        let problem: serde_json::Value = serde_json::from_slice(&body).unwrap();
        let found = containing(&lines, problem["id"].as_str().unwrap());
        assert!(found.len() == 1 && found[0].contains("https://***@bank is down"), "{found:?}");
        assert_eq!(containing(&lines, "bank is down").len(), sent + 1);
    }
}

#[tokio::test]
async fn the_line_of_a_dead_letter_names_its_key_tenant_caller_and_correlation() {
    let lines = Lines::default();
    let _listening = tracing::subscriber::set_default(lines.clone());
    let node = App::new("faults").node("n1").tenant("tenant").function(book).start().await.unwrap();
    let ann = node.mediator().with_caller(Caller::new("ann").with_tenant("acme"));
    ann.publish(Paid { order: "order-17".into() }).await.unwrap();
    eventually("it is dead-lettered", async || !containing(&lines, "the ledger is closed").is_empty()).await;
    let line = containing(&lines, "the ledger is closed").remove(0);
    let fields = [r#"key="order-17""#, r#"tenant="acme""#, r#"caller="ann""#, "correlation_id="];
    assert!(fields.iter().all(|field| line.contains(field)), "{line}");
}
