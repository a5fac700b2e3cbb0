use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use convoke_core::{
    BoxFuture,
    backend::{accept::accept, transport::LogLimit},
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::serve::MemberServer;
use super::stream::BoxWire;

/// The way in which a connection is secured before the handshake: not at all, or by TLS.
pub(crate) trait SecureConnection: Send + Sync + 'static {
    /// The wire to talk on. Bounded by whoever calls.
    fn secure(&self, stream: TcpStream) -> BoxFuture<'_, io::Result<BoxWire>>;
}

/// No TLS.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PlainTcp;

impl SecureConnection for PlainTcp {
    fn secure(&self, stream: TcpStream) -> BoxFuture<'_, io::Result<BoxWire>> {
        Box::pin(async move { Ok(Box::new(stream) as BoxWire) })
    }
}

/// Accepts connections and serves them. Dropped, all of them end.
pub(crate) struct MemberListener {
    pub(crate) socket: TcpListener,
    pub(crate) secure: Arc<dyn SecureConnection>,
    pub(crate) server: MemberServer,
    /// Connections that are open at once, whoever they are from. One more is closed at once.
    pub(crate) connections_max: usize,
    /// The longest time that TLS may take.
    pub(crate) secure_within: Duration,
}

impl MemberListener {
    /// Accepts for ever, so drop it to stop.
    pub(crate) async fn run(self) {
        let room = Arc::new(Semaphore::new(self.connections_max));
        let mut connections = JoinSet::new();
        let full = LogLimit::default();
        loop {
            let (stream, from) = accept(|| self.socket.accept(), || false).await;
            while connections.try_join_next().is_some() {}
            let Ok(permit) = Arc::clone(&room).try_acquire_owned() else {
                if let Some(closed) = full.count() {
                    let connections_max = self.connections_max;
                    tracing::warn!(connections_max, closed, "too many member connections; closing new ones");
                }
                continue;
            };
            let (secure, server, within) =
                (Arc::clone(&self.secure), self.server.clone(), self.secure_within);
            connections.spawn(async move {
                let _permit = permit;
                serve(stream, from, &*secure, &server, within).await;
            });
        }
    }
}

async fn serve(
    stream: TcpStream,
    from: SocketAddr,
    secure: &dyn SecureConnection,
    server: &MemberServer,
    within: Duration,
) {
    // Without it small answers are late while a leader waits; when it fails, nothing is lost.
    let _ = stream.set_nodelay(true);
    match timeout(within, secure.secure(stream)).await {
        Ok(Ok(wire)) => server.serve(wire, &from.to_string()).await,
        Ok(Err(error)) => {
            if let Some(refused) = server.refused.count() {
                tracing::warn!(%from, %error, refused, "rejected a connection: TLS failed");
            }
        }
        Err(_) => tracing::debug!(%from, "TLS handshake timed out; closing the connection"),
    }
}
