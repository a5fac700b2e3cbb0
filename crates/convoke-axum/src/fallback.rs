use axum::Router;
use http::{Method, StatusCode, Uri};

use crate::ProblemDetails;

/// Returns problem+json for unknown paths (404) and unsupported methods (405).
///
/// Call it after you have added all routes, because the 405 response applies only to routes that already
/// exist.
///
/// ```
/// use axum::{Router, routing::get};
/// let router: Router = convoke_axum::fallbacks(Router::new().route("/", get(|| async { "hello" })));
/// ```
pub fn fallbacks<S>(router: Router<S>) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
{
    router.fallback(not_found).method_not_allowed_fallback(method_not_allowed)
}

async fn not_found(uri: Uri) -> ProblemDetails {
    ProblemDetails::new(StatusCode::NOT_FOUND, format!("no route matches {}", uri.path()))
}

async fn method_not_allowed(method: Method, uri: Uri) -> ProblemDetails {
    let detail =
        format!("{} does not support {method}; see the Allow header for the supported methods", uri.path());
    ProblemDetails::new(StatusCode::METHOD_NOT_ALLOWED, detail)
}
