use std::io;
use std::sync::Arc;

use convoke_core::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{MemberConversation, ReplyWriter};
use crate::NodeId;
use crate::engine::net::calls::TimedRequest;
use crate::engine::net::frame::WireFrame;
use crate::engine::net::handshake::HelloFrame;
use crate::engine::net::kind::FrameKind;
use crate::engine::net::service::MemberService;

/// Questions, each answered when it is: a slow one holds up nobody.
pub(super) async fn serve(mut conversation: MemberConversation, hello: &HelloFrame) -> io::Result<()> {
    let answering = Arc::new(Semaphore::new(hello.purpose.answering_max()));
    // Dropped with the connection, and with it whatever is under way.
    let mut tasks = JoinSet::new();
    loop {
        let permit = Arc::clone(&answering).acquire_owned().await.map_err(io::Error::other)?;
        let idle_at = Instant::now() + conversation.idle;
        let next = super::next(&mut conversation.frames, hello.purpose, idle_at).await?;
        while tasks.try_join_next().is_some() {}
        let Some((ticket, frame)) = next else {
            if Instant::now() >= idle_at && !tasks.is_empty() {
                continue; // the caller waits for answers
            }
            return Ok(());
        };
        // This node may have found its place since the caller was welcomed.
        if conversation.us.is_foreign(hello.cluster_id) {
            return Err(io::Error::other("the caller belongs to another cluster"));
        }
        let question = OpenQuestion {
            ticket,
            frame,
            from: hello.from.filter(|_| hello.to.is_some() && conversation.us.is_ours(hello.cluster_id)),
            replies: conversation.replies.clone(),
            service: Arc::clone(&conversation.service),
        };
        tasks.spawn(async move {
            let _permit = permit;
            if let Err(error) = question.answer().await {
                tracing::debug!(%error, "failed to reply to a request");
            }
        });
    }
}

struct OpenQuestion {
    ticket: u64,
    frame: WireFrame,
    /// The caller's number, when it knows whom it asks and belongs to the same cluster.
    from: Option<NodeId>,
    replies: ReplyWriter,
    service: Arc<dyn MemberService>,
}

impl OpenQuestion {
    async fn answer(self) -> io::Result<()> {
        let service = &self.service;
        match self.frame.kind {
            FrameKind::Vote => self.with(|request| service.vote(request)).await,
            FrameKind::PreVote => self.with(|request| service.pre_vote(request)).await,
            FrameKind::Heartbeat => self.with(|request| service.append(request)).await,
            FrameKind::Transfer => self.with(|request| service.transfer(request)).await,
            _ => self.with(|asked: TimedRequest| asked.answer(&**service, self.from)).await,
        }
    }

    async fn with<'a, Q, A>(
        &self,
        answer: impl FnOnce(Q) -> BoxFuture<'a, Result<A, String>>,
    ) -> io::Result<()>
    where
        Q: DeserializeOwned,
        A: Serialize,
    {
        let answer = match self.frame.read() {
            Ok(question) => answer(question).await,
            Err(error) => Err(error.to_string()),
        };
        self.replies.finish(FrameKind::Answer, self.ticket, answer).await
    }
}
