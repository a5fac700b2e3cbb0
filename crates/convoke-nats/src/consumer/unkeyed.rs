//! The consumer of a group's events without a key, which all members share.
//!
//! A group starts with a consumer under its own name. The server never goes back when a filter widens, so each change of the
//! selection creates a successor, `<name>=unkeyed=<generation>`. The first consumer is then retired and not removed: after a
//! rollback, a node of format 2 would create it again at the beginning of the stream.

use super::{AttachedConsumer, ConsumerCursor, ConsumerInfo, EventConsumer, GroupSelection, info::RESTORED};
use crate::base::{
    error::Error,
    subjects::{ConsumerPartitions, StreamSource},
};

/// The wire name in the filter of a retired consumer. Nothing publishes it.
const RETIRED: &str = "convoke.retired";

impl ConsumerInfo {
    pub(crate) fn is_retired(&self) -> bool {
        matches!(*self.filters(), [filter] if filter.ends_with(RETIRED))
    }
}

impl EventConsumer {
    pub(super) async fn attach_unkeyed(
        &self,
        cursor: &mut ConsumerCursor,
    ) -> Result<AttachedConsumer, Error> {
        let stream = self.names.stream(self.source);
        let state = self.stream_state(&stream, cursor).await?;
        self.find_replacement(&state, cursor.resume_point(), cursor).await?;
        let latest = self.generations(&stream, &self.unkeyed_prefix()).await?.pop();
        let mut info = match latest {
            None => self.find_or_create(&stream, cursor).await?,
            Some(generation) => {
                let current = self.unkeyed_successor(generation);
                current.compare(&stream, self.progress(&stream, &current.name).await?, cursor).await?
            }
        };
        // Another member may have gone back already. If this attach fails, the next session finds the restore again.
        if let Some(restored) = cursor.restored.take().filter(|to| info.metadata(RESTORED) < Some(to.serial))
        {
            let (next, selection) =
                (self.unkeyed_successor(latest.map_or(1, |latest| latest + 1)), info.selection(&self.names));
            let config = selection.successor(&next, &state, Some(&info), None, Some(restored)).await?;
            let successor = self.write(&stream, &next.name, config, "create").await?;
            // Only its removal makes the other members attach again, so the first consumer is created anew to be retired.
            self.remove(&stream, &info.name).await?;
            if latest.is_none() {
                let mut retired = self.config();
                retired["filter_subjects"] = self.filters(&[RETIRED.to_owned()]).into();
                self.write(&stream, &self.name, retired, "create").await?;
            }
            info = successor;
        }
        let next = info.next_unacknowledged();
        let start = self.start_within(&state, next, info.read_until()).await?;
        if info.read_until().is_none_or(|read| next.max(read + 1) < start) {
            self.note_read_until(&info.name, start - 1).await?; // so that the next member does not report the gap again
        }
        Ok(self.attached(&state, &info, start.max(info.delivered.stream_seq + 1), cursor))
    }

    /// Makes sure that the current consumer reads what is selected. Returns `true` if that is a successor.
    pub(crate) async fn select_unkeyed(&self, selection: &GroupSelection) -> Result<bool, Error> {
        let stream = self.names.stream(self.source);
        let mut generations = self.generations(&stream, &self.unkeyed_prefix()).await?;
        let latest = generations.last().copied();
        let name = latest.map_or_else(|| self.name.clone(), |latest| self.unkeyed_successor(latest).name);
        let current = self.progress(&stream, &name).await?;
        if !selection.is_read_by(&current, &self.names) || selection.mixed && latest.is_none() {
            let state = self.events().info().await.map_err(|error| self.failed(&error))?;
            let next = self.unkeyed_successor(latest.map_or(1, |latest| latest + 1));
            let config = selection.successor(&next, &state, Some(&current), None, None).await?;
            self.write(&stream, &next.name, config, "create").await?;
        } else if generations.pop().is_none() {
            return Ok(false);
        }
        for older in generations {
            self.remove(&stream, &self.unkeyed_successor(older).name).await?;
        }
        self.retire(&stream).await?;
        Ok(true)
    }

    async fn retire(&self, stream: &str) -> Result<(), Error> {
        let retired = self.names.stored_in(StreamSource::Events, self.partitions, RETIRED);
        if !self.consumer_names(stream).await?.contains(&self.name) {
            return Ok(());
        }
        let first = self.progress(stream, &self.name).await?;
        if first.is_retired() {
            return Ok(());
        }
        let mut config = first.config;
        config["filter_subjects"] = retired.into();
        config["filter_subject"] = "".into();
        self.write(stream, &self.name, config, "update").await.map(drop)
    }

    pub(super) fn is_unkeyed_successor(&self, name: &str) -> bool {
        self.partitions == ConsumerPartitions::Unkeyed && name.contains('=')
    }

    fn unkeyed_prefix(&self) -> String {
        format!("{}=unkeyed=", self.name)
    }

    fn unkeyed_successor(&self, generation: u64) -> Self {
        Self { name: format!("{}{generation}", self.unkeyed_prefix()), ..self.clone() }
    }
}
