use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use openraft::alias::WatchSenderOf;
use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use openraft::type_config::TypeConfigExt;
use tokio::time::{Instant, sleep_until, timeout};

use super::announced::AnnouncedAddresses;
use super::channel::ConnectionPurpose;
use super::connection::MemberLink;
use super::foreign::ForeignMember;
use super::frame::FrameReader;
use super::handshake::{self, HandshakeError};
use super::identity::MemberIdentity;
use super::stream::ConnectMembers;
use super::timing::LinkTiming;
use crate::NodeId;
use crate::engine::types::Types;

/// A connection that lasted so long was a good one. A shorter one counts as a failure to connect: a peer that welcomes
/// and hangs up must not be called in a loop.
const STEADY_AFTER: Duration = Duration::from_secs(1);

/// Whom to call, and for what.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PeerAddress {
    pub(crate) id: Option<NodeId>,
    pub(crate) at: Arc<str>,
    pub(crate) purpose: ConnectionPurpose,
}

/// The context that all calls share.
pub(crate) struct CallerContext {
    pub(crate) us: MemberIdentity,
    pub(crate) timing: LinkTiming,
    pub(crate) connect: Arc<dyn ConnectMembers>,
    pub(crate) announced: AnnouncedAddresses,
}

/// A connection to one peer, made when it is needed and again when it broke, with pauses between failures.
///
/// Dialling goes on when whoever wanted the connection has given up: a heartbeat's time may be shorter than a
/// handshake, and it must not have to begin anew with each of them.
#[derive(Clone)]
pub(crate) struct PeerConnection {
    inner: Arc<PeerConnectionInner>,
}

struct PeerConnectionInner {
    caller: Arc<CallerContext>,
    callee: PeerAddress,
    state: WatchSenderOf<Types, ConnectionState>,
}

struct ConnectionState {
    failures: u32,
    phase: DialPhase,
}

#[derive(Clone)]
enum DialPhase {
    Idle,
    Dialing,
    Up(MemberLink),
    Down { until: Instant, why: Arc<str> },
}

/// There is no connection now.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{why}")]
pub(crate) struct PeerAway {
    why: Arc<str>,
    /// Nothing is tried before.
    until: Instant,
}

impl PeerAway {
    /// Returns when it is worth asking again.
    pub(crate) async fn over(&self) {
        sleep_until(self.until).await;
    }
}

impl PeerConnection {
    pub(crate) fn new(caller: Arc<CallerContext>, callee: PeerAddress) -> Self {
        let (state, _) = Types::watch_channel(ConnectionState { failures: 0, phase: DialPhase::Idle });
        Self { inner: Arc::new(PeerConnectionInner { caller, callee, state }) }
    }

    /// The connection, or why there is none now. Waits for one that is being made: bound it.
    pub(crate) async fn link(&self) -> Result<MemberLink, PeerAway> {
        let mut states = self.inner.state.subscribe();
        loop {
            self.dial_when_due();
            let phase = states.borrow_and_update().phase.clone();
            match phase {
                DialPhase::Up(link) => return Ok(link),
                DialPhase::Down { why, until } => return Err(PeerAway { why, until }),
                DialPhase::Idle => {}
                DialPhase::Dialing => states.changed().await.expect("the sender is ours"),
            }
        }
    }

    /// The peer is there: it called us. Whatever pause there is ends.
    pub(crate) fn peer_was_heard(&self) {
        self.inner.state.send_if_modified(|state| {
            let paused = matches!(state.phase, DialPhase::Down { .. });
            if paused {
                *state = ConnectionState { failures: 0, phase: DialPhase::Idle };
            }
            paused
        });
    }

    /// Returns `true` if somebody else holds it, or it is up.
    pub(crate) fn is_used(&self) -> bool {
        let up = match &self.inner.state.borrow_watched().phase {
            DialPhase::Up(link) => link.closed().is_none(),
            DialPhase::Idle | DialPhase::Dialing | DialPhase::Down { .. } => false,
        };
        up || Arc::strong_count(&self.inner) > 1
    }

    pub(crate) fn callee(&self) -> &PeerAddress {
        &self.inner.callee
    }

