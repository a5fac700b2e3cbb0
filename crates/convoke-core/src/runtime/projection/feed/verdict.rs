//! Decides whether a projection has lost events, from its record and from what the feed has seen. It does no I/O.
use crate::backend::{
    projection::{Obstacle, Place, ProjectionRecord},
    transport::EventRange,
};

/// The result of a check that may find a gap.
type Checked<T = ()> = Result<T, Obstacle>;

/// The broker's replies during one look at the end of the stream, in the order of the calls.
pub(super) struct StreamLook {
    pub(super) range: EventRange,
    /// The newest event of the projection's names. It is 0 if the range ends at the position or before it.
    pub(super) newest: u64,
    /// The range after `newest` was read. An event that expired just before that call shows only here.
    pub(super) later: EventRange,
}

/// What a feed with an open reader does after a look.
#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    /// Events of the projection's names are waiting.
    Read,
    /// Only events of other names follow, so the position can move to this sequence number.
    IdleAt(u64),
    /// The stream may have lost events. [`bridge`] and [`check_position`] decide whether that is a gap.
    Reopen,
}

/// The part of the stream of which the history has every event of some names.
#[derive(Clone, Copy)]
pub(super) struct Coverage {
    pub(super) since: Place,
    pub(super) until: Place,
    /// True if the history lacks nothing before `since` either, or an operator has accepted what it lacks.
    pub(super) is_whole: bool,
}

/// How a projection whose position is before the stream's oldest event reaches the stream.
pub(super) struct Bridge {
    /// The position up to which it reads the history.
    pub(super) until: Place,
    /// True if no event is missing between the history and the stream.
    pub(super) is_seamless: bool,
    /// True if the projection is new, and may lack events that the stream has dropped.
    pub(super) is_incomplete: bool,
}

pub(super) fn judge(record: &ProjectionRecord, seen: &StreamLook) -> Verdict {
    let position = record.position.sequence;
    match continues(record, seen.range) {
        true if seen.newest > position => Verdict::Read,
        true if is_complete(record, seen.later, position) => Verdict::IdleAt(seen.range.last),
        _ => Verdict::Reopen,
    }
}

/// Fails if the stream was recreated, or was restored to a state before the position.
pub(super) fn check_position(record: &ProjectionRecord, range: EventRange) -> Checked {
    if record.position.epoch != range.epoch {
        return Err(replaced(start_of(range)));
    }
    if record.position.sequence > range.last { Err(rewound(record, range.last)) } else { Ok(()) }
}

/// Given that the stream no longer has the applied event at `sequence`, fails unless that event has expired.
pub(super) fn check_expired(record: &ProjectionRecord, range: EventRange, sequence: u64) -> Checked {
    if range.first <= sequence { Err(rewound(record, sequence - 1)) } else { Ok(()) }
}

/// Returns the sequence number after which `read` first skips a number. Events can be missing only at such a jump.
///
/// Returns `None` for a new projection, which starts from what there is.
pub(super) fn first_jump(record: &ProjectionRecord, read: impl Iterator<Item = u64>) -> Option<u64> {
    let (before, _) = (record.position.sequence..).zip(read).find(|(before, next)| *next != before + 1)?;
    record.complete_since.is_some().then_some(before)
}

/// Returns `true` if the stream has dropped nothing after `sequence`. A new projection starts from what there is.
pub(super) fn is_complete(record: &ProjectionRecord, range: EventRange, sequence: u64) -> bool {
    continues(record, range) && (record.complete_since.is_none() || range.first <= sequence + 1)
}

/// Decides how much of the history to read before the stream's `start`. Fails if the history lacks the next events.
pub(super) fn bridge(record: &ProjectionRecord, kept: Option<Coverage>, start: Place) -> Checked<Bridge> {
    let (position, is_new) = (record.position, record.complete_since.is_none());
    let until = match kept {
        Some(kept) if is_new && kept.since <= start => start.max(kept.until),
        _ if is_new => start,
        Some(kept) if (kept.since..kept.until).contains(&position) => kept.until,
        _ if position.epoch != start.epoch => return Err(replaced(start)),
        _ => {
            let first = position.sequence + 1;
            let problem = format!(
                "the stream dropped events {first} to {start} before they were read, and the history lacks them"
            );
            // A skip must not pass the events that the history does have.
            let resumes = kept.map(|kept| kept.since).filter(|since| position < *since && *since < start);
            return Err(gap(problem, resumes.unwrap_or(start)));
        }
    };
    let (has_dropped, kept) = (start.sequence > 0, kept.filter(|kept| start <= kept.until));
    let is_seamless = !has_dropped || kept.is_some_and(|kept| kept.since <= start);
    // Without a seamless history, the stream may have dropped more than the operator has accepted.
    let is_accepted = is_seamless && record.accepted.is_some();
    let is_incomplete = is_new && has_dropped && !is_accepted && !kept.is_some_and(|kept| kept.is_whole);
    Ok(Bridge { until, is_seamless, is_incomplete })
}

/// The position just before the stream's oldest event.
pub(super) fn start_of(range: EventRange) -> Place {
    Place { epoch: range.epoch, sequence: range.first - 1 }
}

fn continues(record: &ProjectionRecord, range: EventRange) -> bool {
    range.epoch == record.position.epoch && range.last >= record.position.sequence
}

fn gap(problem: String, skip_to: Place) -> Obstacle {
    Obstacle { problem, skip_to, is_gap: true }
}

fn replaced(skip_to: Place) -> Obstacle {
    let problem = "its position belongs to another event stream, or to events that a restore has lost";
    gap(problem.to_owned(), skip_to)
}

/// `last` is the newest sequence number that may still mean the same event.
pub(super) fn rewound(record: &ProjectionRecord, last: u64) -> Obstacle {
    let position = record.position;
    let problem =
        format!("the stream has lost events up to {position}, because it was restored or lost power");
    match &record.obstacle {
        // The stream grows while the projection waits, and a skip must not pass those events.
        Some(first) if first.is_gap && first.skip_to < position => first.clone(),
        _ => gap(problem, Place { sequence: last, ..position }),
    }
}

#[cfg(test)]
mod tests;
