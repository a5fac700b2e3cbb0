// docs/guides/http.md:190 of f55da368
use axum::routing::get;
use convoke::http::{ApiRouter, command, openapi_route};
use convoke::{Command, Mediator};

/// Takes a seat.
#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "places.take.v1", idempotent)]
struct TakePlace { row: u32 }

fn routes() -> axum::Router<Mediator> {
    let api = ApiRouter::new().post("/places", command::<TakePlace>());
    let mut openapi = api.openapi("Places", env!("CARGO_PKG_VERSION"));
    // The document is plain JSON, so you can add routes that send no message.
    openapi["paths"]["/rows"]["get"] = serde_json::json!({ "responses": { "200": { "description": "The number of rows." } } });
    axum::Router::from(api).route("/rows", get(|| async { "17" })).merge(openapi_route(&openapi))
}
