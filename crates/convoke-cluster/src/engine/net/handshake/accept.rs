use std::io;

use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    ChallengeFrame, HandshakeError, HandshakeRefusal, HandshakeSide, HelloFrame, MAGIC, PREAMBLE_BYTES,
    PROTOCOL, SignedFrame, may_talk, nonce, send, words,
};
use crate::engine::net::channel::ConnectionPurpose;
use crate::engine::net::foreign::ForeignMember;
use crate::engine::net::frame::{FrameReader, WireFrame};
use crate::engine::net::identity::MemberIdentity;
use crate::engine::net::kind::FrameKind;
use crate::engine::net::versions::ProtocolVersions;

/// The listener's half: who calls, about what, and in which version. The time is bounded by whoever calls. `full` refuses everybody who is
/// a member, and says so.
pub(crate) async fn accept<R, W>(
    from: &mut FrameReader<R>,
    to: &mut W,
    us: &MemberIdentity,
    full: bool,
) -> Result<(HelloFrame, u16), HandshakeError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    preamble(from, to).await?;
    let said = next(from, FrameKind::Hello).await?;
    let hello: HelloFrame = said.read()?;
    check(&hello, us).or_refuse(to).await?;
    let ours = us.cluster_id();
    let challenge =
        send(to, FrameKind::Challenge, &ChallengeFrame { cluster_id: ours, nonce: nonce(us.versions)? })
            .await?;
    let proof: SignedFrame = next(from, FrameKind::Proof).await?.read()?;
    let proven = us.verifies(&words(HandshakeSide::Caller, &said.body, &challenge), proof.signature.as_ref());
    if proven { Ok(()) } else { Err(HandshakeRefusal::Secret) }.or_refuse(to).await?;
    // After the proof, so that a stranger cannot affect this node's health.
    let version = agree(&hello, us, to).await?;
    let theirs = hello.cluster_id;
    if let Some(theirs) = theirs.filter(|theirs| ours != Some(*theirs)) {
        let member = ForeignMember::met(theirs, hello.from, &hello.address);
        if ours.is_some() && hello.to.is_some() {
            us.is_claimed_by(member.clone());
        }
        us.meets(member);
    }
    let talk = may_talk(ours, theirs, hello.purpose);
    // Numbers mean nothing between two clusters.
    if !matches!(talk, Err(HandshakeError::Foreign(_))) {
        check_numbers(&hello, us).or_refuse(to).await?;
    }
    if full { Err(HandshakeRefusal::Full) } else { Ok(()) }.or_refuse(to).await?;
    let signature = us.sign(&words(HandshakeSide::Listener, &said.body, &challenge));
    send(to, FrameKind::Welcome, &SignedFrame { signature }).await?;
    talk.map(|()| (hello, version))
}

async fn agree<W: AsyncWrite + Unpin>(
    hello: &HelloFrame,
    us: &MemberIdentity,
    to: &mut W,
) -> Result<u16, HandshakeError> {
    let theirs = ProtocolVersions::read_from(&hello.nonce);
    if let Some(version) = us.versions.agree(theirs) {
        us.incompatible.agreed_with(hello.from, &hello.address);
        return Ok(version);
    }
    us.disagrees_with(hello.from, &hello.address, theirs);
    send(to, FrameKind::Refused, &HandshakeRefusal::Protocol { ours: us.versions.newest }).await?;
    Err(HandshakeError::Incompatible(theirs))
}

async fn preamble<R, W>(from: &mut FrameReader<R>, to: &mut W) -> Result<(), HandshakeError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let first = from.exactly(PREAMBLE_BYTES).await?;
    let (magic, version) = first.split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(HandshakeError::Stranger(magic.escape_ascii().to_string()));
    }
    let version = u16::from_le_bytes([version[0], version[1]]);
    if version != PROTOCOL {
        send(to, FrameKind::Refused, &HandshakeRefusal::Protocol { ours: PROTOCOL }).await?;
        return Err(HandshakeError::Protocol(version));
    }
    Ok(())
}

fn check(hello: &HelloFrame, us: &MemberIdentity) -> Result<(), HandshakeRefusal> {
    if hello.cluster != *us.cluster {
        return Err(HandshakeRefusal::Cluster);
    }
    if hello.purpose != ConnectionPurpose::Calls && (hello.from.is_none() || hello.to.is_none()) {
        return Err(HandshakeRefusal::Nameless);
    }
    Ok(())
}

fn check_numbers(hello: &HelloFrame, us: &MemberIdentity) -> Result<(), HandshakeRefusal> {
    if hello.to.is_some() && hello.to != us.id() {
        return Err(HandshakeRefusal::Target { ours: us.id() });
    }
    if hello.from.is_some() && hello.from == us.id() {
        return Err(HandshakeRefusal::Itself);
    }
    Ok(())
}

async fn next<R: AsyncRead + Unpin>(
    from: &mut FrameReader<R>,
    kind: FrameKind,
) -> Result<WireFrame, HandshakeError> {
    let frame = from.next(&[kind]).await?;
    Ok(frame.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?)
}

trait OrRefuse {
    /// Says to the caller why it is refused, if it is.
    async fn or_refuse<W: AsyncWrite + Unpin>(self, to: &mut W) -> Result<(), HandshakeError>;
}

impl OrRefuse for Result<(), HandshakeRefusal> {
    async fn or_refuse<W: AsyncWrite + Unpin>(self, to: &mut W) -> Result<(), HandshakeError> {
        let Err(refusal) = self else { return Ok(()) };
        send(to, FrameKind::Refused, &refusal).await?;
        Err(HandshakeError::Refused(refusal))
    }
}
