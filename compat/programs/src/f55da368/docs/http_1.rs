// docs/guides/http.md:7 of f55da368
use axum::{Router, extract::Path, routing::{get, post}};
use convoke::http::{command, command_with, query_with};
use convoke::{Command, Mediator, Query, Rejection};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "desk.open.v1", reply = u64, idempotent)]
struct OpenTicket { title: String }

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "desk.close.v1", error = Rejection)]
struct CloseTicket { id: u64 }

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "desk.get.v1", reply = String, error = Rejection)]
struct GetTicket { id: u64 }

fn routes() -> Router<Mediator> {
    Router::new()
        .route("/tickets", post(command::<OpenTicket>().location(|id| format!("/tickets/{id}"))))
        .route("/tickets/{id}", get(query_with(|Path(id): Path<u64>| GetTicket { id })))
        .route("/tickets/{id}/close", post(command_with(|Path(id): Path<u64>| CloseTicket { id })))
}
