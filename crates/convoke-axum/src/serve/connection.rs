use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Sleep, sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::activity::{ConnectionActivity, ConnectionPhase};
use super::answer::RequestAnswerer;
use super::config::ServeConfig;
use super::drain::{DrainTally, ServerStage};
use super::eviction::ConnectionPlaces;
use super::place::ConnectionPlace;
use super::stream::WatchedStream;
use crate::event_stream::is_event_stream;

/// hyper refuses to work with a smaller buffer.
const BUFFER_BYTES_MIN: usize = 8 * 1024;
/// Connections beyond the limit that are told whether the node lives and is ready, and nothing else.
const HEALTH_CONNECTIONS_MAX: usize = 64;

/// Everything the connections of one server share.
pub(super) struct ConnectionServer {
    http: http1::Builder,
    tls: Option<TlsAcceptor>,
    places: ConnectionPlaces,
    for_health: ConnectionPlaces,
    answerer: RequestAnswerer,
    header_timeout: Duration,
    keep_alive_idle: Duration,
    write_timeout: Duration,
    tally: Arc<DrainTally>,
    /// Connections end with their next answer.
    leaving: AtomicBool,
}

/// An accepted connection on its way to a place.
pub(super) struct AcceptedConnection {
    pub(super) stream: TcpStream,
    pub(super) peer: SocketAddr,
    pub(super) arrival: OwnedSemaphorePermit,
    pub(super) stage: watch::Receiver<ServerStage>,
}

/// A connection that has a place.
struct PlacedConnection {
    peer: SocketAddr,
    activity: Arc<ConnectionActivity>,
    place: OwnedSemaphorePermit,
    /// True if the connection came when handlers ran for all connections there may be.
    health_only: bool,
    stage: watch::Receiver<ServerStage>,
}

impl ConnectionServer {
    pub(super) fn new(
        config: &ServeConfig,
        tls: Option<TlsAcceptor>,
        places: ConnectionPlaces,
        answerer: RequestAnswerer,
        tally: Arc<DrainTally>,
    ) -> Self {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            // The net under the activity's own deadlines: it also covers a head that came in one piece with the
            // request before it, whose first byte the wire cannot tell apart.
            .header_read_timeout(config.keep_alive_idle + config.header_timeout)
            .max_header_size(config.header_bytes_max)
            .max_buf_size(config.header_bytes_max.max(BUFFER_BYTES_MIN))
            .max_headers(config.headers_max);
        Self {
            http,
            tls,
            places,
            for_health: ConnectionPlaces::new(HEALTH_CONNECTIONS_MAX),
            answerer,
            header_timeout: config.header_timeout,
            keep_alive_idle: config.keep_alive_idle,
            write_timeout: config.write_timeout,
            tally,
            leaving: AtomicBool::new(false),
        }
    }

    /// From now on each answer closes its connection: whoever has more to ask makes a new one, elsewhere if a load
    /// balancer has noticed. Idle ones stay, because a request may be on its way on them.
    pub(super) fn leave(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    pub(super) fn places(&self) -> &ConnectionPlaces {
        &self.places
    }

    /// Serves one connection until it ends, is overdue, has to make room, or the server stops.
    pub(super) async fn serve(&self, accepted: AcceptedConnection) {
        let AcceptedConnection { stream, peer, arrival, stage } = accepted;
        let activity = ConnectionActivity::new(self.header_timeout, self.keep_alive_idle);
        let (place, health_only) = match self.places.take(&activity).await {
            Some(place) => (place, false),
            None => match self.for_health.take(&activity).await {
                Some(place) => (place, true),
                None => return,
            },
        };
        drop(arrival);
        let placed = PlacedConnection { peer, activity: Arc::clone(&activity), place, health_only, stage };
        // Fails only on a socket that is gone already, as the next read will tell.
        let _ = stream.set_nodelay(true);
        match &self.tls {
            None => self.serve_http(stream, placed).await,
            // In a box, so that connections without TLS are smaller.
            Some(tls) => Box::pin(self.serve_tls(tls, stream, placed)).await,
        }
        activity.end();
    }

    async fn serve_tls(&self, tls: &TlsAcceptor, stream: TcpStream, mut placed: PlacedConnection) {
        let peer = placed.peer;
        let handshake = timeout(self.header_timeout, tls.accept(stream));
        let stream = tokio::select! {
            handshake = handshake => match handshake {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) => return tracing::debug!(%peer, %error, "a TLS handshake failed"),
                Err(_elapsed) => return tracing::debug!(%peer, "a TLS handshake timed out"),
            },
            // No request has been made yet.
            _ = ServerStage::after(&mut placed.stage, ServerStage::Running) => return,
            () = poll_fn(|cx| placed.activity.poll_closed(cx)) => return,
        };
        self.serve_http(stream, placed).await;
    }

