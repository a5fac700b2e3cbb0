use std::io;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::{
    ChallengeFrame, HandshakeError, HandshakeRefusal, HandshakeSide, HelloFrame, MAGIC, PROTOCOL,
    SignedFrame, may_talk, nonce, send, words,
};
use crate::NodeId;
use crate::engine::net::channel::ConnectionPurpose;
use crate::engine::net::frame::{FrameReader, WireFrame};
use crate::engine::net::identity::MemberIdentity;
use crate::engine::net::kind::FrameKind;
use crate::engine::net::versions::ProtocolVersions;

/// The caller's half, which returns the version that both speak. The time is bounded by whoever calls.
pub(crate) async fn call<R, W>(
    from: &mut FrameReader<R>,
    to: &mut W,
    us: &MemberIdentity,
    whom: Option<NodeId>,
    purpose: ConnectionPurpose,
) -> Result<u16, HandshakeError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let ours = us.cluster_id();
    let hello = HelloFrame {
        cluster: us.cluster.to_string(),
        cluster_id: ours,
        from: us.id(),
        address: us.address.to_string(),
        to: whom,
        purpose,
        nonce: nonce(us.versions)?,
    };
    to.write_all(MAGIC).await?;
    to.write_all(&PROTOCOL.to_le_bytes()).await?;
    let hello = send(to, FrameKind::Hello, &hello).await?;
    let challenge = answer(from, FrameKind::Challenge).await?;
    let ChallengeFrame { cluster_id: theirs, nonce } = challenge.read()?;
    let versions = ProtocolVersions::read_from(&nonce);
    let signature = us.sign(&words(HandshakeSide::Caller, &hello, &challenge.body));
    send(to, FrameKind::Proof, &SignedFrame { signature }).await?;
    let welcome: SignedFrame = match answer(from, FrameKind::Welcome).await {
        // The refusal has room for one version only.
        Err(HandshakeError::Incompatible(_)) => return Err(HandshakeError::Incompatible(versions)),
        welcome => welcome?.read()?,
    };
    if !us.verifies(&words(HandshakeSide::Listener, &hello, &challenge.body), welcome.signature.as_ref()) {
        return Err(HandshakeError::Unproven);
    }
    // A listener that predates ranges welcomes without comparing them.
    let version = us.versions.agree(versions).ok_or(HandshakeError::Incompatible(versions))?;
    may_talk(ours, theirs, purpose).map(|()| version)
}

async fn answer<R: AsyncRead + Unpin>(
    from: &mut FrameReader<R>,
    kind: FrameKind,
) -> Result<WireFrame, HandshakeError> {
    let frame = from.next(&[kind, FrameKind::Refused]).await?;
    let frame = frame.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    if frame.kind == FrameKind::Refused {
        return Err(match frame.read()? {
            HandshakeRefusal::Protocol { ours } => HandshakeError::Incompatible(ProtocolVersions::only(ours)),
            refusal => HandshakeError::Refused(refusal),
        });
    }
    Ok(frame)
}
