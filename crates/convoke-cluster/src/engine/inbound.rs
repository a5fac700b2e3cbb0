use std::{
    io,
    sync::{Arc, OnceLock},
};

use convoke_core::BoxFuture;
use futures_util::{StreamExt, stream, stream::BoxStream};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::time::Instant;

use super::{
    leader_contact::LeaderContact,
    net::{MemberIdentity, MemberService, RaftService, ReceiveSnapshot},
    node::failed,
    node_file::ClusterPlace,
    raft::Raft,
    rpc::{AnswerMembers, MemberRequest, MemberResponse},
    runtime::watch,
    snapshot::SnapshotFolder,
    state_machine::ReplicatedMachine,
    types::Types,
};
use crate::{Error, NodeId};

const NO_PLACE: &str = "this node is not a member of the cluster yet";
const NO_VOTE: &str = "this node has just started and does not vote yet";

/// The service behind the listener of a node, from before it has a place in the cluster.
pub(crate) struct InboundService {
    open: OnceLock<RunningService>,
    /// True if this node has state from before. Not known while its disk is read.
    founded: OnceLock<bool>,
    heard: Arc<LeaderContact>,
    identity: MemberIdentity,
    invitations: Invitations,
}

/// The place that a leader tells a node which waits for one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Invitation {
    pub(crate) place: ClusterPlace,
    /// The address of the leader.
    pub(crate) leader: String,
}

/// The place where invitations arrive.
struct Invitations {
    /// The name under which the node waits.
    name: OnceLock<String>,
    latest: watch::Sender<Option<Invitation>>,
}

struct RunningService {
    served: RaftService<ReplicatedMachine>,
    votes_from: Instant,
}

impl InboundService {
    pub(crate) fn closed(identity: MemberIdentity) -> Self {
        let invitations = Invitations { name: OnceLock::new(), latest: watch::Sender::new(None) };
        Self { open: OnceLock::new(), founded: OnceLock::new(), heard: Arc::default(), identity, invitations }
    }

    /// The contact with the leader, for whoever needs to know when it was heard last.
    pub(crate) fn heard(&self) -> Arc<LeaderContact> {
        Arc::clone(&self.heard)
    }

    /// Tells founders without state whether this one has some. To be taken for one that has none would let them begin
    /// another cluster, without what only this one remembers.
    pub(crate) fn tell(&self, founded: bool) {
        let told = self.founded.set(founded).is_ok();
        assert!(told, "a node looks at its disk once");
    }

    /// Waits for a leader that added this node, and says its place. Whoever calls another name is refused.
    pub(crate) fn invited(&self, name: &str) -> watch::Receiver<Option<Invitation>> {
        self.invitations.name.get_or_init(|| name.to_owned());
        self.invitations.latest.subscribe()
    }

    fn invite(&self, name: &str, invitation: Invitation) -> MemberResponse {
        match self.invitations.name.get() {
            Some(ours) if ours == name => {
                let id = invitation.place.id;
                self.invitations.latest.send_replace(Some(invitation));
                MemberResponse::Changed(id)
            }
            Some(ours) => failed(&Error::refused(format!("this node is {ours:?}, and not {name:?}"))),
            None => failed(&Error::unavailable(NO_PLACE)),
        }
    }

    /// Lets others in. A node that restarted has forgotten whom it promised, before, not to vote against: it gives no
    /// vote until those promises are over.
    pub(crate) fn open(
        &self,
        raft: Raft,
        snapshots: SnapshotFolder,
        answers: Arc<dyn AnswerMembers>,
        votes_from: Instant,
    ) {
        let open = RunningService { served: RaftService { raft, snapshots, answers }, votes_from };
        let opened = self.open.set(open).is_ok();
        assert!(opened, "a node gets its place once");
    }

    fn served(&self) -> Result<&RaftService<ReplicatedMachine>, String> {
        self.open.get().map(|open| &open.served).ok_or_else(|| NO_PLACE.to_owned())
    }

    fn answer_closed(&self, ask: &MemberRequest) -> MemberResponse {
        match (ask, self.founded.get()) {
            (MemberRequest::Leader, Some(founded)) => MemberResponse::Leader {
                id: self.identity.id(),
                cluster_id: self.identity.cluster_id(),
                founded: *founded,
                leader: None,
            },
            (MemberRequest::TakePlace { name, place, leader }, _) => {
                self.invite(name, Invitation { place: *place, leader: leader.clone() })
            }
            _ => failed(&Error::unavailable(NO_PLACE)),
        }
    }

    fn voter(&self) -> Result<&RaftService<ReplicatedMachine>, String> {
        let open = self.open.get().ok_or(NO_PLACE)?;
        if Instant::now() < open.votes_from { Err(NO_VOTE.to_owned()) } else { Ok(&open.served) }
    }
}

