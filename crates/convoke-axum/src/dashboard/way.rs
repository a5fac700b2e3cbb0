use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{FromRef, Query, State},
    routing::get,
};
use convoke_core::{Mediator, StatusCode, report::MessageRun};
use serde::Deserialize;
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::ProblemDetails;

/// The most questions at once: each goes to all nodes.
const QUESTIONS_MAX: usize = 4;
/// The most runs in one answer. An event may run on hundreds of nodes.
const RUNS_MAX: usize = 200;

#[derive(Debug, Deserialize)]
struct WantedMessage {
    id: Uuid,
}

/// `GET /dashboard/way?id=`: what became of a message, with ids, names and times.
pub(super) fn routes<S>() -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let places = Arc::new(Semaphore::new(QUESTIONS_MAX));
    let way = async move |State(mediator): State<Mediator>,
                          Query(WantedMessage { id }): Query<WantedMessage>| {
        let Ok(_place) = places.try_acquire() else {
            let detail = "too many message history requests on this node; try again later";
            return Err(ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail).retry_after(1));
        };
        let mut runs: Vec<MessageRun> = mediator.runs_of(id).await;
        runs.truncate(RUNS_MAX);
        Ok(Json(runs))
    };
    Router::new().route("/dashboard/way", get(way))
}
