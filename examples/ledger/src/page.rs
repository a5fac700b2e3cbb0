//! A page that shows an account's balance live.
use std::collections::HashMap;

use axum::{
    Router,
    extract::{Query, Request},
    http::{HeaderValue, Method, header},
    middleware::map_request,
    response::Html,
    routing::get,
};
use convoke::Mediator;

/// Adds the page at `/`, and lets it open the live route.
pub(crate) fn add_to(routes: Router<Mediator>) -> Router<Mediator> {
    routes.route_layer(map_request(with_headers)).route("/", get(Html(include_str!("page.html"))))
}

/// An `EventSource` cannot set headers. It sends the token as a cookie, which stays out of access logs, and the tenant
/// in the query. No other request may use the cookie, so another site cannot send a command with it.
async fn with_headers(Query(query): Query<HashMap<String, String>>, mut request: Request) -> Request {
    let is_get = request.method() == Method::GET;
    let headers = request.headers_mut();
    if is_get && headers.get(header::ACCEPT).is_some_and(|kind| kind == "text/event-stream") {
        let cookies =
            headers.get(header::COOKIE).and_then(|cookies| cookies.to_str().ok()).unwrap_or_default();
        let token = cookies.split("; ").find_map(|cookie| cookie.strip_prefix("ledger_token="));
        let bearer = token.map(|token| format!("Bearer {token}"));
        for (name, value) in [("authorization", bearer.as_ref()), ("x-tenant", query.get("tenant"))] {
            if let Some(Ok(value)) = value.map(HeaderValue::try_from) {
                headers.entry(name).or_insert(value);
            }
        }
    }
    request
}
