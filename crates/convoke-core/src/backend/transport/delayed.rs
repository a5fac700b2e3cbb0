use std::time::SystemTime;

use jiff::Timestamp;

use super::Transport;
use crate::{
    base::clock,
    message::{envelope::Envelope, payload::Payload},
};

/// One page of the enqueued commands that are not due yet.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct DelayedPage {
    /// The commands, in the order in which they were stored. A page can be empty without being the last.
    pub commands: Vec<DelayedCommand>,
    /// The position after which the next page starts, or `None` if this is the last page.
    pub next: Option<u64>,
}

/// An enqueued command that is not due yet.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DelayedCommand {
    /// The command's position, which is greater than 0 and increases with each stored command.
    pub position: u64,
    /// The wire name of the command.
    pub name: String,
    /// The command's metadata.
    pub envelope: Envelope,
    /// The time at which the command is due.
    pub due: SystemTime,
    /// The payload, if the transport reports it. A search by key needs it.
    pub payload: Option<Payload>,
}

/// The result of [`Transport::cancel_copies`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Cancellation {
    /// No delayed command has the ID, or another copy of its job is due and not settled.
    Missed,
    /// The broker holds no copy any more. It has the removed command, if the transport can report it.
    Removed(Option<Box<DelayedCommand>>),
}

impl DelayedPage {
    /// Creates a page.
    pub fn new(commands: Vec<DelayedCommand>, next: Option<u64>) -> Self {
        Self { commands, next }
    }
}

impl DelayedCommand {
    /// Creates an entry of a page.
    pub fn new(position: u64, name: impl Into<String>, envelope: Envelope, due: SystemTime) -> Self {
        Self { position, name: name.into(), envelope, due, payload: None }
    }

    /// Sets [`payload`](Self::payload).
    #[must_use]
    pub fn with_payload(self, payload: Payload) -> Self {
        Self { payload: Some(payload), ..self }
    }
}

impl dyn Transport {
    /// The time on the broker's clock, from which a delay is counted.
    pub(crate) fn now(&self) -> SystemTime {
        self.broker_time().unwrap_or_else(SystemTime::now)
    }

    /// Like [`now`](Self::now), but goes on with Tokio's time where a test has paused that.
    pub(crate) fn timestamp(&self) -> Timestamp {
        self.broker_time().and_then(|time| time.try_into().ok()).unwrap_or_else(clock::now)
    }

    /// The [`timestamp`](Self::timestamp) in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.timestamp().as_millisecond().try_into().unwrap_or(0)
    }
}
