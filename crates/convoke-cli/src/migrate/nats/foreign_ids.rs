//! The IDs of stored messages that a plain NATS client published without one.
//!
//! Format 1 made them of the stream's creation time and the sequence number. Nodes now use the message's timestamp
//! instead of the creation time, so a claim under the old ID would not stop a second run.
use std::time::{SystemTime, UNIX_EPOCH};

use uuid::Uuid;

use super::{
    Namespace,
    server::{Server, Stream},
};
use crate::CommandFailure;

/// Translates such IDs.
pub(in crate::migrate) struct ForeignIds<'a> {
    server: &'a Server,
    streams: Vec<Stream>,
}

impl<'a> ForeignIds<'a> {
    pub(super) async fn of(namespace: &'a Namespace) -> Result<Self, CommandFailure> {
        let mut streams = Vec::new();
        for suffix in ["EVENTS", "JOBS", "SCHEDULE"] {
            streams.extend(namespace.stream(suffix).await?);
        }
        Ok(Self { server: &namespace.server, streams })
    }

    /// The ID that the message has now. `None` for any other ID, and if the message is gone.
    pub(in crate::migrate) async fn current(&self, old: Uuid) -> Result<Option<Uuid>, CommandFailure> {
        let (created, sequence) = old.as_u64_pair();
        let stream = self.streams.iter().find(|stream| stream.created.as_nanosecond() == i128::from(created));
        let Some(stream) = stream else { return Ok(None) };
        let message = self.server.next(stream, ">", sequence).await?;
        Ok(message.filter(|message| message.sequence == sequence).and_then(|message| {
            let stored = SystemTime::from(message.time).duration_since(UNIX_EPOCH).ok()?;
            Some(Uuid::from_u64_pair(stored.as_nanos().try_into().ok()?, sequence))
        }))
    }
}
