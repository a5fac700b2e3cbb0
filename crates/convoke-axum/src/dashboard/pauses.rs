//! The routes that pause and resume handlers. Reasons are free text, so only token holders see them.
use axum::{
    Json, Router,
    extract::FromRef,
    routing::{get, post},
};
use convoke_core::Mediator;
use serde::Deserialize;
use tracing::info;

use super::{viewer::Operator, workflows::problem};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedHandler {
    handler: String,
    #[serde(default)]
    reason: String,
}

/// `GET /dashboard/pauses`, `POST /dashboard/pauses/pause` and `POST /dashboard/pauses/resume`. All need the token.
pub(super) fn token_routes<S>() -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let list = async |Operator(mediator): Operator| {
        info!("the reasons for pauses were viewed on the dashboard");
        mediator.pauses().list().await.map(Json).map_err(|error| problem(&error))
    };
    let pause = async |Operator(mediator): Operator, Json(wanted): Json<WantedHandler>| {
        mediator
            .pauses()
            .pause(&wanted.handler, &wanted.reason)
            .await
            .map(Json)
            .map_err(|error| problem(&error))
    };
    let resume = async |Operator(mediator): Operator, Json(wanted): Json<WantedHandler>| {
        mediator.pauses().resume(&wanted.handler).await.map(Json).map_err(|error| problem(&error))
    };
    Router::new()
        .route("/dashboard/pauses", get(list))
        .route("/dashboard/pauses/pause", post(pause))
        .route("/dashboard/pauses/resume", post(resume))
}
