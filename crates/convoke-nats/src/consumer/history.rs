//! Checks at each attach that the event stream still holds what the consumer has read, and what it has yet to read.

use convoke_core::backend::transport::{Position, ResumePoint, StreamGap, StreamMark, StreamNotice};

use super::{ConsumerCursor, EventConsumer};
use crate::{
    base::error::Error,
    jetstream::{continuity::last_known, declare::StreamInfo, event_index::EventIndex},
};

impl ConsumerCursor {
    /// What this process has read. `None` before the first attach.
    pub(super) fn resume_point(&self) -> Option<ResumePoint> {
        let epoch = self.epoch?;
        let newest =
            self.newest.map(|(sequence, stored)| StreamMark::new(Position { epoch, sequence }, stored));
        Some(ResumePoint::new(
            Position { epoch, sequence: self.last_seen.map_or(1, |last| last + 1) },
            newest,
        ))
    }
}

impl EventConsumer {
    pub(super) fn events(&self) -> EventIndex<'_> {
        EventIndex { requests: &self.server.requests, names: &self.names }
    }

    /// Compares the stream with what is `known` of it. If it was restored or recreated, reports that and returns the first
    /// sequence number that now means another event.
    pub(super) async fn find_replacement(
        &self,
        stream: &StreamInfo,
        known: Option<ResumePoint>,
        cursor: &mut ConsumerCursor,
    ) -> Result<Option<u64>, Error> {
        let Some(known) = known else { return Ok(None) };
        let lost_from =
            self.events().confirmed_loss(stream, known).await.map_err(|error| self.failed(&error))?;
        if lost_from.is_none() && stream.epoch() == known.next.epoch {
            return Ok(None);
        }
        let from = lost_from.unwrap_or(last_known(known) + 1);
        if from <= last_known(known) {
            self.consume.notice(StreamNotice::Gap(StreamGap::Rewound { from }));
        }
        self.consume.notice(StreamNotice::Replaced(Position { epoch: stream.epoch(), sequence: from }));
        cursor.last_seen = cursor.last_seen.map(|last| last.min(from - 1));
        Ok(Some(from))
    }

    /// Returns where to start a consumer that has settled everything before `next`, and reports a gap before that.
    ///
    /// The server's position does not move while no event matches the filter, so `read_until` says how far the consumer had
    /// looked. Without it, nobody can tell whether the dropped events were unread.
    pub(super) async fn start_within(
        &self,
        stream: &StreamInfo,
        next: u64,
        read_until: Option<u64>,
    ) -> Result<u64, Error> {
        if next > stream.state.last_seq + 1 {
            // The server would wait for that sequence number, and skip the events before it.
            let from = self.events().info().await.map_err(|error| self.failed(&error))?.state.last_seq + 1;
            if from < next {
                self.consume.notice(StreamNotice::Gap(StreamGap::Rewound { from }));
                return Ok(from);
            }
        }
        if let Some(first) = read_until.map(|read| next.max(read + 1))
            && first < stream.first_kept()
        {
            self.consume
                .notice(StreamNotice::Gap(StreamGap::Expired { first, last: stream.first_kept() - 1 }));
        }
        Ok(next.max(stream.first_kept()))
    }
}
