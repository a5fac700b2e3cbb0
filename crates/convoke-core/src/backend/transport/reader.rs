//! Reading the event stream from a position, without acknowledgements.
use std::time::SystemTime;

use tokio::time::Instant;

use super::{Incoming, TransportError};
use crate::BoxFuture;

/// The sequence numbers that the event stream holds.
#[derive(Debug, Clone, Copy, Eq)]
#[non_exhaustive]
pub struct EventRange {
    /// The stream's epoch, as in [`Position::epoch`](super::Position::epoch).
    pub epoch: u64,
    /// The sequence number of the oldest event. It is `last + 1` if the stream is empty, so never 0.
    pub first: u64,
    /// The highest sequence number that was ever used, or 0.
    pub last: u64,
    /// The broker's timestamp of the event at `last`, if the transport reports it.
    pub last_stored: Option<SystemTime>,
}

/// Ranges are equal if they have the same epoch and sequence numbers.
impl PartialEq for EventRange {
    fn eq(&self, other: &Self) -> bool {
        (self.epoch, self.first, self.last) == (other.epoch, other.first, other.last)
    }
}

impl EventRange {
    /// Creates the range `first..=last`.
    #[must_use]
    pub fn new(epoch: u64, first: u64, last: u64) -> Self {
        Self { epoch, first: first.max(1), last, last_stored: None }
    }
}

/// Reads the events of some names in stream order. Dropping it frees what it holds at the broker.
///
/// # Contract
/// - It returns each event once, and leaves none out unless the stream has dropped it.
/// - If it cannot be sure of that, as after a lost delivery, a reconnect or a recreated stream, it fails. The caller then
///   drops it and opens another.
/// - It reads a limited number of events and bytes ahead, however long the caller pauses.
pub trait EventReader: Send {
    /// Returns the events that have arrived, at most `limit`. It waits for the first one only, and returns none at the
    /// deadline. The caller drops the reader if it cancels this call.
    fn next(
        &mut self,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<ReadEvent>, TransportError>>;
}

/// An event from an [`EventReader`].
#[derive(Debug, Clone)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "nearly every value is the large variant")]
pub enum ReadEvent {
    /// An event, with its `position` and `stored` time.
    Event(Incoming),
    /// A message under one of the names whose envelope or headers are invalid.
    Unreadable {
        /// The message's sequence number.
        sequence: u64,
        /// The reason.
        problem: String,
    },
}
