//! Decides where a group's next consumer starts, when event types are added, removed or rewound.
//!
//! Each type has its own position. An added type starts where the group last stopped reading it, or at the group's
//! start. The consumer starts at the lowest position, and events of the other types are acknowledged unhandled up to theirs.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use convoke_core::backend::transport::{StreamGap, StreamNotice};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    EventConsumer,
    group_progress::RestoredStore,
    info::{ConsumerInfo, LIVE, READ_UNTIL, REPEATS_UNTIL, RESTORED},
};
use crate::{
    base::{
        error::Error,
        subjects::{ConsumerPartitions, NodeSubjects, StreamSource},
    },
    jetstream::declare::StreamInfo,
};

/// Metadata: the positions of the types that are not at the consumer's own position.
const POSITIONS: &str = "convoke-positions";
/// Metadata: for each type that is no longer read, the first sequence number that may be an unread event of it.
const UNREAD_FROM: &str = "convoke-unread-from";
/// Metadata: the id of the last rewind that was applied.
const REWIND: &str = "convoke-rewind";

/// What a group's consumers read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupSelection {
    /// The wire names, sorted.
    pub(crate) names: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rewind: Option<GroupRewind>,
    /// True once a member has lacked one of the names. It cannot be told from a member that fails, so deliveries of events
    /// without a key are no longer counted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) mixed: bool,
}

/// An operator's request to read again from a sequence number. Each consumer applies it once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRewind {
    pub(crate) id: u64,
    pub(crate) sequence: u64,
}

/// For each event type, the first sequence number that is not handled.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct TypePositions(BTreeMap<String, u64>);

impl TypePositions {
    pub(super) fn of(info: &ConsumerInfo) -> Self {
        info.metadata(POSITIONS).unwrap_or_default()
    }

    pub(super) fn has_handled(&self, name: &str, sequence: u64) -> bool {
        self.0.get(name).is_some_and(|next| sequence < *next)
    }
}

impl ConsumerInfo {
    /// For each type that it reads, the sequence number before which its events are acknowledged unhandled.
    pub(super) fn type_starts(&self, subjects: &NodeSubjects) -> BTreeMap<String, u64> {
        let TypePositions(positions) = TypePositions::of(self);
        let start = |name: &str| (name.to_owned(), positions.get(name).copied().unwrap_or(1));
        names_of(self, subjects).into_iter().map(start).collect()
    }

    /// The selection that it reads.
    pub(super) fn selection(&self, subjects: &NodeSubjects) -> GroupSelection {
        let rewind = self.metadata(REWIND).map(|id| GroupRewind { id, sequence: u64::MAX });
        GroupSelection { names: self.type_starts(subjects).into_keys().collect(), rewind, mixed: false }
    }

    /// For each type that it reads or has read, the first sequence number that may be unsettled in a stream that ends before `end`.
    /// Live streams do not count.
    pub(crate) fn unsettled_from(&self, subjects: &NodeSubjects, end: u64) -> BTreeMap<String, u64> {
        let next = if self.waiting() == 0 { end } else { self.next_unacknowledged() };
        let mut positions: BTreeMap<String, u64> = self.metadata(UNREAD_FROM).unwrap_or_default();
        positions.extend(names_of(self, subjects).into_iter().map(|name| (name.to_owned(), next)));
        let live: BTreeSet<String> = self.metadata(LIVE).unwrap_or_default();
        positions.retain(|name, _| !live.contains(name));
        positions
    }
}

impl GroupSelection {
    /// The sequence number to go back to, if this consumer has not done so yet.
    pub(crate) fn pending_rewind(&self, info: &ConsumerInfo) -> Option<u64> {
        self.rewind.filter(|rewind| info.metadata(REWIND) != Some(rewind.id)).map(|rewind| rewind.sequence)
    }

    /// Returns `true` if the consumer reads what is selected.
    pub(super) fn is_read_by(&self, info: &ConsumerInfo, subjects: &NodeSubjects) -> bool {
        names_of(info, subjects).into_iter().eq(&self.names) && self.pending_rewind(info).is_none()
    }

