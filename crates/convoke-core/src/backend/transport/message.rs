//! The messages that a transport sends and receives.
use std::{sync::Arc, time::SystemTime};

use tokio::time::Instant;

use super::Position;
use crate::message::{MessageKind, envelope::Envelope, payload::Payload};

/// An outgoing message.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// The wire name of the message.
    pub name: &'static str,
    /// The kind of the message.
    pub kind: MessageKind,
    /// The partition of its key, below [`PARTITIONS`](super::PARTITIONS), or
    /// [`PARTITION_UNKEYED`](super::PARTITION_UNKEYED).
    pub partition: u8,
    /// The payload.
    pub payload: Payload,
    /// The message's metadata.
    pub envelope: Envelope,
}

/// A received message.
#[derive(Debug, Clone)]
pub struct Incoming {
    /// The wire name of the message.
    pub name: Arc<str>,
    /// The payload.
    pub payload: Payload,
    /// The message's metadata.
    pub envelope: Envelope,
    /// When the message arrived, before it entered any of Convoke's queues.
    pub received: Instant,
    /// The message's position in its stream. `None` for requests.
    pub position: Option<Position>,
    /// When the stream stored the message. For an enqueued command, this is when it was due.
    pub stored: Option<SystemTime>,
}

/// The broker's confirmation that it stored a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// The number of the message in the stream.
    pub sequence: u64,
    /// True if the message was already stored.
    pub duplicate: bool,
}
