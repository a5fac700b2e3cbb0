//! The service's projections. An error can quote application data, so only token holders see its text.
use std::time::Duration;

use axum::{Json, Router, extract::FromRef, routing::get};
use convoke_core::{
    Mediator, StatusCode,
    backend::{
        projection::ProjectionStatus,
        store::{StoreError, StoreErrorKind},
    },
};
use serde::Serialize;
use tokio::{sync::watch, time::sleep};
use tracing::{debug, info, warn};

use super::viewer::Operator;
use crate::ProblemDetails;

const READ_EVERY: Duration = Duration::from_secs(1);

/// A projection as every viewer sees it.
#[derive(Debug, Clone, Serialize)]
pub(super) struct ProjectionFigures {
    name: String,
    position: u64,
    end: u64,
    applied: u64,
    skipped: u64,
    has_caught_up: bool,
    has_stopped: bool,
    lag_ms: u64,
    node: String,
    updated_unix_ms: u64,
}

impl From<ProjectionStatus> for ProjectionFigures {
    fn from(status: ProjectionStatus) -> Self {
        Self {
            has_stopped: status.error.is_some(),
            name: status.name,
            position: status.position,
            end: status.end,
            applied: status.applied,
            skipped: status.skipped,
            has_caught_up: status.has_caught_up,
            lag_ms: status.lag_ms,
            node: status.node,
            updated_unix_ms: status.updated_unix_ms,
        }
    }
}

/// Reads the projections until it is dropped. They are `None` while the store does not respond.
pub(super) async fn read_projections(
    mediator: &Mediator,
    figures: &watch::Sender<Option<Vec<ProjectionFigures>>>,
) {
    loop {
        let read = match list(mediator).await {
            Ok(all) => Some(all.into_iter().map(ProjectionFigures::from).collect()),
            // The database of a service without projections may lack their tables.
            Err(error) if error.kind() == StoreErrorKind::Refused => {
                debug!(%error, "failed to list projections");
                Some(Vec::new())
            }
            Err(_) => None, // the status reports the store's outage
        };
        figures.send_replace(read);
        sleep(READ_EVERY).await;
    }
}

/// `GET /dashboard/projections`, with the errors. It needs the token.
pub(super) fn token_routes<S>() -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let with_errors = async |Operator(mediator): Operator| {
        let all = list(&mediator).await.map_err(|error| {
            warn!(%error, "failed to list projections");
            let detail = "failed to read the projections; check the node's log and try again";
            ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail).retry_after(1)
        })?;
        info!("the errors of projections were viewed on the dashboard");
        Ok::<_, ProblemDetails>(Json(all))
    };
    Router::new().route("/dashboard/projections", get(with_errors))
}

async fn list(mediator: &Mediator) -> Result<Vec<ProjectionStatus>, StoreError> {
    match mediator.projections() {
        Some(admin) => admin.list().await,
        None => Ok(Vec::new()),
    }
}