    /// The configuration of the consumer that takes over from `previous`. Events from `replaced_from` on are read again.
    pub(super) async fn successor(
        &self,
        consumer: &EventConsumer,
        stream: &StreamInfo,
        previous: Option<&ConsumerInfo>,
        replaced_from: Option<u64>,
        restored: Option<RestoredStore>,
    ) -> Result<Value, Error> {
        let (mut positions, mut start, mut read_until) = (BTreeMap::new(), stream.first_kept(), 0);
        let (mut unread_from, mut repeats_until) = (BTreeMap::new(), 0);
        if let Some(previous) = previous {
            let next =
                consumer.start_within(stream, previous.next_unacknowledged(), previous.read_until()).await?;
            unread_from = self.unread_from(consumer, stream, previous, next);
            let rewind =
                self.pending_rewind(previous).into_iter().chain(restored.as_ref().map(|to| to.floor)).min();
            repeats_until = previous.repeats_until(rewind.is_some());
            positions = TypePositions::of(previous).0;
            for name in names_of(previous, &consumer.names) {
                let position = positions.entry(name.to_owned()).or_default();
                *position = next.max(*position);
            }
            // A type that was added after the backup starts again as a new one does.
            positions
                .retain(|name, _| restored.as_ref().is_none_or(|restored| restored.names.contains(name)));
            let back_to = rewind.into_iter().chain(replaced_from).min();
            positions
                .values_mut()
                .for_each(|position| *position = back_to.unwrap_or(u64::MAX).min(*position));
            start = self.first_unhandled(consumer, &positions, next).await?.max(start);
            let is_valid = start == next && back_to.is_none();
            read_until = previous.read_until().unwrap_or(stream.state.last_seq) * u64::from(is_valid);
        } else {
            start = consumer.first_wanted(&self.names).await?.max(start);
        }
        // A type that is read and has no entry is at the consumer's own position. One that is not read is at the beginning.
        let implied = |name: &String| if self.names.contains(name) { start } else { stream.first_kept() };
        positions.retain(|name, position| *position > implied(name));
        let mut config = consumer.config();
        config["filter_subjects"] = consumer.filters(&self.names).into();
        config["deliver_policy"] = "by_start_sequence".into();
        config["opt_start_seq"] = start.into();
        config["metadata"] = json!({
            READ_UNTIL: read_until.to_string(),
            REPEATS_UNTIL: repeats_until.to_string(),
            UNREAD_FROM: json!(unread_from).to_string(),
            POSITIONS: json!(positions).to_string(),
            RESTORED: json!(restored.map(|restored| restored.serial)).to_string(),
            REWIND: json!(self.rewind.map(|rewind| rewind.id)).to_string(),
        });
        Ok(config)
    }

    /// Notes where the types that are dropped were last read. Reports a gap if a type returns after the stream has passed that.
    fn unread_from(
        &self,
        consumer: &EventConsumer,
        stream: &StreamInfo,
        previous: &ConsumerInfo,
        next: u64,
    ) -> BTreeMap<String, u64> {
        let mut unread_from: BTreeMap<String, u64> = previous.metadata(UNREAD_FROM).unwrap_or_default();
        let returning = self.names.iter().filter_map(|name| unread_from.remove(name));
        if let Some(first) = returning.min().filter(|first| *first < stream.first_kept()) {
            consumer
                .consume
                .notice(StreamNotice::Gap(StreamGap::Expired { first, last: stream.first_kept() - 1 }));
        }
        let from = if previous.waiting() == 0 { stream.state.last_seq + 1 } else { next };
        let dropped = names_of(previous, &consumer.names).into_iter().map(str::to_owned);
        unread_from.extend(dropped.filter(|name| !self.names.contains(name)).map(|name| (name, from)));
        unread_from
    }

    /// The first event before `next` that is not handled, or `next`. Looking it up saves reading the stream again for a type
    /// that was never published.
    async fn first_unhandled(
        &self,
        consumer: &EventConsumer,
        positions: &BTreeMap<String, u64>,
        next: u64,
    ) -> Result<u64, Error> {
        let partitions = match consumer.partitions {
            ConsumerPartitions::Range(_) => ConsumerPartitions::All, // one lookup instead of four
            other => other,
        };
        let mut first = next;
        for name in &self.names {
            let position = positions.get(name).copied().unwrap_or(1);
            let position = consumer.first_wanted(slice::from_ref(name)).await?.max(position);
            for subject in consumer.names.stored_in(StreamSource::Events, partitions, name) {
                if position < first {
                    let found = consumer
                        .events()
                        .next_of(&subject, position)
                        .await
                        .map_err(|error| consumer.failed(&error))?;
                    first = found.map_or(first, |(sequence, _)| sequence.min(first));
                }
            }
        }
        Ok(first)
    }
}

/// The wire names in a consumer's filters.
fn names_of<'a>(info: &'a ConsumerInfo, subjects: &NodeSubjects) -> BTreeSet<&'a str> {
    info.filters().into_iter().filter_map(|filter| subjects.stored_name(filter)).collect()
}
