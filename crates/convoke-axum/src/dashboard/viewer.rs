//! Who may see the dashboard, and for whom it acts.
use std::convert::Infallible;

use axum::extract::{FromRef, FromRequestParts};
use convoke_core::{Mediator, StatusCode};
use http::request::Parts;

use crate::{Bearer, ProblemDetails, serve::PrivatePort};

/// A dashboard's rules, in the extensions of each of its requests.
#[derive(Debug, Clone, Default)]
pub(super) struct Access {
    pub(super) bearer: Option<Bearer>,
    pub(super) is_public: bool,
}

/// A client that may see the dashboard. Every route that is not behind the token extracts it.
pub(super) struct Viewer {
    pub(super) has_token: bool,
}

impl<S: Sync> FromRequestParts<S> for Viewer
where
    Mediator: FromRef<S>,
{
    type Rejection = ProblemDetails;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ProblemDetails> {
        let Access { bearer, is_public } = parts.extensions.get().cloned().unwrap_or_default();
        let is_open = is_public
            || parts.extensions.get::<PrivatePort>().is_some()
            || Mediator::from_ref(state).edition().is_none();
        match bearer.map(|bearer| bearer.check_headers(&parts.headers)) {
            Some(Ok(())) => Ok(Self { has_token: true }),
            _ if is_open => Ok(Self { has_token: false }),
            Some(Err(problem)) => Err(problem),
            None => Err(ProblemDetails::new(
                StatusCode::FORBIDDEN,
                "the dashboard is closed on a public port; set CONVOKE_DASHBOARD_TOKEN or CONVOKE_ADMIN_LISTEN",
            )),
        }
    }
}

/// The mediator for the whole service, also if the request has a caller.
pub(super) struct Operator(pub(super) Mediator);

impl<S: Sync> FromRequestParts<S> for Operator
where
    Mediator: FromRef<S>,
{
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, state: &S) -> Result<Self, Infallible> {
        Ok(Self(Mediator::from_ref(state).as_operator()))
    }
}
