//! What log records and snapshot headers contain, in postcard. These types decode format 1 and encode its successor.
//!
//! The two differ only in [`Member`]. Commands and snapshot states are the same bytes in both, for the key-value store,
//! locks, sessions and custom state machines.
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Decodes a value that fills all of `bytes`.
pub(super) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    postcard::take_from_bytes(bytes).ok().filter(|(_, rest)| rest.is_empty()).map(|(value, _)| value)
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record<'a> {
    Head(SegmentHead),
    Entry(LogId, #[serde(borrow)] Payload<'a>),
    Vote(Vote),
    TruncateAfter(Option<LogId>),
    Purge(LogId),
    Committed(Option<LogId>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SegmentHead {
    pub(super) number: u64,
    /// Where the records of the previous segment end.
    pub(super) previous_bytes: u64,
    vote: Option<Vote>,
    committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LogId {
    term: u64,
    pub(super) index: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Vote {
    term: u64,
    voted_for: Option<u64>,
    committed: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Payload<'a> {
    Blank,
    Proposal {
        time_ms: u64,
        origin: Option<Origin>,
        #[serde(borrow)]
        operation: Operation<'a>,
    },
    Membership(Membership),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Origin {
    client: Uuid,
    sequence: u64,
    answered_below: u64,
    born: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Operation<'a> {
    Tick,
    Machine(&'a [u8]),
    Lock(&'a [u8]),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Membership {
    voters: Vec<BTreeSet<u64>>,
    members: BTreeMap<u64, Member>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Member {
    name: String,
    raft: String,
    http: Option<String>,
    disk: Option<Uuid>,
    /// Not in format 1, where no learner waits for a promotion.
    #[serde(skip_deserializing)]
    promotion: Option<()>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) last: Option<LogId>,
    membership_at: Option<LogId>,
    membership: Membership,
    id: String,
}
