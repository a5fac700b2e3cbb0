//! What Convoke messages look like in NATS.
//!
//! | part | where |
//! |---|---|
//! | id and deadline of a plain request | last token of the reply subject ([`token`]) |
//! | id and node of an event that nothing caused | header `Nats-Msg-Id` ([`origin`]) |
//! | envelope, when there is more to it or it is stored | header `Convoke`, its compact text |
//! | trace context | headers `traceparent` and `tracestate` |
//! | headers of the sender | headers `x-<name>` |
//! | JSON instead of MessagePack | header `content-type`, else the payload's first bytes |
//! | idempotency key of another client | header `Idempotency-Key` ([`key_header`]) |
//! | an answer that is not a first reply | header `Convoke-Status` ([`answer`]) |
//! | several replies to one inbox | one message ([`reply_batch`]) |
//!
//! A header costs a quarter of the throughput, so a plain request and its reply have none, and a plain event has one.

pub(crate) mod answer;
pub(crate) mod dead_letter_headers;
mod key_header;
#[cfg(test)]
mod noise;
mod origin;
pub(crate) mod reply_batch;
pub(crate) mod token;

use async_nats::{HeaderMap, Message, Subject, header::IntoHeaderName};
use convoke_core::{
    backend::{format::NewerFormat, trace::limit_tracestate, transport::Envelope},
    codec::Codec,
};

use token::ReplyToken;

/// Under what a stream stores a message once.
pub(crate) const MESSAGE_ID: &str = "Nats-Msg-Id";
/// Where all inboxes are.
const INBOXES: &str = "_INBOX.";
const ENVELOPE: &str = "Convoke";
const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";
const CONTENT_TYPE: &str = "content-type";
const USER: &str = "x-";

/// Characters of a stranger's text that an error repeats.
const SHOWN_CHARS_MAX: usize = 64;

/// The longest trace context that is read. It goes on with everything a handler sends; W3C's has 55 bytes.
const TRACEPARENT_BYTES_MAX: usize = 128;

/// The headers of a request: none when the reply token says it all.
pub(crate) fn request_headers(envelope: &Envelope, codec: Codec) -> Option<HeaderMap> {
    let plain = envelope.correlation.is_none()
        && envelope.causation.is_none()
        && envelope.source.is_none()
        && envelope.idempotency_key.is_none()
        && envelope.traceparent.is_none()
        && envelope.headers.is_empty();
    if plain { content_type(codec) } else { Some(headers(envelope, codec)) }
}

/// Reads a header that holds a number, such as those that the server adds.
pub(crate) fn number(message: &Message, name: impl IntoHeaderName) -> Option<u64> {
    message.headers.as_ref()?.get(name)?.as_str().parse().ok()
}

/// Only what tells the codec.
pub(crate) fn content_type(codec: Codec) -> Option<HeaderMap> {
    (codec != Codec::default()).then(|| {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, codec.content_type());
        headers
    })
}

/// The headers of an event, with its id.
pub(crate) fn event_headers(envelope: &Envelope, codec: Codec) -> HeaderMap {
    let Some(origin) = origin::write(envelope) else {
        let mut headers = headers(envelope, codec);
        headers.insert(MESSAGE_ID, envelope.id().to_string());
        return headers;
    };
    let mut headers = content_type(codec).unwrap_or_default();
    headers.insert(MESSAGE_ID, origin);
    insert_what_was_added(&mut headers, envelope);
    headers
}

/// All headers of a message.
pub(crate) fn headers(envelope: &Envelope, codec: Codec) -> HeaderMap {
    let mut headers = content_type(codec).unwrap_or_default();
    insert(&mut headers, ENVELOPE, &envelope.to_text());
    insert_what_was_added(&mut headers, envelope);
    headers
}

/// Inserts the headers that travel beside the envelope's text.
fn insert_what_was_added(headers: &mut HeaderMap, envelope: &Envelope) {
    if let Some(traceparent) = &envelope.traceparent {
        insert(headers, TRACEPARENT, traceparent);
        if let Some(tracestate) = &envelope.tracestate {
            insert(headers, TRACESTATE, &tracestate.replace('\t', " "));
        }
    }
    for (name, value) in envelope.headers.iter() {
        headers.insert(format!("{USER}{name}"), value);
    }
}

/// Adds a header. A control character would end it, so it becomes `?`.
pub(crate) fn insert(headers: &mut HeaderMap, name: &'static str, value: &str) {
    let is_plain = value.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if !is_plain && value.chars().any(char::is_control) {
        headers.insert(name, value.replace(char::is_control, "?"));
    } else {
        headers.insert(name, value);
    }
}

/// Returns `true` if an answer may go there. It is sent with the rights of this node: elsewhere it could be a command,
/// or write a record, for somebody who may do neither.
pub(crate) fn is_inbox(reply: &Subject) -> bool {
    reply.starts_with(INBOXES)
}

