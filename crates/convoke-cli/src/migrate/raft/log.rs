//! Converts the segments of a log, and rejects the logs that the release of format 1 rejects.
use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
};

use super::{
    frame,
    problem::{at, damaged, other_version},
    schema::{self, LogId, Payload, Record, SegmentHead},
};

/// Follows a log from its first segment to its last. Only one segment is in memory at a time.
#[derive(Debug, Default)]
pub(super) struct LogConverter {
    previous: Option<PreviousSegment>,
    /// The indexes of the entries that are neither truncated nor purged.
    entries: Range<u64>,
    purged: Option<LogId>,
}

#[derive(Debug)]
struct PreviousSegment {
    number: u64,
    path: PathBuf,
    old_end: usize,
    new_end: usize,
}

/// A segment in the new format.
#[derive(Debug, Default)]
pub(super) struct ConvertedSegment {
    pub(super) bytes: Vec<u8>,
    pub(super) records: u64,
    /// The bytes after the last whole record, which an interrupted write left.
    pub(super) torn_bytes: usize,
}

impl LogConverter {
    pub(super) fn convert(&mut self, number: u64, path: &Path) -> io::Result<ConvertedSegment> {
        let old = fs::read(path).map_err(at(path))?;
        let (mut new, mut offset) = (ConvertedSegment::default(), 0);
        while let Some(frame) = frame::read(&old, number, offset) {
            if frame.version != 1 {
                return Err(other_version(path, frame.version.into()));
            }
            let invalid = |what: &str| damaged(path, format_args!("the record at byte {offset} {what}"));
            let mut record = schema::decode(frame.body).ok_or_else(|| invalid("cannot be decoded"))?;
            match (&mut record, offset) {
                (Record::Head(head), 0) if head.number == number => self.begin(head)?,
                (Record::Head(_), _) | (_, 0) => return Err(invalid("is out of place")),
                (record, _) => {
                    self.follow(record).ok_or_else(|| invalid("does not follow the entry before it"))?
                }
            }
            if matches!(record, Record::Head(_) | Record::Entry(_, Payload::Membership(_))) {
                frame::append(
                    &mut new.bytes,
                    number,
                    &postcard::to_stdvec(&record).map_err(io::Error::other)?,
                )?;
            } else {
                frame::append(&mut new.bytes, number, frame.body)?;
            }
            new.records += 1;
            offset = frame.end;
        }
        new.torn_bytes = torn_bytes(&old, number, offset, path)?;
        self.previous = Some(PreviousSegment {
            number,
            path: path.to_owned(),
            old_end: offset,
            new_end: new.bytes.len(),
        });
        Ok(new)
    }

    /// Checks that nothing is missing before this segment, and adjusts its header to the new length of the previous one.
    fn begin(&mut self, head: &mut SegmentHead) -> io::Result<()> {
        let Some(previous) = &self.previous else {
            self.purged = head.purged;
            return Ok(());
        };
        if previous.number + 1 != head.number {
            return Err(damaged(&previous.path, "the segment after it is missing"));
        }
        if previous.old_end as u64 != head.previous_bytes {
            return Err(incomplete(&previous.path, previous.old_end));
        }
        head.previous_bytes = previous.new_end as u64;
        Ok(())
    }

    /// Returns `None` for an entry that leaves a gap.
    fn follow(&mut self, record: &Record<'_>) -> Option<()> {
        let Range { start, end } = self.entries;
        self.entries = match record {
            Record::Entry(id, _) if start == end => id.index..id.index.checked_add(1)?,
            Record::Entry(id, _) => start..end.checked_add(1).filter(|_| id.index == end)?,
            Record::TruncateAfter(last) => start..after(*last).clamp(start, end),
            Record::Purge(last) => {
                self.purged = self.purged.max(Some(*last));
                after(Some(*last)).clamp(start, end)..end
            }
            Record::Head(_) | Record::Vote(_) | Record::Committed(_) => start..end,
        };
        Some(())
    }

    /// Checks that the snapshot, which ends at `snapshot`, and the log together hold every entry.
    pub(super) fn check_complete(&self, folder: &Path, snapshot: Option<LogId>) -> io::Result<()> {
        let (kept_from, first) = (after(self.purged), self.entries.start);
        if !self.entries.is_empty() && first > kept_from {
            return Err(damaged(
                folder,
                format_args!("log entries {kept_from} to {} are missing", first - 1),
            ));
        }
        if after(snapshot) < kept_from {
            return Err(damaged(
                folder,
                format_args!("the snapshot up to entry {} is missing", kept_from - 1),
            ));
        }
        Ok(())
    }
}

fn after(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index.saturating_add(1))
}

/// Measures what follows the last whole record. That is a torn write, unless a later record states that it was synced.
fn torn_bytes(segment: &[u8], number: u64, end: usize, path: &Path) -> io::Result<usize> {
    if end == 0 {
        return Err(incomplete(path, 0));
    }
    let torn = written_bytes(&segment[end..]);
    for frame in (end..end + torn).filter_map(|offset| frame::read(segment, number, offset)) {
        if frame.version != 1 {
            return Err(other_version(path, frame.version.into()));
        }
        if frame.synced > end {
            return Err(incomplete(path, end));
        }
    }
    Ok(torn)
}

/// The length without the zeros that a node writes ahead of its records. They are megabytes, so whole pages go first.
fn written_bytes(mut bytes: &[u8]) -> usize {
    while let Some(before) = bytes.strip_suffix(&[0; 4096]) {
        bytes = before;
    }
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

fn incomplete(path: &Path, offset: usize) -> io::Error {
    damaged(path, format_args!("the record at byte {offset} was synced, but is incomplete or has changed"))
}
