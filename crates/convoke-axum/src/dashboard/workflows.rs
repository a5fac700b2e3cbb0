//! The routes that list and cancel waiting workflows. Keys are application data, so only token holders see them.
use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{FromRef, Query},
    routing::{get, post},
};
use convoke_core::{
    Mediator, StatusCode,
    report::{JobAdminError, JobAdminErrorKind, WorkflowPage},
};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tracing::{info, warn};

use super::viewer::{Operator, Viewer};
use crate::ProblemDetails;

/// The workflows on one page.
const PAGE: usize = 10;
/// The listings that a node runs concurrently for viewers without a token. Each one reads the broker and the stores.
const LISTINGS_MAX: usize = 4;

#[derive(Debug, Deserialize)]
struct WantedPage {
    #[serde(default)]
    after: u64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedJob {
    command: String,
    key: String,
}

#[derive(Debug, Serialize)]
struct Cancelled {
    cancelled: bool,
}

/// `GET /dashboard/workflows?after=`: a page without keys.
pub(super) fn public_routes<S>() -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let places = Arc::new(Semaphore::new(LISTINGS_MAX));
    let list = async move |_: Viewer,
                           Operator(mediator): Operator,
                           Query(WantedPage { after }): Query<WantedPage>| {
        let Ok(_place) = places.try_acquire() else {
            let detail = "too many workflow listings on this node; try again later";
            return Err(ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail).retry_after(1));
        };
        let mut page = page(&mediator, after).await?;
        page.workflows = page.workflows.into_iter().map(|workflow| workflow.without_keys()).collect();
        Ok(Json(page))
    };
    Router::new().route("/dashboard/workflows", get(list))
}

/// `GET /dashboard/workflows/keys?after=` and `POST /dashboard/workflows/cancel`. Both need the token.
pub(super) fn token_routes<S>() -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let list = async |Operator(mediator): Operator, Query(WantedPage { after }): Query<WantedPage>| {
        let page = page(&mediator, after).await?;
        info!(workflows = page.workflows.len(), "the keys of waiting workflows were viewed on the dashboard");
        Ok::<_, ProblemDetails>(Json(page))
    };
    let cancel = async |Operator(mediator): Operator, Json(WantedJob { command, key }): Json<WantedJob>| {
        mediator.jobs().cancel(&command, &key).await.map_err(|error| problem(&error))?;
        info!(command, key, "a workflow was cancelled from the dashboard");
        Ok::<_, ProblemDetails>(Json(Cancelled { cancelled: true }))
    };
    Router::new()
        .route("/dashboard/workflows/keys", get(list))
        .route("/dashboard/workflows/cancel", post(cancel))
}

async fn page(mediator: &Mediator, after: u64) -> Result<WorkflowPage, ProblemDetails> {
    mediator.jobs().waiting(None, after, PAGE).await.map_err(|error| problem(&error))
}

pub(super) fn problem(error: &JobAdminError) -> ProblemDetails {
    let status = match error.kind() {
        JobAdminErrorKind::NoHandler | JobAdminErrorKind::UnknownJob => StatusCode::NOT_FOUND,
        JobAdminErrorKind::Finished => StatusCode::CONFLICT,
        JobAdminErrorKind::Invalid => StatusCode::BAD_REQUEST,
        _ => {
            warn!(%error, "an action of the dashboard failed");
            let detail = "failed to reach the broker or the stores; check the node's log and try again";
            return ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail).retry_after(1);
        }
    };
    ProblemDetails::new(status, error.to_string())
}