/// The id of a stored message that came without one. It is the same at every delivery, and the timestamp keeps it unique when
/// a restored stream reuses the sequence number.
pub(crate) fn id_of_stored(sequence: u64, stored: std::time::SystemTime) -> uuid::Uuid {
    let since = stored.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    uuid::Uuid::from_u64_pair(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX), sequence)
}

/// The facts that a message says about itself.
#[derive(Debug)]
pub(crate) struct ReadEnvelope {
    pub(crate) envelope: Envelope,
    /// True if the message came without an envelope: the id is not the sender's.
    pub(crate) stranger: bool,
    pub(crate) codec: Codec,
}

/// Fails if a newer release wrote the message's envelope. Such a message must stay as it is, because a copy would lose what
/// this release cannot read.
pub(crate) fn check_format(message: &Message) -> Result<(), NewerFormat> {
    let envelope = message.headers.as_ref().and_then(|headers| FoundHeaders::look(headers).envelope);
    envelope.map_or(Ok(()), Envelope::check_format)
}

/// Reads the envelope of a message from a stream. One that came without an envelope gets the same ID at every delivery.
pub(crate) fn read_stored(
    message: &Message,
    sequence: u64,
    stored: std::time::SystemTime,
) -> Result<ReadEnvelope, String> {
    let mut read = read(message)?;
    if read.stranger {
        read.envelope.set_id(id_of_stored(sequence, stored));
    }
    Ok(read)
}

/// Reads the envelope of a message: from its header, else from its reply token.
///
/// # Errors
/// What is malformed, as a sentence for the sender.
pub(crate) fn read(message: &Message) -> Result<ReadEnvelope, String> {
    let from_token = || ReplyToken::in_subject(message.reply.as_deref()?).map(ReplyToken::envelope);
    let Some(headers) = &message.headers else {
        let envelope = from_token();
        let stranger = envelope.is_none();
        return Ok(ReadEnvelope {
            envelope: envelope.unwrap_or_default(),
            stranger,
            codec: Codec::detect(&message.payload),
        });
    };
    let found = FoundHeaders::look(headers);
    let envelope = match found.envelope {
        Some(text) => Some(Envelope::from_text(text).map_err(|err| err.to_string())?),
        None => from_token().or_else(|| origin::read(found.message_id?)),
    };
    let stranger = envelope.is_none();
    let mut envelope = envelope.unwrap_or_default();
    add_what_was_added(headers, &mut envelope)?;
    if found.has_key_header {
        key_header::read(&message.subject, headers, &mut envelope);
    }
    Ok(ReadEnvelope { envelope, stranger, codec: found.codec(&message.payload)? })
}

/// Like [`read_stored`], but leaves out what is malformed. A dead letter needs the rest, because its replay runs with it.
pub(crate) fn read_leniently(
    message: &Message,
    sequence: u64,
    stored: std::time::SystemTime,
) -> ReadEnvelope {
    read_stored(message, sequence, stored).unwrap_or_else(|_| {
        let headers = message.headers.clone().unwrap_or_default();
        let found = FoundHeaders::look(&headers);
        let sent = found.envelope.and_then(|text| Envelope::from_text(text).ok());
        let stranger = sent.is_none();
        let mut envelope = sent.unwrap_or_else(|| Envelope::with_id(id_of_stored(sequence, stored)));
        let _ = add_what_was_added(&headers, &mut envelope);
        if found.has_key_header {
            key_header::read(&message.subject, &headers, &mut envelope);
        }
        ReadEnvelope { envelope, stranger, codec: codec_of_unreadable(message) }
    })
}

/// The codec of a message that [`read`] failed on.
pub(crate) fn codec_of_unreadable(message: &Message) -> Codec {
    let labelled =
        message.headers.as_ref().map(|headers| FoundHeaders::look(headers).codec(&message.payload));
    labelled.and_then(Result::ok).unwrap_or_else(|| Codec::detect(&message.payload))
}

/// The headers that are ours, in one look: each costs a hash.
#[derive(Default)]
struct FoundHeaders<'a> {
    envelope: Option<&'a str>,
    message_id: Option<&'a str>,
    content_type: Option<&'a str>,
    has_key_header: bool,
}

impl<'a> FoundHeaders<'a> {
    fn look(headers: &'a HeaderMap) -> Self {
        let mut found = Self::default();
        for (name, values) in headers.iter() {
            let value = values.first().map(async_nats::HeaderValue::as_str);
            match name.as_ref() {
                ENVELOPE => found.envelope = value,
                MESSAGE_ID => found.message_id = value,
                CONTENT_TYPE => found.content_type = value,
                // Other spellings have always been allowed to hold anything, so only a known type counts.
                name if name.eq_ignore_ascii_case(CONTENT_TYPE) => {
                    let known = value.filter(|value| Codec::from_content_type(value).is_some());
                    found.content_type = found.content_type.or(known);
                }
                name => found.has_key_header |= name.eq_ignore_ascii_case(key_header::NAME),
            }
        }
        found
    }

    fn codec(&self, payload: &[u8]) -> Result<Codec, String> {
        if self.content_type.is_some() { codec_of(self.content_type) } else { Ok(Codec::detect(payload)) }
    }
}

