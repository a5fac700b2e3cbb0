use std::convert::Infallible;
use std::fmt;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use convoke_core::backend::{accept::accept, transport::LogLimit};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

mod activity;
mod answer;
mod body;
mod config;
mod connection;
mod drain;
mod error;
mod event_streams;
mod eviction;
mod limits;
mod place;
mod stream;
mod tls;

pub(crate) use answer::PrivatePort;
pub use config::{ServeConfig, TlsConfig};
pub use drain::Drained;
pub use error::{ServeError, ServeErrorKind};
pub use limits::{UploadLimits, UploadService};
pub(crate) use tls::certificates;

use answer::RequestAnswerer;
use connection::{AcceptedConnection, ConnectionServer};
use drain::{DrainTally, ServerStage};
use eviction::{BodyMemory, ConnectionPlaces};

/// Connections beyond the limit that wait for the places of those that are being closed.
const ARRIVALS_MAX: usize = 128;

/// Serves a router over HTTP/1.1, with a timeout on every step that a client can delay.
///
/// `axum::serve` has no timeouts, so a client that never finishes its headers keeps a connection open
/// forever. This server has timeouts for headers, bodies, handlers, responses and idle connections. It also
/// limits bytes and connections, and supports graceful shutdown.
///
/// Handlers can extract the client's address as `axum::extract::ConnectInfo<SocketAddr>`. If a handler
/// panics, the client gets a 500 response.
///
/// The server starts when you await the returned [`Serving`]. Dropping that future closes every connection.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use axum::{Router, routing::get};
/// use convoke_axum::{ServeConfig, serve};
///
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// let router = Router::new().route("/", get(|| async { "hello" }));
/// let serving = serve(listener, router, ServeConfig::default());
/// println!("listening on {}", serving.local_addr()?);
/// let drained = serving.graceful(async { /* until a signal */ }).await?;
/// assert_eq!(drained.aborted, 0);
/// # Ok(())
/// # }
/// ```
pub fn serve(listener: TcpListener, router: Router, config: ServeConfig) -> Serving {
    Serving { listener, router, config, is_admin: false, shutdown: pending().boxed() }
}

/// A server that runs when it is awaited.
#[must_use = "a server runs only when it is awaited"]
pub struct Serving {
    listener: TcpListener,
    router: Router,
    config: ServeConfig,
    pub(crate) is_admin: bool,
    shutdown: BoxFuture<'static, ()>,
}

impl Serving {
    /// Returns the address that the server listens on.
    ///
    /// # Errors
    /// Returns an error if the operating system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Shuts the server down gracefully when `shutdown` completes.
    ///
    /// For `drain_delay`, the server keeps serving, and closes each connection after its response. It then
    /// stops accepting connections and closes the idle ones. In-flight requests have `drain_timeout` to
    /// finish.
    #[doc(alias = "graceful shutdown")]
    pub fn graceful<F>(mut self, shutdown: F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.shutdown = shutdown.boxed();
        self
    }

    async fn run(self) -> Result<Drained, ServeError> {
        let Self { listener, router, config, is_admin, shutdown } = self;
        config.check()?;
        let tls = config.tls.as_ref().map(tls::acceptor).transpose()?;
        let places = ConnectionPlaces::new(config.connections_max);
        let body_memory = BodyMemory::new(config.body_memory(), places.connections());
        let is_loopback =
            listener.local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback());
        let port = (is_admin || is_loopback).then_some(PrivatePort);
        let answerer = RequestAnswerer::new(router, &config, body_memory, port);
        let tally = Arc::new(DrainTally::default());
        let connections = Arc::new(ConnectionServer::new(&config, tls, places, answerer, Arc::clone(&tally)));
        let stage = watch::Sender::new(ServerStage::Running);
        let leave = async {
            shutdown.await;
            if !config.drain_delay.is_zero() {
                connections.leave();
                sleep(config.drain_delay).await;
            }
        };
        tokio::select! {
            () = leave => {}
            never = accept_all(&listener, &connections, &stage) => match never {},
        }
        // Whoever comes from now on is refused by the operating system, and can go to another node.
        drop(listener);
        Ok(tally.drain(stage, config.drain_timeout).await)
    }
}

impl IntoFuture for Serving {
    type Output = Result<Drained, ServeError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.run().boxed()
    }
}

impl fmt::Debug for Serving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serving")
            .field("listener", &self.listener)
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

async fn accept_all(
    listener: &TcpListener,
    connections: &Arc<ConnectionServer>,
    stage: &watch::Sender<ServerStage>,
) -> Infallible {
    let arrivals = Arc::new(Semaphore::new(ARRIVALS_MAX));
    let full = LogLimit::default();
    loop {
        let arrival = Arc::clone(&arrivals).acquire_owned().await.expect("it is never closed");
        let (stream, peer) = accept(|| listener.accept(), || connections.places().close_one()).await;
        if connections.places().are_taken() {
            // Whoever it is that goes.
            if let Some(closed) = full.count() {
                tracing::warn!(closed, "too many connections; evicting one for each new connection");
            }
        }
        let accepted = AcceptedConnection { stream, peer, arrival, stage: stage.subscribe() };
        let connections = Arc::clone(connections);
        tokio::spawn(async move { connections.serve(accepted).await });
    }
}
