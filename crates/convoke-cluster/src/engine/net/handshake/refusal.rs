use std::io;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::PROTOCOL;
use crate::NodeId;
use crate::engine::net::frame::FrameError;
use crate::engine::net::versions::ProtocolVersions;

/// Why a listener does not talk to a caller. Sent to it, so that both logs say the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum HandshakeRefusal {
    #[error("the listener uses protocol version {ours}, and the caller uses a different one")]
    Protocol { ours: u16 },
    #[error("the listener belongs to a cluster with a different name")]
    Cluster,
    #[error("the caller expected a different node; the listener is {}", name(*.ours))]
    Target { ours: Option<NodeId> },
    #[error("the caller has the listener's ID: two nodes share the ID, or a node connected to itself")]
    Itself,
    #[error("this request needs a member ID and a target node")]
    Nameless,
    #[error("the caller did not prove that it has the cluster's secret; set the same secret on all members")]
    Secret,
    #[error("too many connections are open")]
    Full,
}

fn name(id: Option<NodeId>) -> String {
    id.map_or_else(|| "a node without an ID".to_owned(), |id| format!("node {id}"))
}

/// The reason why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("refused: {0}")]
    Refused(HandshakeRefusal),
    #[error("not a member of a cluster: its first bytes are {0:?}")]
    Stranger(String),
    #[error("the caller uses protocol version {0}, but this node uses {PROTOCOL}")]
    Protocol(u16),
    #[error("the other side runs an incompatible release, with protocol {0}")]
    Incompatible(ProtocolVersions),
    #[error("the listener did not prove that it has the cluster's secret")]
    Unproven,
    #[error("the other side belongs to another cluster of the same name, {0}")]
    Foreign(Uuid),
    #[error("one of the two nodes is not a member of a cluster yet")]
    NoPlace,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Io(#[from] io::Error),
}
