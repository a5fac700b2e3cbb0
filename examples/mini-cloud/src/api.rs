//! What a node answers over HTTP.
mod authorization;
mod dashboard;
mod leader;
mod locks;
mod members;
mod metrics;
mod pairs;
mod problem;
mod stored;

use std::sync::Arc;

use axum::{
    Router,
    middleware::{from_fn, from_fn_with_state},
    routing::{get, post},
};
use convoke::{
    config_file::SecretText,
    http::{GuardError, fallbacks},
};
use convoke_cluster::{Cluster, kv};

use self::metrics::{KvOperations, RequestMeter};
use crate::settings::Settings;

/// The longest value.
pub const VALUE_BYTES_MAX: u64 = 1_000_000;

/// What the routes have in hand. Clones are the same.
#[derive(Clone)]
pub struct Api(Arc<ApiState>);

struct ApiState {
    cluster: Cluster<kv::Machine>,
    kv: kv::Kv,
    node_id: String,
    raft_addr: String,
    http_url: String,
    join_url: SecretText,
    token: Option<convoke::http::Bearer>,
    operations: KvOperations,
    /// For what only the leader knows.
    client: reqwest::Client,
}

impl Api {
    /// The routes of this node.
    ///
    /// # Errors
    /// When no request could carry the token.
    pub fn new(cluster: Cluster<kv::Machine>, settings: &Settings) -> Result<Self, GuardError> {
        let token = Some(settings.auth_token.expose()).filter(|token| !token.is_empty());
        Ok(Self(Arc::new(ApiState {
            kv: cluster.kv(),
            node_id: settings.node_id.clone(),
            raft_addr: settings.raft_addr.clone(),
            http_url: settings.http_url.clone(),
            join_url: settings.join_url.clone(),
            token: token.map(|token| convoke::http::bearer([token])).transpose()?,
            operations: KvOperations::new(&cluster),
            cluster,
            client: reqwest::Client::builder().no_proxy().build().expect("it needs nothing of the system"),
        })))
    }
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api").field("node_id", &self.0.node_id).finish_non_exhaustive()
    }
}

/// All routes. Whoever writes shows the token before anything else is looked at, on every node; then a node that does not
/// lead sends the writer to the one that does.
pub fn router(api: Api, metrics: Router<Api>) -> Router {
    let (token, meter) = (api.0.token.clone(), RequestMeter::new());
    let led = Router::new()
        .route("/kv/{*key}", get(pairs::read).put(pairs::write).delete(pairs::remove))
        .route("/locks/{name}", post(locks::acquire).put(locks::renew).delete(locks::release))
        .layer(from_fn_with_state(api.clone(), leader::writes_go_to_the_leader));
    let routes = led
        .route("/kv", get(pairs::list))
        .route("/watch", get(pairs::watch))
        .route("/raft/join", post(members::join))
        .route("/raft/remove", post(members::remove))
        .route("/raft/status", get(members::raft_status))
        .route("/raft/config", get(members::raft_config))
        .route("/cluster/members", get(members::members))
        .route("/cluster/status", get(members::status))
        .route("/events", get(members::events))
        .route("/health", get(members::health))
        .route("/livez", get(async || "OK"))
        .merge(metrics)
        .merge(dashboard::routes())
        .layer(from_fn(move |request, next| meter.clone().measure(request, next)))
        .with_state(api);
    let routes = fallbacks(routes);
    match token {
        Some(token) => authorization::writes_need(token, routes),
        None => routes,
    }
}
