use std::sync::Arc;
use std::time::Duration;

use convoke_core::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::channel::ConnectionPurpose;
use super::connection::{LinkError, MemberLink};
use super::kind::FrameKind;
use super::peers::PeerConnections;
use super::service::MemberService;
use crate::engine::rpc::{MemberRequest, MemberResponse, ReachMembers};
use crate::{Error, ErrorKind, NodeId};

/// Bytes of commands, and as many of requests, that are on their way to other members. One more waits.
pub(crate) const ASK_BYTES_IN_FLIGHT_MAX: usize = 32 * 1024 * 1024;
/// The longest time that an asker can give: what stands in a frame is not to be believed beyond it.
const WITHIN_MAX: Duration = Duration::from_secs(3600);

/// The longest time that a member may take to answer what it knows without asking anybody.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A question, and how much time there is for its answer when it arrives.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TimedRequest {
    within_ms: u64,
    ask: MemberRequest,
}

impl TimedRequest {
    fn new(ask: MemberRequest, deadline: Instant) -> Self {
        let within_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
        Self { within_ms: u64::try_from(within_ms).unwrap_or(u64::MAX), ask }
    }

    /// Answers a question that arrived `from` this member. Whoever is none yet, or does not say whom it calls, may look
    /// for its place only.
    pub(super) fn answer(
        self,
        service: &dyn MemberService,
        from: Option<NodeId>,
    ) -> BoxFuture<'_, Result<MemberResponse, String>> {
        Box::pin(async move {
            if from.is_none() && !self.ask.is_for_a_place() {
                // Not final: this may be a node without state where the leader was, and another one leads soon.
                let message = "this request needs a member ID and a target node".to_owned();
                return Ok(MemberResponse::Failed { kind: ErrorKind::Unavailable, message });
            }
            let deadline = Instant::now() + Duration::from_millis(self.within_ms).min(WITHIN_MAX);
            let reply = timeout_at(deadline, service.answer(from, self.ask, deadline)).await;
            Ok(reply.unwrap_or_else(|_| {
                let error = Error::timed_out();
                MemberResponse::Failed { kind: error.kind(), message: error.to_string() }
            }))
        })
    }
}

/// The way to other members for what our own clients want.
#[derive(Debug, Clone)]
pub(crate) struct MemberCalls {
    peers: Arc<PeerConnections>,
    bytes: Arc<Semaphore>,
    /// The room for requests of the application: their handlers may take long, and hold up no command.
    request_bytes: Arc<Semaphore>,
}

impl MemberCalls {
    pub(crate) fn new(peers: Arc<PeerConnections>) -> Self {
        let [bytes, request_bytes] = [(); 2].map(|()| Arc::new(Semaphore::new(ASK_BYTES_IN_FLIGHT_MAX)));
        Self { peers, bytes, request_bytes }
    }

    async fn call(
        &self,
        id: Option<NodeId>,
        raft: &str,
        ask: MemberRequest,
        deadline: Instant,
    ) -> Result<MemberResponse, Error> {
        let unavailable = |why: &str| Error::unavailable(format!("{}: {why}", whom(id, raft)));
        let (purpose, bytes) = match ask {
            MemberRequest::Handle(_) => (ConnectionPurpose::Requests, &self.request_bytes),
            _ => (ConnectionPurpose::Calls, &self.bytes),
        };
        let room = timeout_at(deadline, bytes.acquire_many(weight(&ask))).await;
        let _room = room
            .map_err(|_| Error::overloaded("too many bytes are in flight to other members"))?
            .map_err(|_| Error::stopped())?;
        let link = timeout_at(deadline, self.peers.dial(id, raft, purpose).link()).await;
        let link = link
            .map_err(|_| unavailable("timed out connecting"))?
            .map_err(|away| unavailable(&away.to_string()))?;
        let asked = TimedRequest::new(ask, deadline);
        link.ask(FrameKind::Ask, &asked, deadline).await.map_err(|error| match error {
            LinkError::NotSent(why) | LinkError::Failed(why) => unavailable(&why),
            LinkError::Lost(why) => {
                if purpose == ConnectionPurpose::Requests {
                    tokio::spawn(probe(link));
                }
                Error::timed_out().because(format!("{}: {why}", whom(id, raft)))
            }
        })
    }
}

impl ReachMembers for MemberCalls {
    fn ask<'a>(
        &'a self,
        id: Option<NodeId>,
        raft: &'a str,
        ask: MemberRequest,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MemberResponse, Error>> {
        Box::pin(self.call(id, raft, ask, deadline))
    }
}

/// Finds out whether the peer is slow or gone: any member answers this at once.
async fn probe(link: MemberLink) {
    let asked = TimedRequest::new(MemberRequest::Leader, Instant::now() + PROBE_TIMEOUT);
    if link.ask::<_, MemberResponse>(FrameKind::Ask, &asked, Instant::now() + PROBE_TIMEOUT).await.is_err() {
        link.cut_when_silent();
    }
}

fn whom(id: Option<NodeId>, raft: &str) -> String {
    id.map_or_else(|| raft.to_owned(), |id| format!("node {id} at {raft}"))
}

/// The part of the room for bytes that a question takes. Never more than there is.
fn weight(ask: &MemberRequest) -> u32 {
    use crate::engine::types::ProposalOp;
    let bytes = match ask {
        MemberRequest::Propose { op: ProposalOp::Machine(bytes) | ProposalOp::Lock(bytes), .. }
        | MemberRequest::Handle(bytes) => bytes.len(),
        _ => 0,
    };
    u32::try_from(bytes.min(ASK_BYTES_IN_FLIGHT_MAX)).expect("the room has fewer than 4 GiB")
}
