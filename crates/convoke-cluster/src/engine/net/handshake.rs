//! The first words on a connection: both sides say who they are and prove it, or hear why not.
//!
//! ```text
//! caller    "cvk-raft" version   Hello { cluster, cluster_id, from, address, to, purpose, nonce }
//! listener                       Challenge { cluster_id, nonce }
//! caller                         Proof { HMAC(secret, "caller" + all of the above) }
//! listener                       Welcome { HMAC(secret, "listener" + all of the above) }
//! ```
//!
//! The caller proves first: whoever scans ports learns nothing that a secret could be tried against. Then each side
//! decides, by the same rule, whether the clusters of both let them talk.
//!
//! Each nonce carries its side's [`ProtocolVersions`], which decide the version of everything after the handshake.

mod accept;
mod call;
mod refusal;

use std::io;

use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use uuid::Uuid;

use super::channel::ConnectionPurpose;
use super::frame;
use super::kind::FrameKind;
use super::versions::ProtocolVersions;
use crate::NodeId;

pub(crate) use accept::accept;
pub(crate) use call::call;
pub(crate) use refusal::{HandshakeError, HandshakeRefusal};

/// The first bytes of every connection.
pub(crate) const MAGIC: &[u8; 8] = b"cvk-raft";
/// The version of the handshake. Stands outside all frames, where every version finds it. Raising it would end rolling
/// upgrades, so raise [`ProtocolVersions::OURS`] instead.
pub(crate) const PROTOCOL: u16 = 3;
/// The magic and the version.
const PREAMBLE_BYTES: usize = MAGIC.len() + 2;

/// The caller's first frame: who calls whom, about what.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HelloFrame {
    pub(crate) cluster: String,
    /// The id of the cluster of that name. Unknown while the caller waits for its place in it.
    pub(crate) cluster_id: Option<Uuid>,
    /// Unknown while the caller waits for its place in the cluster.
    pub(crate) from: Option<NodeId>,
    /// The address at which the caller is reached.
    pub(crate) address: String,
    /// Unknown while the caller looks for somebody who knows the cluster.
    pub(crate) to: Option<NodeId>,
    pub(crate) purpose: ConnectionPurpose,
    nonce: [u8; 32],
}

#[derive(Serialize, Deserialize)]
struct ChallengeFrame {
    /// Of the listener, as in [`HelloFrame`].
    cluster_id: Option<Uuid>,
    nonce: [u8; 32],
}

/// A signature of what was said, when there is a secret to sign with.
#[derive(Serialize, Deserialize)]
struct SignedFrame {
    signature: Option<[u8; 32]>,
}

/// The side whose signature it is: one side's is worth nothing as the other's.
#[derive(Clone, Copy)]
enum HandshakeSide {
    Caller,
    Listener,
}

/// The words that a side signs. Both nonces are in it, so that it is worth nothing on another connection.
fn words(side: HandshakeSide, hello: &[u8], challenge: &[u8]) -> Vec<u8> {
    let side: &[u8] = match side {
        HandshakeSide::Caller => b"convoke cluster caller 1",
        HandshakeSide::Listener => b"convoke cluster listener 1",
    };
    let mut words = Vec::with_capacity(side.len() + hello.len() + challenge.len() + 24);
    for part in [side, hello, challenge] {
        words.extend_from_slice(&(part.len() as u64).to_le_bytes());
        words.extend_from_slice(part);
    }
    words
}

/// Returns `true` if two may talk about this: nothing passes between two clusters, and nothing but questions between a
/// cluster and somebody who looks for its place.
fn may_talk(
    ours: Option<Uuid>,
    theirs: Option<Uuid>,
    purpose: ConnectionPurpose,
) -> Result<(), HandshakeError> {
    match (ours, theirs) {
        (Some(ours), Some(theirs)) if ours == theirs => Ok(()),
        (Some(_), Some(theirs)) => Err(HandshakeError::Foreign(theirs)),
        _ if purpose == ConnectionPurpose::Calls => Ok(()),
        _ => Err(HandshakeError::NoPlace),
    }
}

fn nonce(versions: ProtocolVersions) -> io::Result<[u8; 32]> {
    let mut nonce = [0; 32];
    let filled = SystemRandom::new().fill(&mut nonce);
    filled.map_err(|_| io::Error::other("failed to get random numbers from the operating system"))?;
    versions.write_into(&mut nonce);
    Ok(nonce)
}

/// Sends one frame, and answers what its body was.
async fn send<W, T>(to: &mut W, kind: FrameKind, message: &T) -> io::Result<bytes::Bytes>
where
    W: AsyncWrite + Unpin,
    T: Serialize,
{
    let mut bytes = frame::encode(kind, message)?;
    to.write_all(&bytes).await?;
    to.flush().await?;
    Ok(bytes.split_off(frame::HEAD_BYTES))
}
