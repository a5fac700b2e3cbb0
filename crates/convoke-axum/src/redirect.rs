use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use convoke_core::{Executed, Leadership};
use http::StatusCode;
use http::header::LOCATION;

use crate::ProblemDetails;

/// What a redirected client reads. `curl -L` sends a token to the same host and port alone.
const ADVICE: &str = "this node is not the leader; follow the redirect (curl needs `-L`, or `--location-trusted` with a \
 token)\n";
/// Seconds after which a leader may be there: an election takes less.
const RETRY_AFTER_SECONDS: u64 = 1;

/// Redirects a write request to the leader, without reading its body.
///
/// Returns a 307 response with the leader's URL and the original path and query, or a 503 response if there
/// is no leader. Returns `None` if this node is the leader or the method is read-only.
///
/// ```
/// use axum::{Router, extract::{Request, State}, middleware::{Next, from_fn_with_state}, response::Response, routing::put};
/// use convoke_core::Leadership;
/// use tokio::sync::watch;
///
/// async fn leader_writes(State(leadership): State<watch::Receiver<Leadership>>, request: Request, next: Next) -> Response {
///     let elsewhere = convoke_axum::redirect_to_leader(&leadership.borrow(), &request);
///     match elsewhere {
///         Some(redirect) => redirect,
///         None => next.run(request).await,
///     }
/// }
///
/// # let (_, leadership) = watch::channel(Leadership::NoLeader); // `cluster.leadership()`
/// let router: Router = Router::new()
///     .route("/stock", put(async || "only the leader counts"))
///     .layer(from_fn_with_state(leadership, leader_writes));
/// ```
pub fn redirect_to_leader(leadership: &Leadership, request: &Request) -> Option<Response> {
    if request.method().is_safe() {
        return None;
    }
    let leader = match leadership {
        Leadership::Leader { .. } => return None,
        Leadership::Follower { leader } => leader.http.as_deref(),
        Leadership::NoLeader => None,
    };
    let Some(leader) = leader else {
        let text = "the cluster has no leader; try again when a majority of the nodes is running";
        let problem = ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, text).executed(Executed::No);
        return Some(problem.retry_after(RETRY_AFTER_SECONDS).into_response());
    };
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let place = [(LOCATION, format!("{}{target}", leader.trim_end_matches('/')))];
    Some((StatusCode::TEMPORARY_REDIRECT, place, ADVICE).into_response())
}
