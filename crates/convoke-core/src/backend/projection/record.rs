//! The stored state of a projection.
use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{LOCAL_EPOCH, StoredProjection};
use crate::{
    backend::{
        format::{NewerFormat, RecordFormat, UnknownFields},
        store::StoreError,
        transport::Position,
    },
    message::codec::Codec,
};

/// The format that this program writes and reads. Fields with defaults can be added without changing it.
const FORMAT: u64 = 1;

/// The start of the name of the projection that keeps one event type.
pub(crate) const KEEPER: &str = "history:";

/// The name of a row in the history, which records that a forgotten projection had followed a broker's stream. No event has it.
pub(crate) const BROKER_MARK: &str = "@broker";

/// The most skipped events that a record remembers. It is written with every batch.
const SKIPS_MAX: usize = 64;

/// A position that can be compared and stored. The default comes before every event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) epoch: u64,
    pub(crate) sequence: u64,
}

/// The state of a projection. Times are milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ProjectionRecord {
    format: u64,
    /// The wire names of its events, sorted.
    pub(crate) events: Vec<String>,
    /// Every event up to here is applied.
    pub(crate) position: Place,
    /// The position since which it has missed nothing in the stream. `None` until it first reads the stream.
    pub(crate) complete_since: Option<Place>,
    /// The sequence number and ID of the last event from the stream. A restored stream has another event there.
    pub(crate) last_read: Option<(u64, Uuid)>,
    /// The broker's timestamp at a position, with the value of `applied` there. Release 0.1.3 moves on without updating it.
    #[serde(skip_serializing_if = "Option::is_none")]
    mark: Option<(SystemTime, Place, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) alias: Option<EpochAlias>,
    /// After a skip went back or to another stream: events that were stored up to this time are not applied again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) applied_until: Option<SystemTime>,
    /// What `last_read` was before such a skip, if there was no mark. Its timestamp makes `applied_until` exact.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) read_before_skip: Option<(u64, Uuid)>,
    /// The newest sequence number that the writer knew.
    pub(crate) end: u64,
    pub(crate) applied: u64,
    pub(crate) skipped: u64,
    /// The latest events that were skipped, for the projection's other versions. See [`Obstacle::event`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skips: Vec<(Place, String)>,
    pub(crate) has_caught_up: bool,
    /// When the oldest event that waits was stored.
    pub(crate) behind_since: Option<u64>,
    pub(crate) obstacle: Option<Obstacle>,
    /// The reason why it may lack events that no operator has skipped. A keeper's reason follows from the other fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) incomplete: Option<String>,
    /// The value of `skipped` when an operator last accepted that it is incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted: Option<u64>,
    pub(crate) node: String,
    pub(crate) updated: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

/// The epoch that the broker reports for a stream, and the one under which projections number its events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EpochAlias {
    pub(crate) reported: u64,
    pub(crate) own: u64,
}

impl EpochAlias {
    pub(crate) fn resolve(self, epoch: u64) -> u64 {
        if epoch == self.reported { self.own } else { epoch }
    }
}

/// The reason why a projection has stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Obstacle {
    pub(crate) problem: String,
    /// The position that a skip moves to.
    pub(crate) skip_to: Place,
    /// True if events are missing, and false if one event failed.
    pub(crate) is_gap: bool,
}

impl Obstacle {
    /// Identifies the event that failed. A restored stream reuses positions, but the start of the problem has the event's ID.
    fn event(&self) -> Option<(Place, String)> {
        let (event, _cause) = self.problem.split_once(": ").filter(|_| !self.is_gap)?;
        Some((self.skip_to, event.to_owned()))
    }
}

