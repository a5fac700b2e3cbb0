//! The names of the queues, and messages and dead letters as rows.
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    backend::{
        dead_letter::DeadLetter,
        format::RecordFormat,
        outbox::StagedRow,
        queue::{PAGE_BYTES, QueueRow},
        transport::{Incoming, Outgoing, Position, Subscription, TransportError, TransportErrorKind},
    },
    base::clock::{millis, unix_ms},
    message::{
        MessageKind,
        codec::{Codec, Limits},
        payload::Payload,
    },
    runtime::staging::{StagedDue, StagedItem},
};

/// These two precede a command's wire name. Delayed jobs have their own queue, so that neither kind waits behind the other.
pub(super) const JOB: &str = "job:";
pub(super) const TIMER: &str = "timer:";
/// Precedes a group's name.
pub(super) const GROUP: &str = "group:";
/// Precedes the target of a dead letter.
pub(super) const REPLAY: &str = "replay:";
pub(super) const DEAD: &str = "dead";
pub(super) const PARKED: &str = "parked";
pub(super) const HELD: &str = "held";

const LETTER_FORMAT: RecordFormat = RecordFormat::new("dead letter", 1);

/// What a dead letter's row is for, if it is a replay.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct ReplayOrder {
    /// The number of the dead letter, which stays until a node takes the replay.
    pub(super) letter: u64,
    /// True if the dead letter was dropped, and only its key is to be released.
    pub(super) skip: bool,
}

/// Fields can be added, because they are written with their names.
#[derive(Serialize, Deserialize)]
struct EncodedLetter {
    id: Uuid,
    /// An outbox row without its wire name.
    message: Bytes,
    position: Option<(u64, u64)>,
    stored: Option<u64>,
    handler: String,
    node: String,
    group: Option<String>,
    is_job: bool,
    errors: Vec<String>,
    attempts: u32,
    replays: u32,
    holds: bool,
    order: ReplayOrder,
}

/// Returns a row without a queue. It has the format of an outbox row.
pub(super) fn message_row(message: Outgoing) -> Result<QueueRow, TransportError> {
    let name = message.name.to_owned();
    let StagedRow { id, bytes } = StagedRow::of(&StagedItem { message, due: StagedDue::Published })
        .map_err(|problem| TransportError::new(TransportErrorKind::TooLarge, problem))?;
    Ok(QueueRow { name, id, stored: unix_ms(), message: bytes, ..QueueRow::default() })
}

pub(super) fn message_of(id: Uuid, message: &Bytes) -> Result<Outgoing, TransportError> {
    Ok(StagedRow { id, bytes: message.clone() }.staged().map_err(unreadable)?.message)
}

/// The row's ID is equal for equal failures in one queue.
pub(super) fn letter_row(
    queue: &str,
    letter: DeadLetter,
    order: ReplayOrder,
) -> Result<QueueRow, TransportError> {
    let id = hashed_id(&format!("{queue} {} {}", letter.identity(), order.skip));
    let DeadLetter { message, handler, node, subscription, mut errors, attempts, replays, holds } = letter;
    let Incoming { name, payload, envelope, position, stored, .. } = message;
    let envelope_id = envelope.id(); // before the clone, which would get another
    let with = |payload| {
        let (kind, envelope) = (MessageKind::Event, envelope.clone());
        message_row(Outgoing { name: "", kind, partition: 0, payload, envelope })
    };
    // An event for a handler without a group was never encoded, so that can fail here.
    let row = with(payload).or_else(|error| {
        errors.push(format!("the payload was not kept: {error}"));
        with(Payload::empty())
    })?;
    let encoded = EncodedLetter {
        id: envelope_id,
        message: row.message,
        position: position.map(|at| (at.epoch, at.sequence)),
        stored: stored.map(since_1970),
        handler,
        node,
        is_job: subscription == Subscription::Jobs,
        group: if let Subscription::Group(group) = subscription { Some(group) } else { None },
        errors,
        attempts,
        replays,
        holds,
        order,
    };
    let message = Codec::MessagePack.encode(&encoded).map_err(crate::in_process::unencodable)?;
    Ok(QueueRow { queue: queue.to_owned(), name: name.to_string(), id, message, ..row })
}

pub(super) fn letter_of(row: &QueueRow) -> Result<(DeadLetter, ReplayOrder), TransportError> {
    LETTER_FORMAT.check(row.number, Codec::MessagePack, &row.message).map_err(unreadable)?;
    let limits = Limits::default().payload_bytes_max(usize::MAX);
    let encoded: EncodedLetter = Codec::decode_record(&row.message, &limits).map_err(unreadable)?;
    let EncodedLetter { handler, node, errors, attempts, replays, holds, order, .. } = encoded;
    let position = encoded.position.map(|(epoch, sequence)| Position { epoch, sequence });
    let message = incoming(row, message_of(encoded.id, &encoded.message)?, position, encoded.stored);
    let ungrouped = if encoded.is_job { Subscription::Jobs } else { Subscription::Node };
    let subscription = encoded.group.map_or(ungrouped, Subscription::Group);
    Ok((DeadLetter { message, handler, node, subscription, errors, attempts, replays, holds }, order))
}

pub(super) fn incoming(
    row: &QueueRow,
    message: Outgoing,
    position: Option<Position>,
    stored: Option<u64>,
) -> Incoming {
    let (Outgoing { payload, envelope, .. }, received) = (message, Instant::now());
    Incoming {
        name: row.name.as_str().into(),
        payload,
        envelope,
        received,
        position,
        stored: stored.map(time),
    }
}

/// Returns the number after which to read on, unless the page has all rows that matched.
pub(super) fn continues_after(page: &[QueueRow], limit: usize) -> Option<u64> {
    let is_cut = page.len() >= limit || page.iter().map(|row| row.message.len()).sum::<usize>() >= PAGE_BYTES;
    page.last().filter(|_| is_cut).map(|row| row.number)
}

pub(super) fn hashed_id(text: &str) -> Uuid {
    Uuid::from_u128(xxhash_rust::xxh3::xxh3_128(text.as_bytes()))
}

pub(super) fn time(unix_ms: u64) -> SystemTime {
    UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).unwrap_or(UNIX_EPOCH)
}

pub(super) fn since_1970(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, millis)
}

pub(super) fn unreadable(problem: impl std::fmt::Display) -> TransportError {
    TransportError::new(
        TransportErrorKind::Refused,
        format!("failed to read a row of `convoke_queue`: {problem}"),
    )
}
