use std::{fmt, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use convoke_core::backend::transport::{Envelope, Expiry};
use uuid::Uuid;

/// Tells our tokens from those of other clients, and this form from later ones.
const MARK: &str = "c1";
/// The mark of a token whose message belongs to a trace that is not sampled.
const UNSAMPLED: &str = "c0";
/// Id (16), wall clock of the deadline (6), time left (4), number of the call (4).
const BYTES: usize = 30;
const TEXT_BYTES: usize = MARK.len() + BYTES / 3 * 4;
/// The number of a call alone, in base64.
const BARE_TEXT_BYTES: usize = 6;

/// The last token of a reply subject: finds the waiting call, and carries the envelope of a plain request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReplyToken {
    id: Uuid,
    expiry: Option<Expiry>,
    unsampled: bool,
    /// The call that waits. An id can be sent more than once, this number is not used twice at a time.
    call: u32,
}

/// Names a call in a batch of replies. Numbers are easy to guess, so the message's id shows that the responder had the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CallId {
    pub(crate) number: u32,
    pub(crate) message_id: Uuid,
}

impl ReplyToken {
    pub(crate) fn of(envelope: &Envelope, call: u32) -> Self {
        Self { id: envelope.id(), expiry: envelope.expiry, unsampled: envelope.unsampled, call }
    }

    pub(crate) fn call_id(self) -> CallId {
        CallId { number: self.call, message_id: self.id }
    }

    pub(crate) fn envelope(self) -> Envelope {
        let mut envelope = Envelope::with_id(self.id);
        envelope.expiry = self.expiry;
        envelope.unsampled = self.unsampled;
        envelope
    }

    /// Reads the last token of a reply subject. `None` for a token that is not ours.
    pub(crate) fn in_subject(subject: &str) -> Option<Self> {
        Self::read(split_inbox_and_token(subject)?.1)
    }

    /// `None` for a token that is not ours.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let unsampled = text.starts_with(UNSAMPLED);
        let encoded = text.strip_prefix(if unsampled { UNSAMPLED } else { MARK })?;
        let mut bytes = [0; BYTES];
        if encoded.len() != TEXT_BYTES - MARK.len()
            || URL_SAFE_NO_PAD.decode_slice(encoded, &mut bytes) != Ok(BYTES)
        {
            return None;
        }
        let (id, rest) = bytes.split_first_chunk::<16>()?;
        let (at, rest) = rest.split_first_chunk::<6>()?;
        let (left, call) = rest.split_first_chunk::<4>()?;
        let mut at_bytes = [0; 8];
        at_bytes[2..].copy_from_slice(at);
        let at_unix_ms = u64::from_be_bytes(at_bytes);
        let remaining = Duration::from_millis(u32::from_be_bytes(*left).into());
        let expiry = (at_unix_ms != 0).then_some(Expiry { remaining, at_unix_ms });
        let call = u32::from_be_bytes(call.try_into().ok()?);
        Some(Self { id: Uuid::from_bytes(*id), expiry, unsampled, call })
    }

    fn bytes(&self) -> [u8; BYTES] {
        let (remaining, at) = self.expiry.map_or((0, 0), |expiry| {
            (u32::try_from(expiry.remaining.as_millis()).unwrap_or(u32::MAX), expiry.at_unix_ms)
        });
        let mut bytes = [0; BYTES];
        bytes[..16].copy_from_slice(self.id.as_bytes());
        bytes[16..22].copy_from_slice(&at.to_be_bytes()[2..]);
        bytes[22..26].copy_from_slice(&remaining.to_be_bytes());
        bytes[26..].copy_from_slice(&self.call.to_be_bytes());
        bytes
    }

    /// A reply subject: the prefix with its dot, then the token.
    pub(crate) fn subject(&self, prefix: &str) -> String {
        let mut subject = String::with_capacity(prefix.len() + TEXT_BYTES);
        subject.push_str(prefix);
        subject.push_str(if self.unsampled { UNSAMPLED } else { MARK });
        URL_SAFE_NO_PAD.encode_string(self.bytes(), &mut subject);
        subject
    }
}

/// Splits a reply subject at the dot behind which a [`ReplyToken`] would stand. `None`: it has no dot there.
pub(crate) fn split_inbox_and_token(subject: &str) -> Option<(&str, &str)> {
    let split = subject.split_at_checked(subject.len().checked_sub(TEXT_BYTES)?);
    split.filter(|(inbox, _)| inbox.ends_with('.'))
}

/// The reply subject of a call without an envelope, such as one to JetStream. Its token is the call's number alone: the server
/// copies, hashes and matches each byte several times.
pub(crate) fn bare_subject(prefix: &str, call: u32) -> String {
    let mut subject = String::with_capacity(prefix.len() + BARE_TEXT_BYTES);
    subject.push_str(prefix);
    URL_SAFE_NO_PAD.encode_string(call.to_be_bytes(), &mut subject);
    subject
}

/// The number of the call that a token belongs to, with or without an envelope. `None` for a token that is not ours.
pub(crate) fn call_of(token: &str) -> Option<u32> {
    if token.len() != BARE_TEXT_BYTES {
        return ReplyToken::read(token).map(|token| token.call);
    }
    let mut call = [0; 4];
    URL_SAFE_NO_PAD.decode_slice(token, &mut call).ok()?;
    Some(u32::from_be_bytes(call))
}

impl fmt::Display for ReplyToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.subject(""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_back() {
        let mut envelope = Envelope::with_id(Uuid::now_v7());
        for expiry in [None, Some(Expiry::after(Duration::from_millis(1500)))] {
            envelope.expiry = expiry;
            envelope.unsampled = expiry.is_some();
            let token = ReplyToken::of(&envelope, u32::MAX);
            assert_eq!(ReplyToken::read(&token.to_string()), Some(token));
            let read = token.envelope();
            assert_eq!((read.expiry, read.unsampled), (expiry, expiry.is_some()));
        }
    }

    #[test]
    fn the_call_is_found_with_and_without_an_envelope() {
        for call in [0, 7, u32::MAX] {
            assert_eq!(call_of(&bare_subject("", call)), Some(call));
            assert_eq!(call_of(&ReplyToken::of(&Envelope::default(), call).to_string()), Some(call));
        }
        assert_eq!(["", "AAAA", "AAAA==", "!!!!!!"].map(call_of), [None; 4]);
    }

    #[test]
    fn other_clients_tokens_are_not_ours() {
        for text in ["", "c1", "NpqVoRZxqjdcwlgLbuHPL8", &"c1".repeat(21), &format!("c1{}", "!".repeat(40))] {
            // 42 characters of base64 behind our mark would be one of ours: nobody else writes those
            let ours = text.len() == TEXT_BYTES && text.bytes().all(|b| b.is_ascii_alphanumeric());
            assert_eq!(ReplyToken::read(text).is_some(), ours, "{text:?}");
        }
    }
}
