use std::{collections::VecDeque, io, path::Path, sync::Arc};

use super::{
    index::{EntryPlace, LogIndex},
    record::{self, FramedRecord, LogRecord, RecordPlace, SegmentHead, UnreadableRecord},
    segment::{self, OpenSegment, SegmentReader},
};
use crate::engine::format;

/// The log of an earlier run.
#[derive(Debug)]
pub(super) struct RecoveredLog {
    pub(super) index: LogIndex,
    pub(super) segment: OpenSegment,
    /// The last index in the open segment.
    pub(super) last_index: Option<u64>,
    pub(super) closed: VecDeque<ClosedSegment>,
}

/// A segment that is not written any more.
#[derive(Debug)]
pub(super) struct ClosedSegment {
    pub(super) reader: Arc<SegmentReader>,
    /// The highest index of an entry in it.
    pub(super) last_index: Option<u64>,
}

/// Reads the log of a folder, or begins it.
pub(super) fn recover(folder: &Path, cache_bytes_max: usize) -> io::Result<RecoveredLog> {
    let numbers = segment::numbers(folder)?;
    let mut replay = LogReplay { index: LogIndex::new(cache_bytes_max), ..LogReplay::default() };
    let Some((&last, before)) = numbers.split_last() else {
        let head = SegmentHead { number: 1, previous_bytes: 0, vote: None, committed: None, purged: None };
        let segment = OpenSegment::create(folder, head)?;
        return Ok(RecoveredLog { index: replay.index, segment, last_index: None, closed: VecDeque::new() });
    };
    for &number in before {
        let reader = Arc::new(SegmentReader::open(segment::path(folder, number), number)?);
        let bytes = reader.read_all()?;
        replay.segment(&reader, &bytes)?;
        let last_index = replay.last_index.take();
        replay.closed.push_back(ClosedSegment { reader, last_index });
    }
    let reader = Arc::new(SegmentReader::open(segment::path(folder, last), last)?);
    let bytes = reader.read_all()?;
    let found = replay.segment(&reader, &bytes)?;
    refuse_damage_within(&reader, &bytes, found.end)?;
    replay.refuse_holes(folder)?;
    let end = usize::try_from(found.end).expect("it was read into memory");
    let segment = OpenSegment::reopen(reader, &bytes[..end], found.settled)?;
    Ok(RecoveredLog { index: replay.index, segment, last_index: replay.last_index, closed: replay.closed })
}

/// The place at which the records of a segment end.
#[derive(Debug, Clone, Copy)]
struct SegmentEnd {
    end: u64,
    /// The last entry that the last of them knew to be on the disk.
    settled: u64,
}

#[derive(Debug, Default)]
struct LogReplay {
    index: LogIndex,
    /// The highest index in the segment that is read.
    last_index: Option<u64>,
    closed: VecDeque<ClosedSegment>,
    /// The segment before this one.
    previous: Option<(Arc<SegmentReader>, SegmentEnd)>,
}

impl LogReplay {
    fn segment(&mut self, reader: &Arc<SegmentReader>, bytes: &[u8]) -> io::Result<SegmentEnd> {
        let mut at = RecordPlace { segment: reader.number, offset: 0 };
        let mut settled = 0;
        let mut rest = bytes;
        loop {
            match record::read(rest, at) {
                Ok(FramedRecord { record, bytes, settled: then }) => {
                    self.record(reader, at, bytes, record)?;
                    settled = then;
                    at.offset += bytes as u64;
                    rest = &rest[bytes..];
                }
                Err(UnreadableRecord::Older) => return Err(format::file_needs_migration(&reader.path)),
                Err(UnreadableRecord::Newer(detail)) => return Err(newer(&reader.path, at.offset, &detail)),
                Err(UnreadableRecord::Nothing | UnreadableRecord::Broken) if at.offset == 0 => {
                    return Err(damaged(&reader.path, 0, "its first record is incomplete"));
                }
                Err(UnreadableRecord::Nothing | UnreadableRecord::Broken) => break,
            }
        }
        let found = SegmentEnd { end: at.offset, settled };
        self.previous = Some((reader.clone(), found));
        Ok(found)
    }

