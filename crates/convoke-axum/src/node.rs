use std::{fmt, net::SocketAddr};

use axum::Router;
use convoke_core::{Error, Node, backend::transport::LeaveReport};
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};

use crate::{Drained, ServeConfig, ServeError, Serving, serve};

/// A node and its HTTP server, which shut down together.
///
/// If you drop it, the node stops immediately, and in-flight HTTP requests are finished.
#[derive(Debug)]
#[must_use = "the node is abandoned when this is dropped"]
pub struct ServedNode {
    node: Node,
    address: SocketAddr,
    stop: watch::Sender<bool>,
    serving: JoinHandle<Result<Drained, ServeError>>,
    admin: Option<(SocketAddr, JoinHandle<Result<Drained, ServeError>>)>,
}

/// A summary of the in-flight work when a node and its HTTP server shut down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopReport {
    /// The result of draining the HTTP requests.
    pub http: Drained,
    /// The result of draining the node's messages.
    pub node: LeaveReport,
}

/// Serves a router like [`serve`], and ties the server to a node so that both shut down without losing a
/// request.
///
/// ```standalone_crate
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use axum::Router;
/// use convoke::App;
/// use convoke_axum::{ServeConfig, health_routes, serve_node};
///
/// let node = App::new("orders").start().await?;
/// let router = Router::new().merge(health_routes("1.0.0")).with_state(node.mediator());
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// let served = serve_node(node, listener, router, ServeConfig::default())?;
/// let report = served.run_until(async { /* until a signal */ }).await?;
/// assert_eq!(report.http.aborted, 0);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Returns an error if the listener's local address cannot be determined.
#[doc(alias = "graceful shutdown")]
pub fn serve_node(
    node: Node,
    listener: TcpListener,
    router: Router,
    config: ServeConfig,
) -> Result<ServedNode, Error> {
    let address = listener.local_addr().map_err(|error| Error::start(error.to_string()))?;
    let stop = watch::Sender::new(false);
    let serving = spawn_until(serve(listener, router, config), &stop);
    Ok(ServedNode { node, address, stop, serving, admin: None })
}

fn spawn_until(serving: Serving, stop: &watch::Sender<bool>) -> JoinHandle<Result<Drained, ServeError>> {
    let mut stopped = stop.subscribe();
    let serving = serving.graceful(async move {
        let _ = stopped.wait_for(|stop| *stop).await; // an error is the end as well
    });
    tokio::spawn(serving.into_future())
}

impl ServedNode {
    /// Serves a second router on an admin port, which only operators can reach. It stops with the first one.
    ///
    /// The port has its own connections, and a dashboard on it shows names and statistics without the token.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid, or the listener's local address cannot be determined.
    pub fn with_admin(
        mut self,
        listener: TcpListener,
        router: Router,
        config: ServeConfig,
    ) -> Result<Self, Error> {
        config.check().map_err(|error| Error::start(error.to_string()))?;
        let mut serving = serve(listener, router, config);
        serving.is_admin = true;
        let address = serving.local_addr().map_err(|error| Error::start(error.to_string()))?;
        self.admin = Some((address, spawn_until(serving, &self.stop)));
        Ok(self)
    }

    /// The address of the [admin port](Self::with_admin), if there is one.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|(address, _)| *address)
    }

    /// The address at which HTTP is served.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The node.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Runs until `shutdown` completes, and then shuts down gracefully.
    ///
    /// The node first reports that it is not ready. After `drain_delay`, the server stops accepting
    /// connections and finishes its in-flight requests. Then the node stops.
    ///
    /// # Errors
    /// Returns an error after a permanent failure.
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<StopReport, Error> {
        let Self { node, stop, mut serving, admin, .. } = self;
        let id = node.id().to_owned();
        let notice = node.stop_notice();
        let mut ended = None;
        let left = node.run_until(async {
            tokio::select! {
                () = shutdown => {
                    tracing::info!(node = id, "stopping");
                    notice.give(); // open connections see it while their requests are finished
                    stop.send_replace(true);
                    ended = Some((&mut serving).await);
                }
                early = &mut serving => ended = Some(early), // it could not start
            }
        });
        let left = left.await;
        stop.send_replace(true);
        let ended = match ended {
            Some(ended) => ended,
            None => serving.await,
        };
        let failed = |error: &dyn std::error::Error| Error::start(error.to_string());
        let http = ended.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        if let Some((_, admin)) = admin {
            admin.await.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        }
        Ok(StopReport { http, node: left? })
    }
}

impl fmt::Display for StopReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LeaveReport { finished, handed_back, lost, waiting } = self.node;
        let aborted = self.http.aborted;
        write!(
            f,
            "finished {finished}, requeued {handed_back}, lost {lost}, left in the outbox {waiting}; HTTP requests aborted: {aborted}"
        )
    }
}
