use std::{collections::BTreeMap, time::Duration};

use convoke_core::backend::sync::Mutex;
use tokio::time::Instant;

use super::versions::ProtocolVersions;
use crate::NodeId;

/// A peer that was not met for so long is no longer reported.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(1);
/// The most peers that are reported at once.
const PEERS_MAX: usize = 16;

/// Why this node cannot work with a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Incompatibility {
    Versions {
        ours: ProtocolVersions,
        theirs: ProtocolVersions,
    },
    /// The two agreed on a version, and the peer then sent a frame or a log entry that is not part of it.
    UnknownMessage,
}

/// The peers, by address, whose release cannot work with this one.
#[derive(Debug, Default)]
pub(super) struct IncompatiblePeers(Mutex<BTreeMap<String, IncompatiblePeer>>);

#[derive(Debug)]
struct IncompatiblePeer {
    id: Option<NodeId>,
    why: Incompatibility,
    met: Instant,
}

impl IncompatiblePeers {
    /// Remembers a peer, and logs it if it is news.
    pub(super) fn insert(&self, id: Option<NodeId>, address: &str, why: Incompatibility) {
        let mut peers = self.0.lock();
        peers.retain(|_, peer| peer.met.elapsed() < FORGOTTEN_AFTER);
        let known = peers.remove(address);
        if peers.len() >= PEERS_MAX {
            peers.pop_first();
        }
        let known_id = known.as_ref().and_then(|known| known.id);
        let peer = IncompatiblePeer { id: id.or(known_id), why, met: Instant::now() };
        if known.is_none_or(|known| (known.id, known.why) != (peer.id, why)) {
            tracing::error!(
                advice = peer.advice(address),
                "refused a member that runs an incompatible release"
            );
        }
        peers.insert(address.to_owned(), peer);
    }

    /// A handshake with this peer succeeded. That says nothing about the messages that it will send.
    pub(super) fn agreed_with(&self, id: Option<NodeId>, address: &str) {
        self.0.lock().retain(|at, peer| {
            let is_same = at == address || (id.is_some() && peer.id == id);
            !is_same || peer.why == Incompatibility::UnknownMessage
        });
    }

    /// One sentence for each peer that was met lately.
    pub(super) fn advice(&self) -> Vec<String> {
        let peers = self.0.lock();
        let recent = peers.iter().filter(|(_, peer)| peer.met.elapsed() < FORGOTTEN_AFTER);
        recent.map(|(address, peer)| peer.advice(address)).collect()
    }
}

impl IncompatiblePeer {
    fn advice(&self, address: &str) -> String {
        let who = match self.id {
            Some(id) => format!("node {id} at {address}"),
            None => format!("the node at {address}"),
        };
        match self.why {
            Incompatibility::Versions { ours, theirs } => {
                let (age, fix) = match theirs.newest {
                    newest if newest > ours.newest => ("a newer", "upgrade this node"),
                    1 => {
                        ("an older", "stop it, run `convoke migrate --raft` on its directory and upgrade it")
                    }
                    _ => ("an older", "upgrade it"),
                };
                format!(
                    "{who} runs {age} release with Raft protocol {theirs}, but this node speaks {ours}: {fix}"
                )
            }
            Incompatibility::UnknownMessage => {
                format!("{who} sent a message or a log entry that a newer release wrote: upgrade this node")
            }
        }
    }
}
