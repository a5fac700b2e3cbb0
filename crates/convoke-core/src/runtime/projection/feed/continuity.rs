//! Recognizes the stream that a service's projections have read, after the broker has given it another epoch.
//!
//! Their positions keep the first epoch, because the history is sorted by it and must stay comparable with all of them.
use std::time::SystemTime;

use tokio::time::Instant;
use uuid::Uuid;

use super::{CALL_TIMEOUT, Feed};
use crate::{
    backend::{
        projection::{LOCAL_EPOCH, ProjectionRecord},
        transport::{EventRange, Position, ReadEvent, ResumePoint, StreamMark},
    },
    runtime::projection::{Sink, writer::Halt},
};

impl Feed<'_> {
    /// Returns the epoch under which the projection numbers the events of this stream.
    ///
    /// Keepers and new projections follow the record that has read furthest, so that the history has one order.
    pub(super) async fn own_epoch(&self, record: &ProjectionRecord, range: EventRange) -> Result<u64, Halt> {
        let has_own_say = matches!(self.projection.sink, Sink::Handlers(_))
            && (record.has_caught_up || record.last_read.is_some());
        if record.position.epoch == range.epoch || has_own_say && self.continues(record, range).await? {
            return Ok(record.position.epoch);
        }
        let all = self.projection.store.list(&self.projection.key.scope).await?;
        let all = all.iter().filter_map(|stored| ProjectionRecord::decode(stored).ok());
        let furthest = all.max_by_key(|one| (one.position, one.last_read));
        Ok(match furthest {
            Some(furthest) if self.continues(&furthest, range).await? => furthest.position.epoch,
            _ if record.stream_position().epoch == range.epoch => record.position.epoch,
            _ => range.epoch,
        })
    }

    /// Returns `true` if the record's position means the same event in this stream.
    async fn continues(&self, record: &ProjectionRecord, range: EventRange) -> Result<bool, Halt> {
        let epoch = record.stream_position().epoch;
        if epoch == range.epoch || epoch == LOCAL_EPOCH {
            return Ok(epoch == range.epoch);
        }
        let mut mark = record.mark();
        if let Some(read @ (sequence, _)) = record.last_read.filter(|(sequence, _)| *sequence >= range.first)
        {
            match self.stored_at(read).await? {
                // Release 0.1.3 stores no mark.
                Some(stored) => mark = mark.or(Some((sequence, stored))),
                None if self.is_erased(sequence).await? => {}
                None => return Ok(false),
            }
        }
        Ok(record.position.sequence <= range.last && self.first_lost(record, epoch, mark).await?.is_none())
    }

    /// Asks the broker which of the events up to the record's position it has lost first.
    pub(super) async fn first_lost(
        &self,
        record: &ProjectionRecord,
        epoch: u64,
        mark: Option<(u64, SystemTime)>,
    ) -> Result<Option<u64>, Halt> {
        let at = |sequence| Position { epoch, sequence };
        let mark = mark.map(|(sequence, stored)| StreamMark::new(at(sequence), stored));
        let known = ResumePoint::new(at(record.position.sequence + 1), mark);
        Ok(self.node.transport.first_lost(known, Instant::now() + CALL_TIMEOUT).await?)
    }

    /// Returns the broker's timestamp of a projected event, if the stream has this ID under this sequence number.
    pub(super) async fn stored_at(&self, (sequence, id): (u64, Uuid)) -> Result<Option<SystemTime>, Halt> {
        let (transport, by) = (&self.node.transport, Instant::now() + CALL_TIMEOUT);
        let names: Vec<_> = self.node.projections.iter().flat_map(|one| one.names.clone()).collect();
        if transport.last_event(&names, by).await? < sequence {
            return Ok(None);
        }
        let mut reader = transport.read_events(&names, sequence, by).await?;
        match reader.next(1, by).await?.pop() {
            Some(ReadEvent::Event(event)) if event.envelope.id() == id => {
                Ok(event.position.filter(|at| at.sequence == sequence).and(event.stored))
            }
            Some(_) => Ok(None),
            None => Err(Halt::Outage(format!("the stream did not return event {sequence} in time"))),
        }
    }

    pub(super) async fn is_erased(&self, sequence: u64) -> Result<bool, Halt> {
        let Some(copies) = self.node.transport.copies() else { return Ok(false) };
        Ok(copies.is_erased(sequence, Instant::now() + CALL_TIMEOUT).await?)
    }
}
