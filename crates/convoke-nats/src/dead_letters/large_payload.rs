//! Stores a payload in parts if it no longer fits `max_payload` with the headers of a dead letter.
//!
//! The parts go to `<ns>.dead.part-<message id>`, a subject that no listing of dead letters matches. They expire with
//! the stream's limits. The dead letter, replay or parked message gets a [`PayloadReference`] as its payload. A node
//! that does not know references fails to decode one and dead-letters it unchanged, so nothing is lost.

use async_nats::HeaderMap;
use bytes::{Bytes, BytesMut};
use convoke_core::backend::transport::{Incoming, Payload, TransportError, TransportErrorKind};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    connection::request::RequestInbox,
    jetstream::stream_reader::StreamReader,
    publisher::StreamPublisher,
};

/// Starts a reference, and gives its version. The first byte is invalid in both MessagePack and JSON.
const MARKER: &[u8] = b"\xc1convoke-parts-1 ";
/// The most parts of one payload. Three are enough unless the server's `max_payload` was lowered.
const PARTS_MAX: usize = 256;

/// Where the parts of a payload are stored.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PayloadReference {
    id: Uuid,
    /// Sequence numbers in the dead letter stream.
    parts: Vec<u64>,
}

/// Stores the parts of a payload, and returns the payload that refers to them.
pub(crate) async fn store(
    publisher: &StreamPublisher,
    names: &NodeSubjects,
    id: Uuid,
    payload: &Bytes,
    by: Instant,
) -> Result<Bytes, TransportError> {
    // Half, so that a part also fits when the server returns it in base64.
    let part_bytes = (publisher.max_payload() / 2).max(1);
    if payload.len().div_ceil(part_bytes) > PARTS_MAX {
        return Err(TransportErrorKind::TooLarge.into());
    }
    let (subject, mut parts) = (subject(names, id), Vec::new());
    for part in payload.chunks(part_bytes) {
        // Nodes that fail on the same message share its parts.
        let part_id = format!("part-{id}-{}-{part_bytes}-{}", payload.len(), parts.len());
        let receipt =
            publisher.publish(&subject, &part_id, HeaderMap::new(), payload.slice_ref(part), by).await?;
        parts.push(receipt.sequence);
    }
    let reference = serde_json::to_vec(&PayloadReference { id, parts })
        .map_err(|error| TransportError::new(TransportErrorKind::Refused, error))?;
    Ok([MARKER, &reference].concat().into())
}

/// Replaces a reference with the payload. Returns `false`, and leaves the reference, if a part has expired.
pub(crate) async fn restore(
    requests: &RequestInbox,
    names: &NodeSubjects,
    message: &mut Incoming,
    by: Instant,
) -> Result<bool, TransportError> {
    let Some(reference) = PayloadReference::of(message) else { return Ok(true) };
    let (letters, subject) = (StreamReader::new(requests, names.dead_stream()), subject(names, reference.id));
    let mut whole = BytesMut::new();
    for sequence in reference.parts {
        match letters.at(sequence, by).await? {
            Some(part) if *part.message.subject == *subject => whole.extend_from_slice(&part.message.payload),
            _ => return Ok(false),
        }
    }
    if let Payload::Bytes { bytes, .. } = &mut message.payload {
        *bytes = whole.freeze();
    }
    Ok(true)
}

/// Deletes the parts of a message's payload, unless a message other than the `erased` one still needs them to show its key.
pub(crate) async fn erase(
    requests: &RequestInbox,
    names: &NodeSubjects,
    id: Uuid,
    erased: (&str, u64),
    by: Instant,
) -> Result<(), TransportError> {
    let (letters, subject) = (StreamReader::new(requests, names.dead_stream()), subject(names, id));
    let Some(mut next) = letters.next(&subject, 1, by).await?.map(|part| part.sequence) else {
        return Ok(());
    };
    let others =
        [(names.dead_stream(), next), (names.parked_stream(), 1), (names.stream(StreamSource::Replays), 1)];
    for (stream, mut next) in others {
        let reader = StreamReader::new(requests, stream.clone());
        while let Some(stored) = reader.next(">", next, by).await? {
            if (&*stream, stored.sequence) != erased
                && PayloadReference::read(&stored.message.payload, id).is_some()
            {
                return Ok(());
            }
            next = stored.sequence + 1;
        }
    }
    while let Some(part) = letters.next(&subject, next, by).await? {
        letters.delete(part.sequence, by).await?;
        next = part.sequence + 1;
    }
    Ok(())
}

impl PayloadReference {
    /// Returns the reference, if the payload is one.
    pub(crate) fn of(message: &Incoming) -> Option<Self> {
        let Payload::Bytes { bytes, .. } = &message.payload else { return None };
        Self::read(bytes, message.envelope.id())
    }

    fn read(bytes: &[u8], id: Uuid) -> Option<Self> {
        let reference: Self = serde_json::from_slice(bytes.strip_prefix(MARKER)?).ok()?;
        (reference.parts.len() <= PARTS_MAX && reference.id == id).then_some(reference)
    }
}

fn subject(names: &NodeSubjects, id: Uuid) -> String {
    format!("{}.dead.part-{id}", names.namespace)
}