    fn record(
        &mut self,
        reader: &Arc<SegmentReader>,
        at: RecordPlace,
        bytes: usize,
        record: LogRecord,
    ) -> io::Result<()> {
        match record {
            LogRecord::Head(head) if at.offset == 0 => return self.head(reader, head),
            _ if at.offset == 0 => {
                return Err(damaged(&reader.path, 0, "its first record is not a segment header"));
            }
            LogRecord::Head(_) => {
                return Err(damaged(&reader.path, at.offset, "it has a second segment header"));
            }
            LogRecord::Entry(entry) => {
                let id = entry.log_id;
                self.index
                    .append(entry)
                    .map_err(|error| damaged(&reader.path, at.offset, &error.to_string()))?;
                self.index.place(id, EntryPlace { reader: reader.clone(), offset: at.offset, bytes });
                self.last_index = self.last_index.max(Some(id.index));
            }
            LogRecord::Vote(vote) => self.index.vote = Some(vote),
            LogRecord::TruncateAfter(last) => self.index.truncate_after(last),
            LogRecord::Purge(upto) => self.index.purge(upto),
            LogRecord::Committed(committed) => self.index.committed = committed,
        }
        Ok(())
    }

    fn head(&mut self, reader: &SegmentReader, head: SegmentHead) -> io::Result<()> {
        if head.number != reader.number {
            return Err(damaged(&reader.path, 0, "its header does not match its file name"));
        }
        match &self.previous {
            None => {
                (self.index.vote, self.index.committed, self.index.purged) =
                    (head.vote, head.committed, head.purged);
            }
            // A segment is on the disk whole before the next one begins: what is missing from it was there.
            Some((previous, found)) if previous.number + 1 != head.number => {
                let text =
                    format!("the segment after it is missing, the next one is {}", reader.path.display());
                return Err(damaged(&previous.path, found.end, &text));
            }
            Some((previous, found)) if found.end != head.previous_bytes => {
                return Err(damaged(&previous.path, found.end, "a record in the middle is incomplete"));
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Refuses a log in which the entries that are kept do not begin behind what was purged.
    fn refuse_holes(&self, folder: &Path) -> io::Result<()> {
        let expected = self.index.purged.map_or(0, |purged| purged.index + 1);
        match self.index.first() {
            Some(first) if first > expected => {
                let text = format!("entries {expected} to {} are missing: was a file removed?", first - 1);
                Err(damaged(folder, 0, &text))
            }
            _ => Ok(()),
        }
    }
}

/// A record that is not whole is what a power cut leaves of a batch that was under way, and nobody was told that it
/// was kept: the log ends before it. Unless a record behind it was written when this one was on the disk already.
fn refuse_damage_within(reader: &SegmentReader, bytes: &[u8], end: u64) -> io::Result<()> {
    let from = usize::try_from(end).expect("it was read into memory");
    let to = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    for offset in from..to {
        let at = RecordPlace { segment: reader.number, offset: offset as u64 };
        match record::read(&bytes[offset..], at) {
            Ok(framed) if framed.settled > end => {
                return Err(damaged(&reader.path, end, "a record in the middle is incomplete"));
            }
            // Only the release that wrote it can tell whether the log may end before it.
            Err(UnreadableRecord::Newer(detail)) => return Err(newer(&reader.path, at.offset, &detail)),
            Err(UnreadableRecord::Older) => return Err(format::file_needs_migration(&reader.path)),
            Ok(_) | Err(UnreadableRecord::Nothing | UnreadableRecord::Broken) => {}
        }
    }
    Ok(())
}

fn newer(path: &Path, offset: u64, detail: &str) -> io::Error {
    format::newer(format_args!("the log record at byte {offset} of {}", path.display()), detail)
}

pub(super) fn damaged(path: &Path, offset: u64, what: &str) -> io::Error {
    let advice = "Acknowledged entries may be lost, so this node must not vote with this log. Keep the files for \
     inspection, start the node in an empty directory as a new member, and remove the old member";
    let text = format!("the log is damaged at byte {offset} of {}: {what}. {advice}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}