pub(crate) fn read_codec(headers: &HeaderMap) -> Result<Codec, String> {
    codec_of(headers.get(CONTENT_TYPE).map(async_nats::HeaderValue::as_str))
}

fn codec_of(content_type: Option<&str>) -> Result<Codec, String> {
    match content_type {
        None => Ok(Codec::default()),
        Some(text) => Codec::from_content_type(text)
            .ok_or_else(|| format!("the content type {:?} is not supported", shown(text))),
    }
}

/// The beginning of what somebody sent, for the sentence that tells him.
fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}

/// Adds every header that is valid, also if it fails.
fn add_what_was_added(headers: &HeaderMap, envelope: &mut Envelope) -> Result<(), &'static str> {
    let mut added = Ok(());
    for (name, values) in headers.iter() {
        let name: &str = name.as_ref();
        let Some(value) = values.first().map(|value| value.as_str()) else { continue };
        if name.eq_ignore_ascii_case(TRACEPARENT) {
            envelope.traceparent = (value.len() <= TRACEPARENT_BYTES_MAX).then(|| value.into());
        } else if name.eq_ignore_ascii_case(TRACESTATE) {
            envelope.tracestate = limit_tracestate(value).map(Box::from);
        } else if let Some(user) = name.strip_prefix(USER).or_else(|| name.strip_prefix("X-")) {
            added = added.and(envelope.headers.insert(user, value));
        }
    }
    let malformed = "the header `x-convoke-caller` must look like `id=ann tenant=acme role=admin`";
    added.and_then(|()| envelope.caller().map(drop).map_err(|_| malformed))
}

#[cfg(test)]
mod tests {
    use convoke_core::backend::transport::Expiry;
    use std::time::Duration;
    use uuid::Uuid;

    use super::*;

    fn message(reply: Option<&str>, headers: Option<HeaderMap>) -> Message {
        Message {
            subject: "s".into(),
            reply: reply.map(Into::into),
            payload: bytes::Bytes::new(),
            headers,
            status: None,
            description: None,
            length: 0,
        }
    }

    fn envelope() -> Envelope {
        let mut envelope = Envelope::with_id(Uuid::now_v7());
        envelope.expiry = Some(Expiry::after(Duration::from_secs(2)));
        envelope
    }

    #[test]
    fn a_plain_request_travels_without_headers() {
        let sent = envelope();
        assert!(request_headers(&sent, Codec::MessagePack).is_none());
        let reply = format!("_INBOX.abc.{}", ReplyToken::of(&sent, 7));
        let read = read(&message(Some(&reply), None)).expect("well formed").envelope;
        assert_eq!((read.id(), read.expiry), (sent.id(), sent.expiry));
    }

    #[test]
    fn everything_else_travels_in_headers() {
        let mut sent = envelope();
        sent.idempotency_key = Some("order-17".into());
        sent.traceparent = Some("00-1-2-01".into());
        sent.headers.insert("tenant", "acme").expect("a header");
        let headers = request_headers(&sent, Codec::Json);
        let read = read(&message(None, headers)).expect("well formed");
        let envelope = read.envelope;
        assert!(!read.stranger);
        assert_eq!(read.codec, Codec::Json);
        assert_eq!(envelope.to_text(), sent.to_text());
        assert_eq!(envelope.traceparent, sent.traceparent);
        assert_eq!(envelope.headers, sent.headers);
    }

    #[test]
    fn a_stranger_needs_nothing_and_a_malformed_envelope_is_told() {
        let read_plain = read(&message(Some("_INBOX.abc.def"), None)).expect("well formed");
        assert!(read_plain.stranger);
        let mut headers = HeaderMap::new();
        headers.insert("Convoke", "1 nonsense");
        assert!(read(&message(None, Some(headers))).expect_err("malformed").contains("malformed envelope"));
        let mut headers = HeaderMap::new();
        headers.insert("content-type", "text/plain");
        assert!(read(&message(None, Some(headers))).expect_err("unknown").contains("text/plain"));
    }

    #[test]
    fn a_malformed_caller_is_not_an_anonymous_one() {
        let mut headers = headers(&envelope(), Codec::Json);
        headers.insert("x-convoke-caller", "ann");
        assert!(read(&message(None, Some(headers))).is_err());
    }

    #[test]
    fn a_malformed_header_leaves_the_others_for_the_dead_letter() {
        let mut sent = envelope();
        sent.idempotency_key = Some("order-17".into());
        sent.headers.insert("tenant", "acme").expect("a header");
        let mut headers = headers(&sent, Codec::Json);
        headers.insert("x-bad!", "name");
        let message = message(None, Some(headers));
        assert!(read(&message).is_err());
        let kept = read_leniently(&message, 1, std::time::UNIX_EPOCH);
        assert_eq!((kept.envelope.to_text(), kept.codec), (sent.to_text(), Codec::Json));
        assert_eq!(kept.envelope.headers, sent.headers);
    }
}
