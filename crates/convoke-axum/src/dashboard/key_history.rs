//! The route that searches the history of a key. Keys and payloads are application data, so it needs the token.
use std::sync::Arc;

use axum::{Json, Router, extract::FromRef, routing::post};
use convoke_core::{Mediator, report::KeyHistory};
use serde::Deserialize;
use tracing::info;

use super::{hidden::HiddenFields, viewer::Operator, workflows::problem};
use crate::ProblemDetails;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedKey {
    key: String,
    next: Option<String>,
}

/// `POST /dashboard/history`. The key is in the body, so that no access log has it.
pub(super) fn token_routes<S>(hidden: HiddenFields) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let hidden = Arc::new(hidden);
    let search = async move |Operator(mediator): Operator, Json(WantedKey { key, next }): Json<WantedKey>| {
        let found = match next {
            None => mediator.history(key).await,
            Some(next) => mediator.history_page(&key, Some(&next)).await,
        };
        let mut history: KeyHistory = found.map_err(|error| problem(&error))?;
        for entry in &mut history.entries {
            entry.payload.iter_mut().for_each(|payload| hidden.strip(payload));
            for error in entry.details.iter_mut().filter_map(|detail| detail.error.as_mut()) {
                *error = hidden.strip_error(error);
            }
        }
        info!(entries = history.entries.len(), "the history of a key was viewed on the dashboard");
        Ok::<_, ProblemDetails>(Json(history))
    };
    Router::new().route("/dashboard/history", post(search))
}
