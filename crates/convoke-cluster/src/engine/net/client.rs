use std::sync::Arc;

use futures_util::Stream;
use openraft::OptionalSend;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, timeout_at};

use super::append;
use super::channel::ConnectionPurpose;
use super::connect::PeerConnection;
use super::kind::FrameKind;
use super::peers::PeerConnections;
use super::snapshot::{self, SnapshotParcel};
use super::timing::LinkTiming;
use crate::engine::types::Types;
use crate::{Member, NodeId};

/// Makes the connections that openraft asks for. `P` is what its snapshots are.
#[derive(Debug)]
pub(crate) struct ClientFactory<P> {
    peers: Arc<PeerConnections>,
    parcel: std::marker::PhantomData<fn() -> P>,
}

impl<P> ClientFactory<P> {
    pub(crate) fn new(peers: Arc<PeerConnections>) -> Self {
        Self { peers, parcel: std::marker::PhantomData }
    }

    fn client(&self, target: NodeId, member: &Member, heartbeats: bool) -> RaftClient<P> {
        let dial = |purpose| self.peers.dial(Some(target), &member.raft, purpose);
        RaftClient {
            log: dial(ConnectionPurpose::Log),
            control: dial(ConnectionPurpose::Control),
            snapshot: dial(ConnectionPurpose::Snapshot),
            heartbeats,
            timing: self.peers.caller().timing,
            parcel: std::marker::PhantomData,
        }
    }
}

impl<P: SnapshotParcel> RaftNetworkFactory<Types> for ClientFactory<P> {
    type Network = RaftClient<P>;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> RaftClient<P> {
        self.client(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Member) -> RaftClient<P> {
        self.client(target, node, true)
    }
}

/// openraft's way to one member.
#[derive(Debug)]
pub(crate) struct RaftClient<P> {
    log: PeerConnection,
    control: PeerConnection,
    snapshot: PeerConnection,
    /// True if its entries are heartbeats: they go where votes go, and wait behind nobody's.
    heartbeats: bool,
    timing: LinkTiming,
    parcel: std::marker::PhantomData<fn() -> P>,
}

/// Whatever is wrong with the way to a member, openraft has to pause before it tries again.
pub(super) fn unreachable(why: impl ToString) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

impl<P> RaftClient<P> {
    async fn control<Q, A>(
        &self,
        kind: FrameKind,
        question: &Q,
        option: &RPCOption,
    ) -> Result<A, RPCError<Types>>
    where
        Q: Serialize + Sync,
        A: DeserializeOwned,
    {
        // openraft gives up then in any case; the connection stays, and late answers on it are dropped.
        let deadline = Instant::now() + option.hard_ttl();
        let link = timeout_at(deadline, self.control.link()).await;
        let link = link.map_err(|_| unreachable("timed out connecting"))?.map_err(unreachable)?;
        link.ask(kind, question, deadline).await.map_err(unreachable)
    }
}

impl<P: SnapshotParcel> RaftNetworkV2<Types> for RaftClient<P> {
    type SnapshotData = P;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let answer = self.control(FrameKind::Heartbeat, &request, &option).await?;
        if answer == AppendEntriesResponse::Conflict && request.prev_log_id.is_none() {
            return Err(unreachable("the peer reported a conflict at the start of the log"));
        }
        Ok(answer)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>, RPCError<Types>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        if self.heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let answers = append::session(self.log.clone(), input, self.timing);
        Box::pin(async { Ok(answers) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.control(FrameKind::Vote, &request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.control(FrameKind::PreVote, &request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, P>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // openraft's limit for this is one for a small message.
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(&self.snapshot, self.timing, vote, snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.control(FrameKind::Transfer, &request, &option).await
    }

    fn backoff(&self) -> Option<Backoff> {
        let timing = self.timing;
        // The connection pauses by itself; this keeps openraft from asking in vain meanwhile.
        Some(Backoff::new((1..=u32::MAX).map(move |failures| timing.pause(failures, 0))))
    }
}
