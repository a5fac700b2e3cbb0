//! Files are added and removed at the leader: others send the client there.
use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderName, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};
use convoke::http::redirect_to_leader;

use super::{Api, problem::refused};

/// The header by which a browser says whose page sends a request.
const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

pub(super) async fn writes_go_to_the_leader(
    State(api): State<Api>,
    request: Request,
    next: Next,
) -> Response {
    if !request.method().is_safe() && is_of_foreign_page(request.headers()) {
        let text = "cross-site requests may not add or remove files";
        return refused(StatusCode::FORBIDDEN, text).into_response();
    }
    let elsewhere = redirect_to_leader(&api.0.cluster.leadership().borrow(), &request);
    match elsewhere {
        Some(redirect) => redirect,
        None => next.run(request).await,
    }
}

/// Browsers say so. Whoever else sends requests is no page.
fn is_of_foreign_page(headers: &HeaderMap) -> bool {
    headers.get(SITE).is_some_and(|site| site == "cross-site" || site == "same-site")
}
