use std::{fmt, sync::MutexGuard};

use bytes::Bytes;
use convoke_core::{
    backend::{
        store::{ClaimKey, StoredOutcome},
        sync::Mutex,
        transport::{Outgoing, Payload},
    },
    codec::Codec,
};
use uuid::Uuid;

/// An ordered log of external effects, which is kept across all lives of a node.
#[derive(Debug, Default)]
pub struct Ledger {
    record: Mutex<Record>,
}

/// The content of a [`Ledger`].
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// Each call that took effect.
    pub done: Vec<Effect>,
    /// The number of effects at each crash.
    pub died_at: Vec<usize>,
}

/// A call that took effect.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// An event was stored, or was a duplicate.
    Published(Stored),
    /// A command was stored, or was a duplicate.
    Enqueued(Stored),
    /// A message was dead-lettered.
    DeadLettered {
        /// The wire name of the message.
        name: String,
        /// The id of the message.
        id: Uuid,
    },
    /// A claim ended with this outcome.
    Completed {
        /// The claim's key.
        key: ClaimKey,
        /// The stored outcome.
        outcome: StoredOutcome,
    },
    /// A node's checkpoint was stored.
    Marked,
    /// A note added by the test.
    Noted(String),
}

/// A message that was stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The wire name of the message.
    pub name: &'static str,
    /// The id of the message.
    pub id: Uuid,
    /// The message, encoded.
    pub content: Bytes,
}

impl Stored {
    pub(super) fn of(message: &Outgoing) -> Self {
        let content = match &message.payload {
            Payload::Message(body) => body.encode(Codec::MessagePack),
            other => other.encoded(Codec::MessagePack).map(|(_, bytes)| bytes),
        };
        Self { name: message.name, id: message.envelope.id(), content: content.unwrap_or_default() }
    }
}

impl Ledger {
    /// Adds a note.
    pub fn note(&self, line: impl Into<String>) {
        self.add(Effect::Noted(line.into()));
    }

    /// The record so far.
    pub fn record(&self) -> Record {
        self.lock().clone()
    }

    pub(super) fn add(&self, effect: Effect) {
        self.lock().done.push(effect);
    }

    pub(super) fn died(&self) {
        let mut record = self.lock();
        let done = record.done.len();
        record.died_at.push(done);
    }

    fn lock(&self) -> MutexGuard<'_, Record> {
        self.record.lock()
    }
}

impl Record {
    /// Returns the notes added by the test.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        self.done.iter().filter_map(|effect| match effect {
            Effect::Noted(line) => Some(&**line),
            _ => None,
        })
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Published(Stored { name, id, .. }) => write!(f, "published {name} {id}"),
            Self::Enqueued(Stored { name, id, .. }) => write!(f, "enqueued {name} {id}"),
            Self::DeadLettered { name, id } => write!(f, "dead-lettered {name} {id}"),
            Self::Completed { key, .. } => write!(f, "completed {} {}", key.scope, key.key),
            Self::Marked => f.write_str("marked"),
            Self::Noted(line) => f.write_str(line),
        }
    }
}
