//! A node that has its place in the cluster: the engine, and what its clients and other members ask of it.

mod answer;
mod forward;
mod health;
mod leader;
mod leadership;
mod measure;
mod membership;
mod reads;
mod ticks;

use std::sync::{Arc, atomic::AtomicU64};

use convoke_core::{BoxFuture, LeaderInfo, Leadership};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};
use uuid::Uuid;

use super::{
    forwarded::ForwardedHandler,
    group_commit::ProposalQueue,
    leader_contact::LeaderContact,
    node_file::ClusterPlace,
    raft::Raft,
    read_batch::ReadQueue,
    request_ids::RequestIds,
    role::KnownLeader,
    rpc::{MemberRequest, MemberResponse, ReachMembers},
    tenure::TenureGate,
    types::{AppliedProposal, ProposalOp},
};
use crate::engine::runtime::watch;
use crate::{
    Config, Consistency, Error, Member, NodeId,
    consistency::ProposeCommands,
    state::{NewerCommands, Shared},
};

pub(crate) use leader::failed;
pub(crate) use ticks::Clock;

/// The parts that a node is made of.
pub(crate) struct NodeParts {
    pub(crate) place: ClusterPlace,
    pub(crate) config: Config,
    pub(crate) raft: Raft,
    pub(crate) system: Shared,
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) reach: Arc<dyn ReachMembers>,
    pub(crate) clock: Clock,
    /// The name of this run of the node in the log.
    pub(crate) client: Uuid,
    /// The sender by which the leadership of this node is told.
    pub(crate) leadership: tokio::sync::watch::Sender<Leadership>,
    pub(crate) heard: Arc<LeaderContact>,
    pub(crate) application: ForwardedHandler,
}

pub(crate) struct RaftNode {
    id: NodeId,
    cluster_id: Uuid,
    config: Config,
    raft: Raft,
    system: Shared,
    newer_commands: NewerCommands,
    applied: watch::Receiver<u64>,
    reach: Arc<dyn ReachMembers>,
    clock: Clock,
    origins: RequestIds,
    proposals: ProposalQueue,
    reads: ReadQueue,
    leadership: tokio::sync::watch::Sender<Leadership>,
    heard: Arc<LeaderContact>,
    application: ForwardedHandler,
    gate: TenureGate,
    /// Changes of leaders that were seen.
    leader_changes: AtomicU64,
    /// The term and the time since which members are waited for that were not heard in it.
    unheard_since: convoke_core::backend::sync::Mutex<Option<(u64, Instant)>>,
    /// The lock that allows one change of the members at a time.
    changing: Mutex<()>,
}

impl RaftNode {
    pub(crate) fn new(parts: NodeParts) -> Self {
        let NodeParts {
            place: ClusterPlace { cluster_id, id },
            config,
            raft,
            system,
            applied,
            reach,
            clock,
            client,
            leadership,
            heard,
            application,
        } = parts;
        let newer_commands =
            system.read().unwrap_or_else(std::sync::PoisonError::into_inner).newer_commands();
        let origins = RequestIds::new(client, *applied.borrow());
        let proposals = ProposalQueue::start(raft.clone());
        let (gate, leader_changes, changing) = (TenureGate::new(), AtomicU64::new(0), Mutex::new(()));
        Self {
            id,
            cluster_id,
            config,
            raft,
            system,
            newer_commands,
            applied,
            reach,
            clock,
            origins,
            proposals,
            reads: ReadQueue::new(),
            leadership,
            heard,
            application,
            gate,
            leader_changes,
            unheard_since: convoke_core::backend::sync::Mutex::default(),
            changing,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) fn gate(&self) -> &TenureGate {
        &self.gate
    }

    /// Ends what runs for the leader, in whatever term: this node stops.
    pub(crate) fn close(&self) {
        self.gate.close(u64::MAX);
    }

    pub(crate) fn leading(&self) -> KnownLeader {
        KnownLeader::of(&self.raft.server_metrics().borrow_watched())
    }

    /// The other node that leads, in the words of core.
    pub(crate) fn leader_info(&self) -> Option<LeaderInfo> {
        match self.leading() {
            KnownLeader::There { member, term, .. } => {
                Some(LeaderInfo { node: member.name, http: member.http, term })
            }
            _ => None,
        }
    }

    /// Everybody, as this node knows it: number, address, whether it votes.
    pub(crate) fn members(&self) -> Vec<(NodeId, Member, bool)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: Vec<NodeId> = membership.voter_ids().collect();
        membership.nodes().map(|(id, member)| (*id, member.clone(), voters.contains(id))).collect()
    }

    /// Waits until this was applied here.
    async fn applied_to(&self, index: u64, deadline: Instant) -> Result<(), Error> {
        let mut applied = self.applied.clone();
        match timeout_at(deadline, applied.wait_for(|applied| *applied >= index)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::stopped()),
            Err(_) => Err(Error::behind()),
        }
    }
}

impl ProposeCommands for RaftNode {
    fn propose(&self, op: ProposalOp, deadline: Instant) -> BoxFuture<'_, Result<AppliedProposal, Error>> {
        Box::pin(async move {
            self.fits(&op)?;
            let Some(open) = self.origins.open(self.config.proposals_max) else {
                return Err(Error::overloaded("this node has too many proposals in flight"));
            };
            let ask = || MemberRequest::Propose { origin: open.origin(), op: op.clone() };
            match self.at_leader(ask, deadline).await? {
                MemberResponse::Applied(applied) if applied.forgotten => Err(Error::forgotten()),
                MemberResponse::Applied(applied) => Ok(applied),
                other => Err(unexpected(&other)),
            }
        })
    }

    fn barrier(&self, consistency: Consistency, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let index = match consistency {
                Consistency::Eventual => return Ok(()),
                Consistency::Lease => Box::pin(self.read_index(consistency, deadline)).await?,
                Consistency::Linearizable => self.batched_read_index(deadline).await?,
            };
            self.applied_to(index, deadline).await
        })
    }

    fn applied(&self) -> watch::Receiver<u64> {
        self.applied.clone()
    }
}

fn unexpected(reply: &MemberResponse) -> Error {
    Error::unavailable(format!("unexpected reply from the leader: {reply:?}"))
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode").field("id", &self.id).finish_non_exhaustive()
    }
}
