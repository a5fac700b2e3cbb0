use std::{cmp::Ordering, io};

use serde::{Deserialize, Serialize};

use super::{Entry, LogId, Vote};
use crate::codec;

/// The version of what is in a record. Stands in each of them.
const VERSION: u8 = 2;

/// Before each record: its length, its checksum, how much was settled when it was written, and its version. This is the
/// same in every version, so that a newer record is not taken for a torn one.
pub(super) const FRAME_BYTES: usize = 13;

/// No record is longer: what claims to be is damaged.
pub(super) const RECORD_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A record of a segment.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum LogRecord {
    Head(SegmentHead),
    Entry(Entry),
    Vote(Vote),
    TruncateAfter(Option<LogId>),
    Purge(LogId),
    Committed(Option<LogId>),
}

/// The first record of a segment. Says again what segments before it said, so that they can go.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SegmentHead {
    pub(super) number: u64,
    /// The place at which the segment before this one ends.
    pub(super) previous_bytes: u64,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
}

/// The place of a record. Part of its checksum: a record in the wrong place is none.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordPlace {
    pub(super) segment: u64,
    pub(super) offset: u64,
}

/// A record as it was found.
#[derive(Debug)]
pub(super) struct FramedRecord {
    pub(super) record: LogRecord,
    /// With its frame.
    pub(super) bytes: usize,
    /// So much of the segment was on the disk when this was written.
    pub(super) settled: u64,
}

/// Why there is no record.
#[derive(Debug)]
pub(super) enum UnreadableRecord {
    /// Nothing was written here.
    Nothing,
    /// Not whole, or changed.
    Broken,
    /// Whole, and in storage format 1.
    Older,
    /// Whole, and written by a newer release. The text says how that is known.
    Newer(String),
}

/// Appends a record and its frame. The answer is how long they are.
pub(super) fn put(to: &mut Vec<u8>, at: RecordPlace, settled: u64, record: &LogRecord) -> io::Result<usize> {
    let from = to.len();
    to.extend_from_slice(&[0; FRAME_BYTES]);
    *to = postcard::to_extend(record, std::mem::take(to)).map_err(io::Error::other)?;
    let (frame, body) = to[from..].split_at_mut(FRAME_BYTES);
    if body.len() > RECORD_BYTES_MAX {
        let text = format!("a log entry has {} bytes, and the limit is {RECORD_BYTES_MAX}", body.len());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let bytes = u32::try_from(body.len()).expect("it was compared with the limit");
    let settled = u32::try_from(settled).map_err(|_| io::Error::other("the segment is too long"))?;
    frame[0..4].copy_from_slice(&bytes.to_le_bytes());
    frame[8..12].copy_from_slice(&settled.to_le_bytes());
    frame[12] = VERSION;
    let sum = checksum(at, frame, body);
    frame[4..8].copy_from_slice(&sum.to_le_bytes());
    Ok(FRAME_BYTES + body.len())
}

/// The record that `bytes` begin with.
pub(super) fn read(bytes: &[u8], at: RecordPlace) -> Result<FramedRecord, UnreadableRecord> {
    let (settled, body) = intact(bytes, at)?;
    let version = bytes[12];
    let record = match version.cmp(&VERSION) {
        Ordering::Less => return Err(UnreadableRecord::Older),
        // The checksum is right, so these are the bytes that were written.
        Ordering::Equal => codec::whole(body).ok_or_else(|| {
            "it is intact, but has a kind or a field that this program does not know".to_owned()
        }),
        Ordering::Greater => {
            Err(format!("its format is version {version}, but this program reads version {VERSION}"))
        }
    };
    let record = record.map_err(UnreadableRecord::Newer)?;
    Ok(FramedRecord { record, bytes: FRAME_BYTES + body.len(), settled })
}

/// Reads the record that `bytes` begin with: what was settled when it was written, and its body.
fn intact(bytes: &[u8], at: RecordPlace) -> Result<(u64, &[u8]), UnreadableRecord> {
    let Some((frame, rest)) = bytes.split_at_checked(FRAME_BYTES) else {
        return Err(nothing_or_broken(bytes));
    };
    let word =
        |from: usize| u32::from_le_bytes([frame[from], frame[from + 1], frame[from + 2], frame[from + 3]]);
    let body_bytes = word(0) as usize;
    if body_bytes == 0 {
        return Err(nothing_or_broken(frame));
    }
    let settled = u64::from(word(8));
    // Cheap questions first: damage is searched byte by byte.
    let too_long = body_bytes > RECORD_BYTES_MAX && frame[12] <= VERSION;
    if too_long || body_bytes > rest.len() || settled > at.offset {
        return Err(UnreadableRecord::Broken);
    }
    let body = &rest[..body_bytes];
    if checksum(at, frame, body) != word(4) {
        return Err(UnreadableRecord::Broken);
    }
    Ok((settled, body))
}

fn nothing_or_broken(bytes: &[u8]) -> UnreadableRecord {
    if bytes.iter().all(|byte| *byte == 0) { UnreadableRecord::Nothing } else { UnreadableRecord::Broken }
}

fn checksum(at: RecordPlace, frame: &[u8], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&at.segment.to_le_bytes());
    hasher.update(&at.offset.to_le_bytes());
    hasher.update(&frame[0..4]);
    hasher.update(&frame[8..]);
    hasher.update(body);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_in_another_place_is_none() {
        let here = RecordPlace { segment: 3, offset: 700 };
        let mut bytes = Vec::new();
        put(&mut bytes, here, 600, &LogRecord::Committed(None)).unwrap();
        let read_at = |at| read(&bytes, at);
        assert!(read_at(here).is_ok_and(|framed| framed.settled == 600 && framed.bytes == bytes.len()));
        assert!(matches!(read_at(RecordPlace { offset: 701, ..here }), Err(UnreadableRecord::Broken)));
        assert!(matches!(read_at(RecordPlace { segment: 4, ..here }), Err(UnreadableRecord::Broken)));
    }
}