impl ProjectionRecord {
    pub(crate) fn new(events: &[&str]) -> Self {
        Self {
            format: FORMAT,
            events: events.iter().map(|&name| name.to_owned()).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn check_format(stored: &StoredProjection) -> Result<(), NewerFormat> {
        RecordFormat::new("projection", FORMAT).check(&stored.name, Codec::Json, stored.record.as_bytes())
    }

    pub(crate) fn decode(stored: &StoredProjection) -> Result<Self, StoreError> {
        Self::check_format(stored)?;
        Ok(Self { format: FORMAT, ..serde_json::from_str(&stored.record).map_err(StoreError::refused)? })
    }

    pub(crate) fn encode(&self) -> String {
        serde_json::to_string(self).expect("the record has only strings and numbers")
    }

    /// Returns `true` if this is the readable record of a projection that follows a broker's stream.
    pub(crate) fn follows_a_stream(stored: &StoredProjection) -> bool {
        Self::decode(stored).is_ok_and(|record| record.position.epoch != LOCAL_EPOCH)
    }

    /// The position, under the epoch that the broker reports.
    pub(crate) fn stream_position(&self) -> Place {
        let alias = self.alias.filter(|alias| alias.own == self.position.epoch);
        alias.map_or(self.position, |alias| Place { epoch: alias.reported, ..self.position })
    }

    /// The position's sequence number and the broker's timestamp there, if that is known.
    pub(crate) fn mark(&self) -> Option<(u64, SystemTime)> {
        let (stored, place, applied) = self.mark?;
        (place == self.position && applied == self.applied).then_some((place.sequence, stored))
    }

    /// Notes the broker's timestamp at the position.
    pub(crate) fn set_mark(&mut self, stored: Option<SystemTime>) {
        self.mark = stored.map(|stored| (stored, self.position, self.applied)).or(self.mark);
    }

    /// Returns `true` if a skip has led back to an event with this timestamp. Call it in stream order.
    pub(crate) fn is_repeat(&mut self, stored: Option<SystemTime>) -> bool {
        self.applied_until = self.applied_until.filter(|until| stored.is_some_and(|stored| stored <= *until));
        self.applied_until.is_some()
    }

    /// For a keeper, returns the number of gaps that no operator has accepted.
    pub(crate) fn open_gaps(&self) -> u64 {
        self.skipped.saturating_sub(self.accepted.unwrap_or(0))
    }

    /// For a keeper, returns the reason why the history may lack events.
    pub(crate) fn incomplete_history(&self) -> Option<String> {
        match (self.open_gaps(), self.accepted, self.complete_since) {
            (0, None, Some(since)) if since.sequence > 0 => {
                Some(format!("it may lack events up to {since}, from before `keeps` was added"))
            }
            (0, ..) => None,
            (gaps, ..) => Some(format!("it has {}", counted_gaps(gaps))),
        }
    }

    /// Moves past an obstacle, and allows the other versions to do the same.
    pub(crate) fn skip(&mut self, obstacle: &Obstacle) {
        self.skips.extend(obstacle.event());
        self.skips.drain(..self.skips.len().saturating_sub(SKIPS_MAX));
        if obstacle.skip_to.epoch != self.position.epoch || obstacle.skip_to < self.position {
            self.applied_until = self.applied_until.max(self.mark.map(|(stored, ..)| stored));
            if self.mark().is_none() {
                // An epoch is a creation time, and the events that a restore has brought back are older.
                let created = UNIX_EPOCH + Duration::from_nanos(obstacle.skip_to.epoch);
                (self.applied_until, self.read_before_skip) =
                    (self.applied_until.max(Some(created)), self.last_read);
            }
        }
        self.pass(obstacle);
    }

    pub(crate) fn has_skipped(&self, obstacle: &Obstacle) -> bool {
        obstacle.event().is_some_and(|event| self.skips.contains(&event))
    }

    /// Moves past an obstacle.
    pub(crate) fn pass(&mut self, obstacle: &Obstacle) {
        if obstacle.is_gap {
            // After a restore, the history cannot take the events that reuse its sequence numbers.
            let is_same_stream = self.position.epoch == obstacle.skip_to.epoch;
            let since = if is_same_stream { self.position.max(obstacle.skip_to) } else { obstacle.skip_to };
            (self.complete_since, self.last_read, self.mark) = (Some(since), None, None);
        }
        (self.position, self.obstacle, self.behind_since) = (obstacle.skip_to, None, None);
        self.skipped += 1;
    }
}

pub(crate) fn counted_gaps(gaps: u64) -> String {
    format!("{gaps} gap{}", if gaps == 1 { "" } else { "s" })
}

impl From<Position> for Place {
    fn from(Position { epoch, sequence }: Position) -> Self {
        Self { epoch, sequence }
    }
}

impl From<Place> for Position {
    fn from(Place { epoch, sequence }: Place) -> Self {
        Self { epoch, sequence }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sequence.fmt(f)
    }
}
