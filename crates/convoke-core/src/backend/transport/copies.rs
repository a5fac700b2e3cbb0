//! Lists and deletes the messages that a transport stores, for the erasure of a key. It is not part of the API.
use tokio::time::Instant;

use super::{Incoming, TransportError};
use crate::{BoxFuture, backend::dead_letter::DeadLetter};

/// The messages that a transport stores.
pub trait StoredCopies: Send + Sync {
    /// Returns some of the copies with numbers above `after`, in order. It returns none only at the end.
    fn copies_after(
        &self,
        place: CopyPlace,
        after: u64,
        by: Instant,
    ) -> BoxFuture<'_, Result<Vec<(u64, StoredCopy)>, TransportError>>;
    /// Deletes a copy, unless it is gone. No reader may take a deleted event for a gap.
    fn erase<'a>(
        &'a self,
        place: CopyPlace,
        number: u64,
        message: &'a Incoming,
        by: Instant,
    ) -> BoxFuture<'a, Result<(), TransportError>>;
    /// Returns `true` if the event stream has used this sequence number, and has no message under it.
    fn is_erased(&self, sequence: u64, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>>;
}

/// Where a copy is stored. The last three belong to the node's service, and the others to its namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyPlace {
    /// One partition of the event stream.
    Events(u8),
    /// Enqueued commands and, without a broker, the events that wait for a group.
    Queued,
    /// Commands that are not due yet.
    Delayed,
    /// Messages that wait behind a dead letter.
    Parked,
    /// Dead letters.
    DeadLetters,
    /// Dead letters on their way back to a handler.
    Replays,
}

/// The content of a stored message.
#[derive(Debug, Clone)]
pub enum StoredCopy {
    /// An event or a command.
    Message(Incoming),
    /// A dead letter, a replay or a parked message.
    Letter(DeadLetter),
    /// It is damaged, or a newer release wrote it.
    Unreadable,
    /// It belongs to another place.
    Other,
}
