//! The frame of a log record: its length, its checksum, how much of the segment was synced before it, and its version.
use std::io;

use super::VERSION;

const FRAME_BYTES: usize = 13;
/// The position of the version in a frame.
pub(super) const VERSION_AT: usize = 12;

/// A record whose checksum is right.
#[derive(Debug)]
pub(super) struct Frame<'a> {
    pub(super) version: u8,
    pub(super) synced: usize,
    pub(super) body: &'a [u8],
    /// The offset of the next record.
    pub(super) end: usize,
}

/// Returns the record at this offset of a segment, if one is there and intact.
pub(super) fn read(segment: &[u8], number: u64, offset: usize) -> Option<Frame<'_>> {
    let (frame, rest) = segment.get(offset..)?.split_first_chunk::<FRAME_BYTES>()?;
    let word = |at: usize| u32::from_le_bytes([frame[at], frame[at + 1], frame[at + 2], frame[at + 3]]);
    let (length, synced) = (word(0) as usize, word(8) as usize);
    let body = rest.get(..length).filter(|_| length > 0 && synced <= offset)?;
    let end = offset + FRAME_BYTES + length;
    (checksum(number, offset, frame, body) == word(4)).then_some(Frame {
        version: frame[VERSION_AT],
        synced,
        body,
        end,
    })
}

/// Appends a record in the new version. The whole segment is synced before a node sees it, so the record states that
/// everything before it was. A node then reports later damage instead of taking it for a torn write.
pub(super) fn append(segment: &mut Vec<u8>, number: u64, body: &[u8]) -> io::Result<()> {
    let word = |number: usize| u32::try_from(number).map(u32::to_le_bytes).map_err(io::Error::other);
    let mut frame = [0; FRAME_BYTES];
    frame[..4].copy_from_slice(&word(body.len())?);
    frame[8..12].copy_from_slice(&word(segment.len())?);
    frame[VERSION_AT] = VERSION as u8;
    let sum = checksum(number, segment.len(), &frame, body);
    frame[4..8].copy_from_slice(&sum.to_le_bytes());
    segment.extend_from_slice(&frame);
    segment.extend_from_slice(body);
    Ok(())
}

fn checksum(number: u64, offset: usize, frame: &[u8; FRAME_BYTES], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for part in [&number.to_le_bytes(), &(offset as u64).to_le_bytes(), &frame[..4], &frame[8..], body] {
        hasher.update(part);
    }
    hasher.finalize()
}
