//! The content of a node's checkpoint, and the stored version that it is based on.
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ranges::NumberRanges;
use crate::{
    backend::{
        format::{NewerFormat, RecordFormat, UnknownFields},
        transport::{Position, ResumePoint, StreamMark},
    },
    message::codec::{Codec, Limits},
};

/// The version of the record that is written, and the newest that is read.
const FORMAT: u64 = 1;
/// A larger record leaves out its oldest ranges, so that every store accepts it. Waiting events alone stay below this size.
const RECORD_BYTES_MAX: usize = 500 * 1024;

/// The events that a node has handled.
///
/// The stored version is private to this type, and only [`adopt`](Self::adopt) and [`saved`](Self::saved) change it. So a
/// write can never replace a record whose content has not been merged.
#[derive(Default)]
pub(super) struct Progress {
    version: Option<u64>,
    /// The number of writes that led to the stored record. It only falls if the store loses data.
    revision: u64,
    epoch: u64,
    /// The number of times that sequence numbers changed their meaning.
    timeline: u64,
    /// Events whose handlers are all done.
    done: NumberRanges,
    /// Handlers that are done with an event whose other handlers are not.
    partial: BTreeMap<u64, BTreeSet<String>>,
    /// Unreadable events at or after `next`. They are settled but not done, because a replay must still run their handlers.
    skipped: NumberRanges,
    /// Everything before this sequence number is settled. `None` until a transport has said where it starts.
    next: Option<u64>,
    /// The sequence number and timestamp of the newest known event.
    newest: Option<(u64, u64)>,
    replaced: Option<ReplacedEvents>,
    unknown: UnknownFields,
}

/// Events that the stream has lost. Handlers may still be running for them, and must not mark their successors as done.
#[derive(Clone, Copy)]
struct ReplacedEvents {
    epoch: u64,
    from: u64,
    stored_until: u64,
}

/// The stored form. Storage format 2 has only the first three fields, and ignores the others.
#[derive(Serialize, Deserialize)]
struct CheckpointRecord<'a> {
    epoch: u64,
    done: Vec<(u64, u64)>,
    partial: Cow<'a, BTreeMap<u64, BTreeSet<String>>>,
    #[serde(default)]
    revision: u64,
    #[serde(default)]
    timeline: u64,
    #[serde(default)]
    next: Option<u64>,
    #[serde(default)]
    newest: Option<(u64, u64)>,
    #[serde(default)]
    format: u64,
    #[serde(flatten)]
    unknown: Cow<'a, UnknownFields>,
}

/// A record to write, with the version that it replaces.
pub(super) struct EncodedProgress {
    pub(super) bytes: Bytes,
    pub(super) expected: Option<u64>,
}

/// What [`Progress::adopt`] found in the store.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Adopted {
    /// No record, or one that is now merged.
    Merged,
    /// An older record than this process has seen. It replaces what was in memory.
    Older,
    Unreadable,
    /// A record of a newer release. Its version is not taken over, so no write can replace it.
    Newer(NewerFormat),
}

