use std::collections::BTreeSet;

use convoke_core::{
    backend::format::{NewerFormat, RecordFormat, UnknownFields},
    codec::Codec,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    base::subjects::{KeyRange, RANGES},
    consumer::GroupSelection,
};

/// The newest version of the record. Only a group with fewer than 16 ranges has it, because a release that reads version 1
/// would take that record for damaged and replace it.
const FORMAT: u64 = 2;

/// The assignment of a group's partitions to its members. One record, changed by whoever sees a reason, never over an
/// unread one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionAssignment {
    #[serde(flatten)]
    pub(super) selection: GroupSelection,
    /// The union of the members' handlers.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) handlers: BTreeSet<String>,
    pub(super) ranges: Vec<PartitionRange>,
    #[serde(default = "first_format")]
    format: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartitionRange {
    /// The member that reads the range; nobody when its owner left and no other node was there.
    pub(super) owner: Option<String>,
    /// Grows with each reader; the consumer is named after it.
    pub(super) generation: u64,
    /// The member that gets the range when its owner has settled what it has in hand.
    pub(super) next: Option<String>,
    /// The wire name of the next event, if the last owner gave the range up because it had no handler for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) needs: Option<String>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

fn first_format() -> u64 {
    1
}

impl PartitionAssignment {
    /// Nobody's. Generations begin with a number that no earlier record reached: the time.
    pub(super) fn new(names: Vec<String>, ranges: usize, first_generation: u64) -> Self {
        Self {
            selection: GroupSelection { names, ..GroupSelection::default() },
            handlers: BTreeSet::new(),
            ranges: vec![
                PartitionRange { generation: first_generation, ..PartitionRange::default() };
                ranges
            ],
            format: if ranges == RANGES { first_format() } else { FORMAT },
            unknown: UnknownFields::default(),
        }
    }

    /// Decodes a group's record. Returns `None` if it is damaged: another program may write the record.
    pub(super) fn decode(group: &str, content: &[u8]) -> Result<Option<Self>, NewerFormat> {
        RecordFormat::new("partition record", FORMAT).check(group, Codec::Json, content)?;
        let is_whole = |record: &Self| match record.format {
            FORMAT => KeyRange::is_count(record.ranges.len()),
            _ => record.ranges.len() == RANGES,
        };
        Ok(serde_json::from_slice(content).ok().filter(is_whole))
    }

    /// Returns `true` if a member with these names can handle every event that the group reads.
    pub(super) fn is_covered_by(&self, names: &[String]) -> bool {
        self.selection.names.iter().all(|name| names.contains(name))
    }

    /// Has each range read by a new consumer, which follows the selection.
    pub(super) fn restart_ranges(&mut self) {
        for range in &mut self.ranges {
            range.generation += 1;
            range.needs = None;
        }
    }

    /// The members that have ranges, or will have some.
    pub(super) fn readers(&self) -> impl Iterator<Item = &String> {
        self.ranges.iter().flat_map(|range| range.owner.iter().chain(&range.next))
    }
}

/// Later than that of any record that was there before and is lost.
pub(super) fn first_generation() -> u64 {
    Uuid::now_v7().get_timestamp().map_or(0, |time| time.to_unix().0)
}

impl PartitionRange {
    /// From now on this one reads it, from a consumer of its own.
    pub(super) fn give(&mut self, owner: Option<String>) {
        (self.owner, self.next, self.needs) = (owner, None, None);
        self.generation += 1;
    }

    /// The member that will have the range when everything that is planned has happened.
    pub(super) fn holder(&self) -> Option<&str> {
        self.next.as_deref().or(self.owner.as_deref())
    }

    /// The owner ended its reading: it hands over, or begins anew.
    pub(super) fn ended(&mut self, owner_goes: bool) {
        let owner = if self.next.is_some() || owner_goes { self.next.take() } else { self.owner.take() };
        self.give(owner);
    }
}
