use convoke_core::BoxFuture;
use openraft::{Membership, async_runtime::watch::WatchReceiver};
use tokio::time::Instant;

use super::{RaftNode, leader::failed};
use crate::{
    Error, Member, NodeId,
    engine::{
        role::KnownLeader,
        rpc::{AnswerMembers, MemberRequest, MemberResponse},
    },
};

impl AnswerMembers for RaftNode {
    fn answer(
        &self,
        from: Option<NodeId>,
        ask: MemberRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, MemberResponse> {
        Box::pin(async move {
            if !ask.is_for_a_place()
                && let Err(refused) = self.admit(from, deadline).await
            {
                return refused;
            }
            self.answer_here(ask, deadline).await
        })
    }
}

impl RaftNode {
    /// Refuses who is no member any more, and does not know it. Only what a majority confirms is said: a leader that was
    /// cut off does not know of the latest members.
    async fn admit(&self, from: Option<NodeId>, deadline: Instant) -> Result<(), MemberResponse> {
        let is_member =
            |members: &Membership<NodeId, Member>| from.is_some_and(|from| members.get_node(&from).is_some());
        if is_member(self.raft.server_metrics().borrow_watched().membership_config.membership()) {
            return Ok(());
        }
        let members = self.members_now(deadline).await?;
        if is_member(&members.membership) { Ok(()) } else { Err(failed(&Error::removed())) }
    }

    /// Answers a request on this node. Boxes the large futures, so that the future of a proposal stays small.
    pub(crate) async fn answer_here(&self, ask: MemberRequest, deadline: Instant) -> MemberResponse {
        match ask {
            MemberRequest::Leader => self.leader_here(),
            MemberRequest::Propose { origin, op } => self.propose_here(Some(origin), op, deadline).await,
            MemberRequest::ReadIndex { lease } => Box::pin(self.read_index_here(lease, deadline)).await,
            MemberRequest::Change(change) => Box::pin(self.change_here(change, deadline)).await,
            MemberRequest::TakePlace { place, .. } => failed(&Error::refused(format!(
                "this node is already member {} and cannot become {place:?}",
                self.id
            ))),
            MemberRequest::Handle(request) => Box::pin(self.application.handle(&request)).await,
        }
    }

    fn leader_here(&self) -> MemberResponse {
        // Who founds the cluster stands at 0; what follows was written by a leader that a majority elected.
        let founded = self.raft.metrics().borrow_watched().last_log_index.is_some_and(|last| last > 0);
        let leader = match self.leading() {
            KnownLeader::Here { .. } => self.members().into_iter().find(|(id, ..)| *id == self.id),
            KnownLeader::There { id, member, .. } => Some((id, member, true)),
            KnownLeader::Nobody => None,
        };
        let leader = leader.map(|(id, member, _)| (id, member));
        MemberResponse::Leader { id: Some(self.id), cluster_id: Some(self.cluster_id), founded, leader }
    }
}
