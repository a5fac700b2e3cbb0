// docs/guides/http.md:124 of 84001220
use convoke::http::{ApiRouter, command, openapi_route};
use convoke::{Command, Mediator};

/// Takes a seat.
#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "places.take.v1", idempotent)]
struct TakePlace { row: u32 }

fn routes() -> axum::Router<Mediator> {
    let api = ApiRouter::new().post("/places", command::<TakePlace>());
    let openapi = api.openapi("Places", env!("CARGO_PKG_VERSION"));
    axum::Router::from(api).merge(openapi_route(&openapi))
}
