//! How a node of the system is started.
use std::time::Duration;

use axum::Router;
use convoke::{
    App, Config, Error,
    http::{ServeConfig, ServedNode, serve_node},
};
use tokio::net::TcpListener;

use crate::{
    EventFeed,
    http::{Guards, InCluster, router},
    settings::Role,
};

/// How long requests in flight may take once the node is told to stop and load balancers know.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);
/// How long handlers may take after that. With a delay of a second the whole stop stays below ten.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How a node's HTTP side is set up.
#[derive(Debug)]
pub struct Http {
    /// The socket, bound already: a port that is taken is found before anything is connected.
    pub listener: TcpListener,
    /// The limits, and TLS.
    pub config: ServeConfig,
    /// What is served.
    pub role: Role,
    /// Who may come in.
    pub guards: Guards,
    /// The node's cluster, when it has one.
    pub cluster: Option<InCluster>,
    /// What the process measures, as a route.
    pub metrics: Router,
}

/// The framework's configuration, in this namespace.
#[must_use]
pub fn node_config(namespace: &str) -> Config {
    let mut config = Config::default();
    namespace.clone_into(&mut config.namespace);
    config.leave_timeout = LEAVE_TIMEOUT;
    config
}

/// Binds a socket. `flag` is what chooses another one.
///
/// # Errors
/// A sentence that says what to do.
pub async fn listen(address: &str, flag: &str) -> Result<TcpListener, Error> {
    TcpListener::bind(address).await.map_err(|error| {
        Error::start(format!(
            "cannot listen on {address} ({error}): choose another one with {flag}, or stop the program that uses it"
        ))
    })
}

/// Starts the node, then serves.
///
/// # Errors
/// What is wrong for good, as a sentence.
pub async fn start(app: App, feed: EventFeed, http: Http) -> Result<ServedNode, Error> {
    let Http { listener, config, role, guards, cluster, metrics } = http;
    let node = app.start().await?;
    let router = router(node.mediator(), feed, role, guards, cluster).merge(metrics);
    serve_node(node, listener, router, config.drain_timeout(DRAIN_TIMEOUT))
}