impl Progress {
    /// Takes over the stored record: its version together with its content.
    pub(super) fn adopt(&mut self, scope: &str, stored: Option<&(Bytes, u64)>) -> Adopted {
        let format = RecordFormat::new("checkpoint", FORMAT);
        if let Some(Err(newer)) = stored.map(|(bytes, _)| format.check(scope, Codec::MessagePack, bytes)) {
            return Adopted::Newer(newer);
        }
        self.version = stored.map(|(_, version)| *version);
        let Some((bytes, _)) = stored else { return Adopted::Merged };
        let Ok(record) = Codec::decode_record::<CheckpointRecord<'_>>(bytes, &Limits::default()) else {
            return Adopted::Unreadable;
        };
        let is_older = (1..self.revision).contains(&record.revision);
        self.revision = record.revision;
        let is_blank = self.epoch == 0 && self.newest.is_none();
        if is_older || is_blank || record.timeline > self.timeline {
            let Self { version, revision, replaced, .. } = *self;
            let (epoch, timeline) = (record.epoch, record.timeline);
            *self = Self { version, revision, replaced, epoch, timeline, ..Self::default() };
        }
        self.merge(record);
        if is_older { Adopted::Older } else { Adopted::Merged }
    }

    fn merge(&mut self, record: CheckpointRecord<'_>) {
        self.unknown = record.unknown.into_owned();
        let is_current = record.epoch == self.epoch && record.timeline == self.timeline;
        let valid_below = match self.replaced {
            _ if is_current => u64::MAX,
            Some(replaced) if replaced.epoch == record.epoch => replaced.from,
            None if record.epoch == self.epoch && record.revision == 0 => u64::MAX, // format 2 has no timeline
            _ => return,
        };
        for (first, last) in record.done.into_iter().filter(|(first, _)| *first < valid_below) {
            self.done.insert_all(first..=last.min(valid_below - 1));
        }
        for (sequence, handlers) in record.partial.into_owned() {
            if sequence < valid_below && !self.done.contains(sequence) {
                self.partial.entry(sequence).or_default().extend(handlers);
            }
        }
        if is_current {
            self.next = self.next.max(record.next);
            self.newest = self.newest.max(record.newest);
        }
    }

    /// Encodes the record. `with` is a handler that counts as done only if this very write succeeds.
    pub(super) fn encode(&mut self, ranges_min: usize, with: Option<(StreamMark, &str)>) -> EncodedProgress {
        self.advance();
        let mut partial = Cow::Borrowed(&self.partial);
        if let Some((mark, handler)) = with.filter(|(mark, _)| self.is_current(*mark)) {
            partial.to_mut().entry(mark.position.sequence).or_default().insert(handler.into());
        }
        let Self { epoch, timeline, next, newest, .. } = *self;
        // The events from `next` on are delivered again after a restart, however many gaps waiting events have left among them.
        let redelivered = next.map_or(0, |next| self.done.count_from(next));
        let (done, revision) = (self.done.newest(ranges_min.max(redelivered)), self.revision + 1);
        let (format, unknown) = (FORMAT, Cow::Borrowed(&self.unknown));
        let mut record =
            CheckpointRecord { epoch, done, partial, revision, timeline, next, newest, format, unknown };
        let bytes = loop {
            let bytes = Codec::MessagePack.encode(&record).expect("numbers and names encode");
            let optional = record.done.len().saturating_sub(ranges_min);
            if bytes.len() <= RECORD_BYTES_MAX || optional == 0 {
                break bytes;
            }
            record.done.drain(..optional.div_ceil(2));
        };
        EncodedProgress { bytes, expected: self.version }
    }

    /// Notes that the store has the record that was encoded last.
    pub(super) fn saved(&mut self, version: u64) {
        self.version = Some(version);
        self.revision += 1;
    }

    /// Notes that an event has arrived.
    pub(super) fn open(&mut self, mark: StreamMark) {
        let Position { epoch, sequence } = mark.position;
        if epoch != self.epoch && self.replaced.is_none_or(|replaced| replaced.epoch != epoch) {
            self.replace(Position { epoch, sequence: 0 });
            self.next = None; // this transport does not say where it starts
        }
        if self.is_current(mark) {
            self.newest = self.newest.max(Some((sequence, nanos(mark.stored))));
        }
    }

    /// Forgets the events from this position on, because their sequence numbers now mean other events.
    pub(super) fn replace(&mut self, from: Position) {
        let stored_until = match self.newest.take() {
            Some((_, stored)) if from.epoch == self.epoch => stored,
            None if from.epoch == self.epoch => 0,
            _ => u64::MAX,
        };
        self.replaced = Some(ReplacedEvents { epoch: self.epoch, from: from.sequence, stored_until });
        self.timeline += u64::from(self.epoch != 0);
        self.epoch = from.epoch;
        self.next = self.first_unsettled().map(|next| next.min(from.sequence));
        self.done.remove_from(from.sequence);
        self.skipped.remove_from(from.sequence);
        self.partial.split_off(&from.sequence);
    }

    /// Notes where the transport starts. Returns `true` if that has to be saved.
    pub(super) fn resume(&mut self, point: ResumePoint) -> bool {
        if point.next.epoch != self.epoch {
            self.replace(Position { sequence: 0, ..point.next });
        }
        let newest = point.newest.map(|mark| (mark.position.sequence, nanos(mark.stored)));
        self.newest = self.newest.max(newest);
        self.advance();
        let before = self.next;
        self.next = before.max(Some(point.next.sequence));
        self.next != before
    }

    /// Returns `true` if the events came from the in-process bus, which never says where it starts. They ended with it.
    pub(super) fn is_of_bus(&self) -> bool {
        self.next.is_none() && self.newest.is_some()
    }

    pub(super) fn resume_point(&mut self) -> Option<ResumePoint> {
        let at = |sequence| Position { epoch: self.epoch, sequence };
        let mark =
            |(sequence, stored)| StreamMark::new(at(sequence), UNIX_EPOCH + Duration::from_nanos(stored));
        let (start, newest) = (at(0), self.newest.map(mark));
        Some(ResumePoint::new(Position { sequence: self.first_unsettled()?, ..start }, newest))
    }

    /// The holes in a format 2 record need not be events, so only its end is known.
    fn first_unsettled(&mut self) -> Option<u64> {
        self.advance();
        self.next.or_else(|| self.done.last().map(|last| last + 1))
    }

    fn advance(&mut self) {
        let Some(next) = &mut self.next else { return };
        while let Some(last) = self.done.end_of(*next).or_else(|| self.skipped.end_of(*next)) {
            *next = last + 1;
        }
    }

    /// Returns `true` if the event is still the one at its position.
    fn is_current(&self, StreamMark { position, stored }: StreamMark) -> bool {
        match self.replaced {
            Some(replaced) if replaced.epoch == position.epoch && nanos(stored) <= replaced.stored_until => {
                position.sequence < replaced.from
            }
            _ => position.epoch == self.epoch,
        }
    }

    pub(super) fn contains(&self, mark: StreamMark, handler: &str) -> bool {
        let sequence = mark.position.sequence;
        let is_done = self.done.contains(sequence)
            || self.partial.get(&sequence).is_some_and(|done| done.contains(handler));
        is_done && self.is_current(mark)
    }

    pub(super) fn handler_done(&mut self, mark: StreamMark, handler: &str) {
        if self.is_current(mark) {
            self.partial.entry(mark.position.sequence).or_default().insert(handler.into());
        }
    }

    pub(super) fn event_done(&mut self, mark: StreamMark) {
        if self.is_current(mark) {
            self.partial.remove(&mark.position.sequence);
            self.done.insert(mark.position.sequence);
        }
    }

    pub(super) fn skip(&mut self, position: Position) {
        if position.epoch == self.epoch && self.next.is_some() {
            self.skipped.insert(position.sequence);
        }
    }

    pub(super) fn pass_over(&mut self, epoch: u64, places: RangeInclusive<u64>) {
        if epoch == self.epoch {
            self.done.insert_all(places);
        }
    }
}

fn nanos(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
