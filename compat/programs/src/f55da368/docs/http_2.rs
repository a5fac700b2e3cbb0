// docs/guides/http.md:93 of f55da368
use axum::{Router, routing::{get, post}};
use convoke::http::{enqueue, job};
use convoke::{Command, Mediator};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "exports.run.v1", reply = String, idempotent)]
struct Export { month: u8 }

fn routes() -> Router<Mediator> {
    Router::new()
        .route("/exports", post(enqueue::<Export>().job_location("/exports")))
        .route("/exports/{key}", get(job::<Export>()))
}