impl MemberService for InboundService {
    fn vote(&self, request: VoteRequest<Types>) -> BoxFuture<'_, Result<VoteResponse<Types>, String>> {
        // Whoever was told to stand by the leader itself breaks no promise.
        let voter = if request.leadership_transfer { self.served() } else { self.voter() };
        Box::pin(async { voter?.vote(request).await })
    }

    fn pre_vote(&self, request: VoteRequest<Types>) -> BoxFuture<'_, Result<VoteResponse<Types>, String>> {
        Box::pin(async { self.voter()?.pre_vote(request).await })
    }

    fn append(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> BoxFuture<'_, Result<AppendEntriesResponse<Types>, String>> {
        Box::pin(async {
            let answer = self.served()?.append(request).await;
            if matches!(&answer, Ok(answer) if !matches!(answer, AppendEntriesResponse::HigherVote(_))) {
                self.heard.now();
            }
            answer
        })
    }

    fn append_all(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<Types>>,
    ) -> BoxStream<'static, Result<StreamAppendResult<Types>, String>> {
        match self.served() {
            Ok(served) => served.append_all(requests),
            Err(why) => stream::once(async { Err(why) }).boxed(),
        }
    }

    fn transfer(
        &self,
        request: TransferLeaderRequest<Types>,
    ) -> BoxFuture<'_, Result<TransferLeaderResponse<Types>, String>> {
        Box::pin(async { self.served()?.transfer(request).await })
    }

    fn receive(&self) -> BoxFuture<'_, io::Result<Box<dyn ReceiveSnapshot>>> {
        Box::pin(async { self.served().map_err(io::Error::other)?.receive().await })
    }

    fn answer(
        &self,
        from: Option<NodeId>,
        ask: MemberRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, MemberResponse> {
        match (self.open.get(), ask) {
            (Some(open), ask) => open.served.answer(from, ask, deadline),
            (None, ask) => {
                let reply = self.answer_closed(&ask);
                Box::pin(async { reply })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::Vote;
    use tokio::time::sleep;

    use super::*;
    use crate::{
        Config,
        engine::{
            log::RaftLog,
            net::{LinkTiming, Net, TcpConnect},
            node_log::NodeLog,
            raft::tuning,
            storage_tests::machine::replica,
        },
    };

    struct Silent;

    impl AnswerMembers for Silent {
        fn answer(&self, _: Option<NodeId>, _: MemberRequest, _: Instant) -> BoxFuture<'_, MemberResponse> {
            Box::pin(async { MemberResponse::ReadIndex(0) })
        }
    }

    fn identity() -> MemberIdentity {
        MemberIdentity::new("door", "door:1", None)
    }

    async fn engine(snapshots: SnapshotFolder) -> Raft {
        let (replica, _) = replica(snapshots);
        let net = Net::new(identity(), LinkTiming::default(), Arc::new(TcpConnect));
        let tuned = tuning(&Config::new("127.0.0.1:0")).expect("it is fine");
        let raft = Raft::build(1, tuned, net.factory(), NodeLog::new(RaftLog::in_memory()), replica).await;
        raft.expect("there is nothing to recover")
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_has_no_place_yet_says_whether_it_has_state_once_it_knows() {
        let founded = async |door: &InboundService| match door
            .answer(None, MemberRequest::Leader, Instant::now())
            .await
        {
            MemberResponse::Leader { founded, .. } => Some(founded),
            _ => None,
        };
        let door = InboundService::closed(identity());
        assert_eq!(founded(&door).await, None, "its disk is read");
        door.tell(true);
        assert_eq!(founded(&door).await, Some(true), "no founder begins another cluster with this one");
        let door = InboundService::closed(identity());
        door.tell(false);
        assert_eq!(founded(&door).await, Some(false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_restarted_gives_no_vote_while_a_promise_may_hold() {
        let (door, snapshots) = (InboundService::closed(identity()), SnapshotFolder::in_memory());
        let ask = || VoteRequest::<Types>::new(Vote::new(1, 2), None);
        assert_eq!(door.vote(ask()).await, Err(NO_PLACE.to_owned()));
        let raft = engine(snapshots.clone()).await;
        let lease = Duration::from_millis(400);
        door.open(raft.clone(), snapshots, Arc::new(Silent), Instant::now() + lease);
        raft.run();
        sleep(lease - Duration::from_millis(1)).await;
        assert_eq!(door.pre_vote(ask()).await, Err(NO_VOTE.to_owned()));
        assert_eq!(door.vote(ask()).await, Err(NO_VOTE.to_owned()));
        sleep(Duration::from_millis(1)).await;
        assert!(door.vote(ask()).await.is_ok_and(|answer| answer.vote_granted));
        raft.shutdown().await.expect("it stops");
    }
}
