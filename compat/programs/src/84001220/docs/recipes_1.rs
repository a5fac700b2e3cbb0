// docs/start/recipes.md:8 of 84001220
use axum::{body::Bytes, extract::State, http::{HeaderMap, StatusCode}};
use convoke::{Command, Mediator};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "recipes.settle-payment.v1", idempotent)]
struct SettlePayment { event_id: String, order: String }

fn verified(_: &HeaderMap, _: &[u8]) -> Option<SettlePayment> { None }
async fn webhook(State(mediator): State<Mediator>, headers: HeaderMap, body: Bytes) -> StatusCode {
    // `verified` checks the signature with the provider's library, and parses the body.
    let Some(payment) = verified(&headers, &body) else { return StatusCode::UNAUTHORIZED };
    let key = payment.event_id.clone();
    match mediator.enqueue(payment).idempotency_key(key).await {
        Ok(_) => StatusCode::ACCEPTED,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE, // the provider will try again
    }
}
