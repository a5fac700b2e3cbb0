//! Requests of the application go to the leader over the members' own connections.

use convoke_core::{
    BoxFuture, Executed, LeaderInfo,
    backend::{
        coordinator::{Forwarder, frame},
        transport::{Outgoing, Response, TransportError, TransportErrorKind},
    },
    codec::Limits,
    report::{NodeAnswer, NodeQuestion},
};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::{Cluster, ClusterInner};
use crate::{
    Error, ErrorKind, StateMachine,
    engine::{
        forwarded::REQUEST_BYTES_MAX,
        role::KnownLeader,
        rpc::{MemberRequest, MemberResponse},
    },
};

impl<M: StateMachine> Forwarder for Cluster<M> {
    fn forward<'a>(
        &'a self,
        leader: &'a LeaderInfo,
        request: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Response, TransportError>> {
        self.inner.forward(leader, request, deadline)
    }
}

impl ClusterInner {
    fn forward<'a>(
        &'a self,
        leader: &'a LeaderInfo,
        request: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Response, TransportError>> {
        Box::pin(self.ask_leader(leader, request, deadline))
    }

    async fn ask_leader(
        &self,
        leader: &LeaderInfo,
        request: Outgoing,
        deadline: Instant,
    ) -> Result<Response, TransportError> {
        let request = frame::request(&request)?;
        if request.len() > REQUEST_BYTES_MAX {
            let text = format!(
                "the request has {} bytes, and the limit between members is {REQUEST_BYTES_MAX}",
                request.len()
            );
            return Err(TransportError::new(TransportErrorKind::TooLarge, text));
        }
        let node = self.node(deadline).await.map_err(failed)?;
        let KnownLeader::There { id, member, .. } = node.leading() else {
            let text = format!("{leader} is no longer the leader");
            return Err(TransportError::new(TransportErrorKind::Unavailable, text));
        };
        match node.ask(id, &member, MemberRequest::Handle(request), deadline).await.map_err(failed)? {
            MemberResponse::Handled(answer) => frame::read_answer(&answer, &self.application.limits()),
            MemberResponse::NotLeader(_) => {
                let text = format!("{leader} is no longer the leader");
                Err(TransportError::new(TransportErrorKind::Unavailable, text))
            }
            MemberResponse::Failed { kind, message } => Err(failed(Error::new(kind, message))),
            other => Err(failed(Error::refused(format!("unexpected reply from {leader}: {other:?}")))),
        }
    }
}

impl ClusterInner {
    pub(super) fn ask_members(
        &self,
        question: NodeQuestion,
        deadline: Instant,
    ) -> BoxFuture<'_, Vec<NodeAnswer>> {
        Box::pin(async move {
            let Some(node) = self.running() else { return Vec::new() };
            let Ok(request) = frame::request(&question.to_request()) else { return Vec::new() };
            let others = node.members().into_iter().filter(|(id, ..)| *id != node.id());
            let asked = others.map(|(id, member, _)| {
                let (node, request) = (&node, request.clone());
                async move {
                    let asked = node.ask(id, &member, MemberRequest::Handle(request), deadline);
                    let Ok(Ok(MemberResponse::Handled(answer))) = timeout_at(deadline, asked).await else {
                        return None;
                    };
                    NodeAnswer::from_response(&frame::read_answer(&answer, &Limits::default()).ok()?)
                }
            });
            join_all(asked).await.into_iter().flatten().collect()
        })
    }
}

/// Tells the node what to do next: only what certainly reached nobody is tried again.
fn failed(error: Error) -> TransportError {
    let kind = match (error.kind(), error.executed()) {
        (ErrorKind::Refused | ErrorKind::Removed, _) => TransportErrorKind::Refused,
        (ErrorKind::TimedOut, _) => TransportErrorKind::TimedOut,
        (_, Executed::No) => TransportErrorKind::Unavailable,
        _ => TransportErrorKind::Disconnected,
    };
    TransportError::new(kind, error)
}
