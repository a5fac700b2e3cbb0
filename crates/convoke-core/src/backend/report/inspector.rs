use std::{
    fmt,
    sync::{Arc, Weak},
};

use bytes::Bytes;

use super::{HandlerReport, NodeAnswer, NodeQuestion};
use crate::{
    BoxFuture,
    backend::{dead_letter::DeadLetter, transport::Response},
    message::{
        codec::{Codec, Limits},
        error::DeliveryError,
        payload::Payload,
    },
};

/// Replies to introspection queries about a node. The transport holds it, and it does not keep the node
/// alive.
#[derive(Clone)]
pub struct NodeInspector(Weak<dyn Inspected>);

/// The node behind a [`NodeInspector`].
pub(crate) trait Inspected: Send + Sync + 'static {
    fn handlers(&self) -> (u64, Vec<HandlerReport>);
    fn inspect(&self, question: NodeQuestion) -> BoxFuture<'_, NodeAnswer>;
    fn perform_job_request(self: Arc<Self>, request: Bytes) -> BoxFuture<'static, Bytes>;
    fn note_dead_job<'a>(&'a self, letter: &'a DeadLetter) -> BoxFuture<'a, ()>;
}

impl NodeInspector {
    pub(crate) fn new(node: &Arc<impl Inspected>) -> Self {
        Self(Arc::downgrade(node) as _)
    }

    /// Returns the node's start time in Unix milliseconds and its handlers, or `None` if the node is gone.
    pub fn handlers(&self) -> Option<(u64, Vec<HandlerReport>)> {
        self.0.upgrade().map(|node| node.handlers())
    }

    /// Replies to a query within 300 ms. Returns `None` if the node is gone.
    pub async fn answer(&self, question: NodeQuestion) -> Option<NodeAnswer> {
        let node = self.0.upgrade()?;
        Some(node.inspect(question).await)
    }

    /// Replies to an encoded query. Returns `None` if the node is gone or cannot decode the query.
    pub async fn answer_bytes(&self, question: &[u8]) -> Option<Bytes> {
        let question = Codec::decode_record(question, &Limits::default()).ok()?;
        Codec::default().encode(&self.answer(question).await?).ok()
    }

    /// Performs a [`JobRequest`](crate::report::JobRequest) in JSON, and returns its `Result<JobReply, JobAdminError>` in
    /// JSON. Returns `None` if the node is gone.
    ///
    /// A request can enqueue and cancel jobs, so accept it only from clients that may send commands.
    pub async fn perform_job_request(&self, request: Bytes) -> Option<Bytes> {
        Some(self.0.upgrade()?.perform_job_request(request).await)
    }

    /// Records the state of a job that the transport has dead-lettered by itself.
    #[doc(hidden)]
    pub async fn note_dead_job(&self, letter: &DeadLetter) {
        if let Some(node) = self.0.upgrade() {
            node.note_dead_job(letter).await;
        }
    }
}

impl NodeInspector {
    /// Answers a member of the cluster that asked over the cluster's own connections.
    pub(crate) async fn respond(&self, question: &Payload) -> Response {
        let answer = match question.encoded(Codec::default()) {
            Ok((_, question)) => self.answer_bytes(&question).await,
            Err(_) => None,
        };
        match answer {
            Some(bytes) => {
                let payload = Payload::Bytes { codec: Codec::default(), bytes };
                Response::Replied { payload, replayed: false }
            }
            None => Response::Failed(DeliveryError::Undecodable("unknown inspection request".to_owned())),
        }
    }
}

impl fmt::Debug for NodeInspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeInspector")
    }
}
