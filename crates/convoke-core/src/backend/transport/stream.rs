//! The stream positions and notices that a transport and a consumer exchange.
use std::time::SystemTime;

/// The position of a message in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The stream's creation time in nanoseconds. It distinguishes a stream from a recreated one.
    pub epoch: u64,
    /// The sequence number. It increases with each message, and may have gaps.
    pub sequence: u64,
}

/// An event's position, with the time at which the broker stored it.
///
/// A stream that is restored from a backup reuses sequence numbers. The time distinguishes new events from old ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamMark {
    /// The position of the event.
    pub position: Position,
    /// The broker's timestamp of the event.
    pub stored: SystemTime,
}

impl StreamMark {
    /// Marks the event at `position`.
    #[must_use]
    pub fn new(position: Position, stored: SystemTime) -> Self {
        Self { position, stored }
    }
}

/// The position from which a node's own handlers continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResumePoint {
    /// The first position that is not settled.
    pub next: Position,
    /// The newest event that the stream is known to have had. `None` if it had none.
    pub newest: Option<StreamMark>,
}

impl ResumePoint {
    /// Continues at `next`.
    #[must_use]
    pub fn new(next: Position, newest: Option<StreamMark>) -> Self {
        Self { next, newest }
    }
}

/// A change in a consumer's place in the event stream, for [`Consume::notice`](super::Consume::notice).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamNotice {
    /// Delivery starts at this point. No earlier event will be delivered.
    Resumed(ResumePoint),
    /// The stream was restored or recreated, and now has this epoch. Earlier sequence numbers still mean the same events. From
    /// this one on they mean other events.
    Replaced(Position),
    /// The transport could not read this event, and did not deliver it. Unless the consumer is a view, it is dead-lettered.
    Skipped(Position),
    /// Events up to this one may have been handled before the store lost their records. What their handlers staged may be in
    /// the stream already.
    Repeats(Position),
    /// Events were lost, or are delivered again. An operator has to know.
    Gap(StreamGap),
}

/// A break in the sequence of events that a consumer receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamGap {
    /// The stream dropped events before the consumer had read them.
    Expired {
        /// The first sequence number that was dropped unread.
        first: u64,
        /// The last one.
        last: u64,
    },
    /// The stream lost its newest events, because it was restored, recreated or lost power.
    Rewound {
        /// The first sequence number that was lost.
        from: u64,
    },
    /// A node's checkpoint or a group's record of progress lacks acknowledged events, so the store has lost data.
    CheckpointBehind {
        /// The first sequence number that is delivered again.
        from: u64,
    },
}
