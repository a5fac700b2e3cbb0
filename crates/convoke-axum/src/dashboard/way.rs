use std::{collections::HashMap, sync::Arc};

use axum::{
    Json, Router,
    extract::{FromRef, Query},
    routing::get,
};
use convoke_core::{Mediator, StatusCode, report::MessageRun};
use serde::Deserialize;
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::{
    live::LiveFeed,
    viewer::{Operator, Viewer},
};
use crate::ProblemDetails;

/// The most questions at once: each goes to all nodes.
const QUESTIONS_MAX: usize = 4;
/// The most runs in one answer. An event may run on hundreds of nodes.
const RUNS_MAX: usize = 200;

#[derive(Debug, Deserialize)]
struct WantedMessage {
    /// `None` for the newest chain.
    id: Option<Uuid>,
}

/// `GET /dashboard/way?id=`: what became of a message, with names and times. Only a token holder gets the IDs.
pub(super) fn routes<S>(feed: &Arc<LiveFeed>) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let places = Arc::new(Semaphore::new(QUESTIONS_MAX));
    let feed = Arc::clone(feed);
    let way = async move |viewer: Viewer,
                          Operator(mediator): Operator,
                          Query(WantedMessage { id }): Query<WantedMessage>| {
        let Ok(_place) = places.try_acquire() else {
            let detail = "too many message history requests on this node; try again later";
            return Err(ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail).retry_after(1));
        };
        let Some(id) = id.or_else(|| feed.latest()) else { return Ok(Json(Vec::new())) };
        let mut runs: Vec<MessageRun> = mediator.runs_of(id).await;
        runs.truncate(RUNS_MAX);
        if !viewer.has_token {
            replace_ids(&mut runs);
        }
        Ok(Json(runs))
    };
    Router::new().route("/dashboard/way", get(way))
}

/// Numbers the messages from 1, which keeps the shape of the chain.
fn replace_ids(runs: &mut [MessageRun]) {
    let mut numbers = HashMap::new();
    for id in runs
        .iter_mut()
        .flat_map(|run| [&mut run.correlation, &mut run.id].into_iter().chain(&mut run.causation))
    {
        let next = Uuid::from_u128(numbers.len() as u128 + 1);
        *id = *numbers.entry(*id).or_insert(next);
    }
}