    fn dial_when_due(&self) {
        let now = Instant::now();
        self.inner.state.send_if_modified(|state| {
            let due = match &state.phase {
                DialPhase::Dialing => false,
                DialPhase::Up(link) if link.is_open() => false,
                DialPhase::Up(link) if now < link.opened() + STEADY_AFTER => {
                    let why = link.closed().unwrap_or_else(|| Arc::from("the connection is closed"));
                    self.inner.failed(state, why, false);
                    return true;
                }
                DialPhase::Up(_) => {
                    state.failures = 0;
                    true
                }
                DialPhase::Down { until, .. } => *until <= now,
                DialPhase::Idle => true,
            };
            if due {
                state.phase = DialPhase::Dialing;
                tokio::spawn(Arc::clone(&self.inner).dial());
            }
            due
        });
    }
}

impl PeerConnectionInner {
    async fn dial(self: Arc<Self>) {
        let made = self.call().await;
        self.state.send_if_modified(|state| {
            match made {
                Ok(link) => state.phase = DialPhase::Up(link),
                Err((why, refused)) => self.failed(state, why.into(), refused),
            }
            true
        });
    }

    /// Calls the known address, and if that fails, the one that the member announced.
    async fn call(&self) -> Result<MemberLink, (String, bool)> {
        let PeerAddress { id, at, .. } = &self.callee;
        let (why, refused) = match self.call_at(at).await {
            Ok(link) => return Ok(link),
            Err(failure) => failure,
        };
        match id.and_then(|id| self.caller.announced.get(id)).filter(|announced| announced != at) {
            Some(announced) => self
                .call_at(&announced)
                .await
                .map_err(|(also, also_refused)| (format!("{why}; {also}"), refused && also_refused)),
            None => Err((why, refused)),
        }
    }

    async fn call_at(&self, at: &str) -> Result<MemberLink, (String, bool)> {
        let CallerContext { us, timing, connect, .. } = &*self.caller;
        let PeerAddress { id, purpose, .. } = &self.callee;
        let wire = timeout(timing.connect, connect.connect(*id, at)).await;
        let wire =
            wire.map_err(|_| (format!("timed out connecting to {at} after {:?}", timing.connect), false))?;
        let wire = wire.map_err(|error| (format!("failed to connect to {at}: {error}"), false))?;
        let (read, mut write) = tokio::io::split(wire);
        let mut frames = FrameReader::new(read);
        let greeted =
            timeout(timing.handshake, handshake::call(&mut frames, &mut write, us, *id, *purpose)).await;
        let greeted =
            greeted.map_err(|_| (format!("{at} did not respond within {:?}", timing.handshake), false))?;
        let version = greeted.map_err(|error| {
            match error {
                HandshakeError::Foreign(cluster_id) => us.meets(ForeignMember::met(cluster_id, *id, at)),
                HandshakeError::Incompatible(theirs) => us.disagrees_with(*id, at, theirs),
                _ => {}
            }
            let refused = matches!(
                error,
                HandshakeError::Refused(_)
                    | HandshakeError::Unproven
                    | HandshakeError::Foreign(_)
                    | HandshakeError::Incompatible(_)
            );
            (format!("handshake with {at} failed: {error}"), refused)
        })?;
        us.incompatible.agreed_with(*id, at);
        tracing::debug!(peer = ?id, ?purpose, version, "connected to a member");
        Ok(MemberLink::start(*purpose, *timing, frames, write))
    }

    fn failed(&self, state: &mut ConnectionState, why: Arc<str>, refused: bool) {
        let timing = &self.caller.timing;
        state.failures = state.failures.saturating_add(1);
        let pause = if refused { timing.refused } else { timing.pause(state.failures, self.salt()) };
        let PeerAddress { id, purpose, .. } = &self.callee;
        if state.failures.is_power_of_two() {
            tracing::warn!(peer = ?id, ?purpose, reason = %why, ?pause, "a member is unreachable; retrying");
        } else {
            tracing::debug!(peer = ?id, ?purpose, reason = %why, ?pause, "a member is still unreachable");
        }
        state.phase = DialPhase::Down { until: Instant::now() + pause, why };
    }

    /// A number that is the same in each run, and another one for each pair of nodes.
    fn salt(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.caller.us.id(), &self.callee).hash(&mut hasher);
        hasher.finish()
    }
}

impl std::fmt::Debug for PeerConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerConnection").field("callee", self.callee()).finish_non_exhaustive()
    }
}
