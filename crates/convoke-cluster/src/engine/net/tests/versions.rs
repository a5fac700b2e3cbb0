//! Peers of invented later releases, and of the release that predates ranges.

use std::{sync::Arc, time::Duration};

use convoke_testing::eventually;
use tokio::{io::AsyncWriteExt, time::Instant};
use uuid::Uuid;

use super::{
    handshakes::pipe,
    kit::{CLUSTER_ID, FakeService, Pipes, identity},
};
use crate::{
    NodeId,
    engine::{
        net::{
            LinkTiming, MemberIdentity, Net,
            channel::ConnectionPurpose,
            frame::{self, FrameReader},
            handshake::{HandshakeError, accept, call},
            kind::FrameKind,
            versions::ProtocolVersions,
        },
        node_file::ClusterPlace,
        rpc::{MemberRequest, MemberResponse, ReachMembers},
    },
};

const LOG: ConnectionPurpose = ConnectionPurpose::Log;

fn speaking(id: NodeId, (oldest, newest): (u16, u16)) -> MemberIdentity {
    let mut member = identity(id);
    member.versions = ProtocolVersions { oldest, newest };
    member
}

/// A member without a secret, so that a test can play its peer frame by frame.
fn open_member(id: NodeId) -> MemberIdentity {
    let member = MemberIdentity::new("tests", "here:1", None);
    member.set_place(ClusterPlace { cluster_id: CLUSTER_ID, id });
    member
}

/// The version that the caller and the listener each arrive at.
async fn meet(caller: &MemberIdentity, listener: &MemberIdentity) -> [Result<u16, HandshakeError>; 2] {
    let ((mut from_two, mut to_two), (mut from_one, mut to_one)) = pipe();
    let (called, accepted) = tokio::join!(
        call(&mut from_two, &mut to_two, caller, Some(2), LOG),
        accept(&mut from_one, &mut to_one, listener, false)
    );
    [called, accepted.map(|(_, version)| version)]
}

