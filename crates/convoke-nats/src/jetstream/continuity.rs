//! The rule by which every reader decides whether the event stream is still the one that it has read.
//!
//! It compares events, because NATS changes a stream's creation time in a restore, and some versions do so at a restart.

use std::time::{Duration, UNIX_EPOCH};

use convoke_core::backend::transport::{Position, ResumePoint, StreamMark};

use crate::jetstream::{api::ApiError, declare::StreamInfo, event_index::EventIndex};

/// How long a replicated stream gets to show that it has not lost events. A new leader may still be applying its log.
const CONFIRM_LOSS_AFTER: Duration = Duration::from_secs(1);

impl EventIndex<'_> {
    /// Returns the first known sequence number that no longer means the same event.
    pub(crate) async fn confirmed_loss(
        &self,
        stream: &StreamInfo,
        known: ResumePoint,
    ) -> Result<Option<u64>, ApiError> {
        let lost_from = self.loss(stream, known).await?;
        let is_replicated = stream.config["num_replicas"].as_u64().is_some_and(|replicas| replicas > 1);
        if lost_from.is_none() || !is_replicated || stream.epoch() != known.next.epoch {
            return Ok(lost_from);
        }
        tokio::time::sleep(CONFIRM_LOSS_AFTER).await;
        self.loss(&self.info().await?, known).await
    }

    /// The first known sequence number whose event the stream no longer has at its end.
    async fn loss(&self, stream: &StreamInfo, known: ResumePoint) -> Result<Option<u64>, ApiError> {
        // `nats stream restore` can give the same events a new creation time. A recreated stream has only newer events.
        let seen = known.newest.map_or(UNIX_EPOCH + Duration::from_nanos(stream.epoch()), |mark| mark.stored);
        // If exactly the known events have expired, none is left to compare, and none can be missing or repeated.
        let follows_on = last_known(known) > 0 && stream.first_kept() == last_known(known) + 1;
        if stream.epoch() != known.next.epoch
            && !follows_on
            && stream.oldest().is_none_or(|oldest| oldest > seen)
        {
            return Ok(Some(1));
        }
        let end = stream.state.last_seq + 1;
        let Some(StreamMark { position: Position { sequence, .. }, stored, .. }) = known.newest else {
            return Ok((end <= last_known(known)).then_some(end));
        };
        let is_overwritten = |(found, at)| found == sequence && at > stored;
        if sequence < end && !self.next(sequence).await?.is_some_and(is_overwritten) {
            return Ok(None);
        }
        self.first_after(stored, stream.first_kept()..end.min(sequence)).await.map(Some)
    }
}

pub(crate) fn last_known(known: ResumePoint) -> u64 {
    known.newest.map_or(0, |mark| mark.position.sequence).max(known.next.sequence.saturating_sub(1))
}
