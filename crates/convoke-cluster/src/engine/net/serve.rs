//! The listener's end of connections.

mod append;
mod rpc;
mod snapshot;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoke_core::backend::transport::LogLimit;
use serde::Serialize;
use tokio::io::{AsyncRead, ReadHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use super::channel::ConnectionPurpose;
use super::connection_limit::ConnectionLimit;
use super::frame::{self, FrameError, FrameReader, WireFrame};
use super::handshake::{self, HandshakeError, HelloFrame};
use super::identity::MemberIdentity;
use super::incompatible::Incompatibility;
use super::kind::FrameKind;
use super::peers::PeerConnections;
use super::service::MemberService;
use super::stream::BoxWire;
use super::write_queue;

/// The parts that all connections of a listener share.
#[derive(Clone)]
pub(crate) struct MemberServer {
    peers: Arc<PeerConnections>,
    service: Arc<dyn MemberService>,
    seats: Arc<ConnectionLimit>,
    /// Callers that were turned away.
    pub(super) refused: Arc<LogLimit>,
}

impl MemberServer {
    /// For connections that others made to us. At most `connections_max` members' connections are open at once.
    pub(crate) fn new(
        peers: Arc<PeerConnections>,
        service: Arc<dyn MemberService>,
        connections_max: usize,
    ) -> Self {
        Self {
            peers,
            service,
            seats: Arc::new(ConnectionLimit::new(connections_max)),
            refused: Arc::default(),
        }
    }

    /// Serves one connection to its end, which is when this returns. `whence` is for the log.
    pub(crate) async fn serve(&self, wire: BoxWire, whence: &str) {
        match self.converse(wire).await {
            Ok(()) => {}
            Err(ConnectionEnd::Handshake(error @ HandshakeError::Io(_))) => {
                // Port scans and health checks of load balancers look like this.
                tracing::debug!(from = whence, %error, "a connection ended before its handshake");
            }
            Err(ConnectionEnd::Handshake(error @ (HandshakeError::Foreign(_) | HandshakeError::NoPlace))) => {
                // They call again and again. Of another cluster, the identity has spoken.
                tracing::debug!(from = whence, reason = %error, "dropped a connection from outside this cluster");
            }
            // The identity has logged it.
            Err(ConnectionEnd::Handshake(HandshakeError::Incompatible(_))) => {}
            Err(ConnectionEnd::Handshake(error)) => {
                if let Some(refused) = self.refused.count() {
                    tracing::warn!(from = whence, reason = %error, refused, "rejected a connection");
                }
            }
            Err(ConnectionEnd::Connection(hello, error)) => {
                let HelloFrame { from, purpose, address, .. } = hello;
                if is_unknown_message(&error) {
                    self.peers.caller().us.incompatible.insert(
                        from,
                        &address,
                        Incompatibility::UnknownMessage,
                    );
                }
                tracing::debug!(from = whence, peer = ?from, ?purpose, %error, "a member's connection ended");
            }
        }
    }

    async fn converse(&self, wire: BoxWire) -> Result<(), ConnectionEnd> {
        let caller = self.peers.caller();
        let (read, mut write) = tokio::io::split(wire);
        let mut frames = FrameReader::new(read);
        let accepted = handshake::accept(&mut frames, &mut write, &caller.us, self.seats.are_taken());
        let (hello, version) = timeout(caller.timing.handshake, accepted)
            .await
            .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "handshake timed out").into()))
            .map_err(ConnectionEnd::Handshake)?;
        let seat = self.seats.take(&hello);
        if let Some(id) = hello.from {
            if caller.us.is_ours(hello.cluster_id) {
                caller.announced.insert(id, &hello.address);
            }
            self.peers.heard(id);
        }
        tracing::debug!(peer = ?hello.from, purpose = ?hello.purpose, version, "a member connected");
        let (queue, queued) = write_queue::outbox();
        let conversation = MemberConversation {
            frames,
            replies: ReplyWriter { queue },
            idle: caller.timing.idle,
            us: caller.us.clone(),
            service: Arc::clone(&self.service),
        };
        let talk = async {
            match hello.purpose {
                ConnectionPurpose::Log => append::serve(conversation).await,
                ConnectionPurpose::Snapshot => snapshot::serve(conversation).await,
                ConnectionPurpose::Control | ConnectionPurpose::Calls | ConnectionPurpose::Requests => {
                    rpc::serve(conversation, &hello).await
                }
            }
        };
        let ended = tokio::select! {
            biased;
            ended = async { tokio::try_join!(talk, write_queue::write(write, queued, caller.timing.stall)) } => ended.map(|_| ()),
            () = seat.lost() => Err(io::Error::other("the same member reconnected")),
        };
        ended.map_err(|error| ConnectionEnd::Connection(hello, error))
    }
}

impl std::fmt::Debug for MemberServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemberServer").field("seats", &self.seats).finish_non_exhaustive()
    }
}

fn is_unknown_message(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(FrameError::Version(_) | FrameError::UnknownKind(_) | FrameError::Body { .. }))
}

enum ConnectionEnd {
    Handshake(HandshakeError),
    Connection(HelloFrame, io::Error),
}

/// A conversation on a connection that was welcomed.
struct MemberConversation {
    frames: FrameReader<ReadHalf<BoxWire>>,
    replies: ReplyWriter,
    idle: Duration,
    us: MemberIdentity,
    service: Arc<dyn MemberService>,
}

/// The way back to the caller.
#[derive(Clone)]
struct ReplyWriter {
    queue: mpsc::Sender<Bytes>,
}

impl ReplyWriter {
    async fn send<T: Serialize>(&self, kind: FrameKind, ticket: u64, message: &T) -> io::Result<()> {
        let bytes = frame::encode(kind, &(ticket, message))?;
        self.queue.send(bytes).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// The answer, or the sentence that says why there is none.
    async fn finish<T: Serialize>(
        &self,
        kind: FrameKind,
        ticket: u64,
        answer: Result<T, String>,
    ) -> io::Result<()> {
        match answer {
            Ok(answer) => self.send(kind, ticket, &answer).await,
            Err(why) => self.send(FrameKind::Failed, ticket, &shortened(why)).await,
        }
    }
}

/// A sentence that fits into its frame, whatever is in it.
fn shortened(mut why: String) -> String {
    const WHY_BYTES_MAX: usize = 4 * 1024;
    if why.len() > WHY_BYTES_MAX {
        let end = (0..=WHY_BYTES_MAX).rev().find(|&at| why.is_char_boundary(at)).unwrap_or(0);
        why.truncate(end);
    }
    why
}

/// The next frame of this purpose and its ticket; `None` when the caller hung up or has nothing more to ask.
async fn next<R: AsyncRead + Unpin>(
    frames: &mut FrameReader<R>,
    purpose: ConnectionPurpose,
    deadline: Instant,
) -> io::Result<Option<(u64, WireFrame)>> {
    match timeout_at(deadline, frames.next(purpose.asks())).await {
        Ok(Ok(Some(frame))) => Ok(Some(frame.ticket()?)),
        Ok(Ok(None)) => Ok(None),
        Ok(Err(error)) => Err(error),
        Err(_) => {
            tracing::debug!(?purpose, "closing an idle member connection");
            Ok(None)
        }
    }
}