#[tokio::test]
async fn members_agree_on_the_highest_version_that_both_speak() {
    for (one, other, expected) in
        [((3, 3), (3, 9), 3), ((3, 5), (4, 9), 5), ((4, 6), (3, 9), 6), ((3, 4), (4, 5), 4)]
    {
        for (caller, listener) in [(one, other), (other, one)] {
            let (caller, listener) = (speaking(1, caller), speaking(2, listener));
            assert_eq!(meet(&caller, &listener).await.map(Result::ok), [Some(expected); 2]);
            assert_eq!((caller.advice(), listener.advice()), (None, None));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_member_is_served_if_it_is_compatible_and_otherwise_named_by_both_sides() {
    for (later, compatible) in [((3, 9), true), ((8, 9), false)] {
        for later_calls in [true, false] {
            let (calls, listens) = if later_calls { (later, (3, 3)) } else { ((3, 3), later) };
            let (one, two) = (speaking(1, calls), speaking(2, listens));
            let (pipes, service) = (Pipes::default(), FakeService::default());
            let net =
                |us: &MemberIdentity| Net::new(us.clone(), LinkTiming::default(), Arc::new(pipes.clone()));
            let _listening = pipes.serve("two", net(&two).server(Arc::new(service.clone())));
            let deadline = Instant::now() + Duration::from_secs(5);
            let reply = net(&one).calls().ask(Some(2), "two", MemberRequest::Leader, deadline).await;
            assert_eq!(service.0.asked.lock().unwrap().len(), usize::from(compatible));
            assert_eq!(reply.ok(), compatible.then_some(MemberResponse::ReadIndex(9)));
            let (ours, name) = if later_calls { (&two, "node 1 at here:1") } else { (&one, "node 2 at two") };
            let advice = format!(
                "{name} runs a newer release with Raft protocol versions 8 to 9, but this node speaks version 3: \
                 upgrade this node"
            );
            assert_eq!(ours.advice(), (!compatible).then_some(advice));
            assert_eq!(one.advice().is_none() && two.advice().is_none(), compatible);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_incompatible_member_is_reported_until_it_is_replaced_or_gone() {
    let listener = identity(2);
    assert!(meet(&speaking(1, (8, 9)), &listener).await.iter().all(Result::is_err));
    assert!(listener.advice().is_some());
    assert!(meet(&identity(1), &listener).await.iter().all(Result::is_ok));
    assert_eq!(listener.advice(), None);
    assert!(meet(&speaking(1, (8, 9)), &listener).await.iter().all(Result::is_err));
    tokio::time::advance(Duration::from_mins(1)).await;
    assert_eq!(listener.advice(), None);
}

#[tokio::test]
async fn a_caller_without_the_secret_is_not_reported_whatever_it_speaks() {
    let (mut stranger, listener) = (open_member(1), identity(2));
    stranger.versions = ProtocolVersions::only(9);
    assert!(meet(&stranger, &listener).await.iter().all(Result::is_err));
    assert_eq!(listener.advice(), None);
}

/// The hello of the release that predates ranges. That release rejects a frame with any further byte.
type ReleasedHello =
    (String, Option<Uuid>, Option<NodeId>, String, Option<NodeId>, ConnectionPurpose, [u8; 32]);
type ReleasedChallenge = (Option<Uuid>, [u8; 32]);
const RELEASED_PREAMBLE: &[u8] = b"cvk-raft\x03\x00";
const UNSIGNED: Option<[u8; 32]> = None;

#[tokio::test]
async fn a_caller_that_predates_ranges_is_welcomed() {
    let ((mut from_two, mut to_two), (mut from_one, mut to_one)) = pipe();
    let hello: ReleasedHello =
        ("tests".into(), Some(CLUSTER_ID), Some(1), "old:1".into(), Some(2), LOG, [7; 32]);
    let (hello, proof) =
        (frame::encode(FrameKind::Hello, &hello), frame::encode(FrameKind::Proof, &UNSIGNED));
    to_two.write_all(&[RELEASED_PREAMBLE, &hello.unwrap(), &proof.unwrap()].concat()).await.unwrap();
    let (_, version) = accept(&mut from_one, &mut to_one, &open_member(2), false).await.unwrap();
    assert_eq!(version, 3);
    from_two.next(&[FrameKind::Challenge]).await.unwrap().unwrap().read::<ReleasedChallenge>().unwrap();
    assert_eq!(from_two.next(&[FrameKind::Welcome]).await.unwrap().unwrap().read(), Ok(UNSIGNED));
}

#[tokio::test]
async fn a_listener_that_predates_ranges_is_called_by_releases_that_speak_its_version() {
    for (oldest, newest, expected) in [(3, 3, Some(3)), (3, 9, Some(3)), (4, 9, None)] {
        let ((mut from_two, mut to_two), (mut from_one, mut to_one)) = pipe();
        let challenge: ReleasedChallenge = (Some(CLUSTER_ID), [7; 32]);
        to_one.write_all(&frame::encode(FrameKind::Challenge, &challenge).unwrap()).await.unwrap();
        to_one.write_all(&frame::encode(FrameKind::Welcome, &UNSIGNED).unwrap()).await.unwrap();
        let mut caller = open_member(1);
        caller.versions = ProtocolVersions { oldest, newest };
        assert_eq!(call(&mut from_two, &mut to_two, &caller, Some(2), LOG).await.ok(), expected);
        assert_eq!(from_one.exactly(RELEASED_PREAMBLE.len()).await.unwrap(), RELEASED_PREAMBLE);
        from_one.next(&[FrameKind::Hello]).await.unwrap().unwrap().read::<ReleasedHello>().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_entry_of_an_unknown_kind_is_not_appended_and_its_sender_is_named() {
    let (listener, service) = (identity(2), FakeService::default());
    let net = Net::new(listener.clone(), LinkTiming::default(), Arc::new(Pipes::default()));
    let server = net.server(Arc::new(service.clone()));
    let (near, far) = tokio::io::duplex(64 * 1024);
    tokio::spawn(async move { server.serve(Box::new(far), "a test").await });
    let (read, mut write) = tokio::io::split(near);
    let mut frames = FrameReader::new(read);
    call(&mut frames, &mut write, &speaking(1, (3, 9)), Some(2), LOG).await.unwrap();
    let (ticket, no_log_id, unknown_kind) = (1_u64, None::<()>, 9_u8);
    let entries = vec![(super::kit::log_id(1, 0), unknown_kind)];
    let append = (ticket, super::kit::vote(1, 1), no_log_id, entries, no_log_id);
    write.write_all(&frame::encode(FrameKind::Append, &append).unwrap()).await.unwrap();
    let advice = eventually("the sender is reported", async || listener.advice()).await;
    assert!(advice.starts_with("node 1 at here:1") && advice.contains("a newer release wrote"), "{advice}");
    assert!(service.0.indexes().is_empty());
}
