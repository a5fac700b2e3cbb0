//! A reply batch carries several replies to one inbox in one message. Routing a message to a reply subject that it has never seen
//! costs the server more than the bytes of a small reply do. The responder's `UnsentReplies` decides what is batched.
//!
//! The message goes to the reply subject of the first request and has the header `Convoke-Status: batch`. Its payload has, for each
//! reply: the number of its call, the id of its request, its length, and the reply. Numbers are big-endian `u32`.

use async_nats::{HeaderMap, Message};
use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;

use super::{
    answer::{STATUS, WrittenAnswer},
    token::{CallId, ReplyToken},
};

const BATCH: &str = "batch";
/// The number of a call (4), the id of its request (16), the length of its reply (4).
const FRAME_HEAD_BYTES: usize = 24;

/// Writes small replies, each with its call.
pub(crate) fn write(replies: &[(CallId, &[u8])]) -> WrittenAnswer {
    let bytes = replies.iter().map(|(_, reply)| FRAME_HEAD_BYTES + reply.len()).sum();
    let mut payload = Vec::with_capacity(bytes);
    for (call, reply) in replies {
        payload.put_u32(call.number);
        payload.put_u128(call.message_id.as_u128());
        payload.put_u32(reply.len().try_into().expect("only small replies are batched"));
        payload.put_slice(reply);
    }
    let mut headers = HeaderMap::new();
    headers.insert(STATUS, BATCH);
    WrittenAnswer { headers: Some(headers), payload: payload.into() }
}

/// Returns `true` if the message is a batch of replies. A stored message that JetStream returns is none, whatever its headers say.
pub(crate) fn is_batch(message: &Message) -> bool {
    let status = message.headers.as_ref().and_then(|headers| headers.get(STATUS));
    status.is_some_and(|status| status.as_str() == BATCH)
        && ReplyToken::in_subject(&message.subject).is_some()
}

/// Reads the replies of a batch with their calls, up to the first one that is cut short.
pub(crate) fn read(mut payload: Bytes) -> impl Iterator<Item = (CallId, Bytes)> {
    std::iter::from_fn(move || {
        let number = payload.try_get_u32().ok()?;
        let call = CallId { number, message_id: Uuid::from_u128(payload.try_get_u128().ok()?) };
        let bytes = usize::try_from(payload.try_get_u32().ok()?).ok()?;
        (bytes <= payload.len()).then(|| (call, payload.split_to(bytes)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(number: u32) -> CallId {
        CallId { number, message_id: Uuid::from_u128(u128::MAX - u128::from(number)) }
    }

    fn replies() -> Vec<(CallId, Bytes)> {
        vec![(call(7), "first".into()), (call(u32::MAX), Bytes::new()), (call(0), "third".into())]
    }

    fn written() -> Bytes {
        write(&[(call(7), b"first"), (call(u32::MAX), b""), (call(0), b"third")]).payload
    }

    #[test]
    fn replies_are_read_as_they_were_written() {
        assert_eq!(read(written()).collect::<Vec<_>>(), replies());
    }

    #[test]
    fn a_length_beyond_the_message_ends_the_batch() {
        assert_eq!(read(Bytes::from_static(&[0xff; 64])).count(), 0);
    }

    #[test]
    fn a_batch_that_is_cut_short_gives_whole_replies_only() {
        for end in 0..written().len() {
            let whole: Vec<_> = read(written().slice(..end)).collect();
            assert!(whole.len() < 3 && replies().starts_with(&whole), "{end}: {whole:?}");
        }
    }
}
