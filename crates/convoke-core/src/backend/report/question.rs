use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{MessageRun, NodeReport};
use crate::{
    backend::transport::{Outgoing, PARTITION_UNKEYED, Response},
    message::{
        MessageKind,
        codec::{Codec, CodecError, Limits},
        envelope::Envelope,
        payload::Payload,
    },
};

/// The wire name under which members of a cluster ask each other.
pub(crate) const ASK: &str = "convoke.ask.v1";

/// An introspection query for all nodes of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeQuestion {
    /// Requests each node's status and handler statistics.
    Report,
    /// Requests the history of a message and of the messages that it caused.
    RunsOf(Uuid),
}

/// A node's reply to a [`NodeQuestion`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NodeAnswer {
    /// The reply to [`NodeQuestion::Report`].
    Report(Box<NodeReport>),
    /// The reply to [`NodeQuestion::RunsOf`].
    Runs(Vec<MessageRun>),
}

impl NodeQuestion {
    /// Encodes the query for a networked transport.
    pub fn to_bytes(&self) -> Bytes {
        Codec::default().encode(self).expect("names and ids can always be written")
    }

    /// Wraps the query in a request, for a cluster whose members forward requests.
    pub fn to_request(&self) -> Outgoing {
        let payload = Payload::Bytes { codec: Codec::default(), bytes: self.to_bytes() };
        let (kind, partition) = (MessageKind::Query, PARTITION_UNKEYED);
        Outgoing { name: ASK, kind, partition, payload, envelope: Envelope::default() }
    }
}

impl NodeAnswer {
    /// Decodes the output of [`NodeInspector::answer_bytes`](super::NodeInspector::answer_bytes).
    ///
    /// # Errors
    /// Returns an error if the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        Codec::decode_record(bytes, &Limits::default())
    }

    /// Merges the attempts from all replies, ordered by start time and without duplicates.
    pub fn runs(answers: Vec<Self>) -> Vec<MessageRun> {
        let runs = answers.into_iter().flat_map(|answer| match answer {
            Self::Runs(runs) => runs,
            Self::Report(_) => Vec::new(),
        });
        let mut runs: Vec<_> = runs.collect();
        runs.sort_by(|a, b| {
            (a.began_unix_us, &a.node, &a.handler).cmp(&(b.began_unix_us, &b.node, &b.handler))
        });
        runs.dedup();
        runs
    }

    /// Decodes the response to [`NodeQuestion::to_request`]. Returns `None` if the member had no reply.
    pub fn from_response(response: &Response) -> Option<Self> {
        let Response::Replied { payload, .. } = response else { return None };
        Self::from_bytes(&payload.encoded(Codec::default()).ok()?.1).ok()
    }
}