    async fn serve_http<S>(&self, stream: S, placed: PlacedConnection)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let PlacedConnection { peer, activity, place, health_only, mut stage } = placed;
        let draining = stage.clone();
        let place = ConnectionPlace::new(place);
        let wire = WatchedStream::new(stream, Arc::clone(&activity), self.write_timeout, Arc::clone(&place));
        let service = service_fn(|request| {
            let answer = self.answerer.clone().answer(request, peer, health_only, activity.request(), &place);
            let mut draining = draining.clone();
            async {
                let mut answer = answer.await;
                if is_event_stream(answer.headers()) {
                    // Else each stop would take as long as it may.
                    let end = async move {
                        ServerStage::after(&mut draining, ServerStage::Running).await;
                    };
                    answer = answer.map(|body| body.until(end));
                }
                let last = health_only || self.leaving.load(Ordering::Relaxed);
                if last && answer.status() != StatusCode::SWITCHING_PROTOCOLS {
                    answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(answer)
            }
        });
        let mut connection = pin!(self.http.serve_connection(TokioIo::new(wire), service).with_upgrades());
        let mut overdue = pin!(sleep(self.header_timeout));
        let mut seen = ServerStage::Running;
        let mut completed_before_drain = None;
        let mut idle_ended = false;
        loop {
            tokio::select! {
                // The connection goes first: a request that has arrived counts as in flight.
                biased;
                result = connection.as_mut() => {
                    if let Err(error) = &result {
                        tracing::debug!(%peer, %error, "a connection ended early");
                    }
                    break;
                }
                now = ServerStage::after(&mut stage, seen) => {
                    seen = now;
                    if seen == ServerStage::Stopped {
                        break;
                    }
                    completed_before_drain = Some(activity.completed());
                    connection.as_mut().graceful_shutdown();
                }
                () = poll_fn(|cx| activity.poll_closed(cx)) => {
                    tracing::debug!(%peer, "evicted a connection to make room for a new one");
                    break;
                }
                phase = until_overdue(&activity, overdue.as_mut()), if !idle_ended => match phase {
                    ConnectionPhase::Idle => {
                        idle_ended = true;
                        connection.as_mut().graceful_shutdown();
                    }
                    ConnectionPhase::New | ConnectionPhase::Head | ConnectionPhase::Busy => {
                        tracing::debug!(%peer, "timed out reading request headers");
                        break;
                    }
                },
            }
        }
        // A server dropped without a drain has nobody to tell.
        if let Some(before) = completed_before_drain {
            self.tally
                .connection_ended(activity.completed() - before, activity.phase() == ConnectionPhase::Busy);
        }
    }
}

/// Waits until the connection has been in its phase for too long, and says in which.
async fn until_overdue(activity: &ConnectionActivity, mut alarm: Pin<&mut Sleep>) -> ConnectionPhase {
    poll_fn(|cx| {
        loop {
            let Some(deadline) = activity.deadline() else { return Poll::Pending };
            // An alarm that rings too early is set again; most phases end before, and need no change at all.
            if alarm.deadline() > deadline {
                alarm.as_mut().reset(deadline);
            }
            ready!(alarm.as_mut().poll(cx));
            if alarm.deadline() >= deadline {
                return Poll::Ready(activity.phase());
            }
            alarm.as_mut().reset(deadline);
        }
    })
    .await
}
