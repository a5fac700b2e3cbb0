//! Converts a snapshot: a header block, the state in blocks, and an empty block.
use std::{
    fs::File,
    io::{self, BufReader, Read, Write},
    path::Path,
};

use super::{
    VERSION,
    problem::{at, damaged, other_version},
    schema::{self, LogId, SnapshotHead},
};

/// The version follows it.
const MAGIC: &[u8; 7] = b"CVKSNAP";
pub(super) const VERSION_AT: usize = MAGIC.len();
/// The limit of the header, which is the longest block.
const BLOCK_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Checks every block and writes the new form. Calls `converted` for each block, and returns the snapshot's last entry.
pub(super) fn convert(
    path: &Path,
    to: &mut dyn Write,
    mut converted: impl FnMut(),
) -> io::Result<Option<LogId>> {
    let mut old = OldSnapshot { path, from: BufReader::new(File::open(path).map_err(at(path))?) };
    match old.bytes(MAGIC.len() + 1)?.strip_prefix(MAGIC) {
        Some([1]) => {}
        Some(&[version]) => return Err(other_version(path, version.into())),
        _ => return Err(damaged(path, "it is not a snapshot")),
    }
    let head: SnapshotHead =
        schema::decode(&old.block(0)?).ok_or_else(|| damaged(path, "its header cannot be decoded"))?;
    to.write_all(MAGIC)?;
    to.write_all(&[VERSION as u8])?;
    write_block(to, 0, &postcard::to_stdvec(&head).map_err(io::Error::other)?)?;
    for number in 1..=u32::MAX {
        let block = old.block(number)?;
        write_block(to, number, &block)?;
        converted();
        if block.is_empty() {
            break;
        }
    }
    match old.from.read(&mut [0]).map_err(at(path))? {
        0 => Ok(head.last),
        _ => Err(damaged(path, "there is data after its end")),
    }
}

struct OldSnapshot<'a> {
    path: &'a Path,
    from: BufReader<File>,
}

impl OldSnapshot<'_> {
    fn block(&mut self, number: u32) -> io::Result<Vec<u8>> {
        let (length, sum) = (self.word()? as usize, self.word()?);
        let block = if length <= BLOCK_BYTES_MAX { Some(self.bytes(length)?) } else { None };
        let intact = block.filter(|block| checksum(number, block) == sum);
        intact.ok_or_else(|| damaged(self.path, format_args!("block {number} has changed")))
    }

    fn word(&mut self) -> io::Result<u32> {
        let bytes = self.bytes(4)?;
        Ok(u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    fn bytes(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        match self.from.read_exact(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(damaged(self.path, "its end is missing"))
            }
            read => read.map(|()| bytes).map_err(at(self.path)),
        }
    }
}

fn write_block(to: &mut dyn Write, number: u32, block: &[u8]) -> io::Result<()> {
    to.write_all(&u32::try_from(block.len()).map_err(io::Error::other)?.to_le_bytes())?;
    to.write_all(&checksum(number, block).to_le_bytes())?;
    to.write_all(block)
}

fn checksum(number: u32, block: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for part in [&number.to_le_bytes()[..], &(block.len() as u64).to_le_bytes(), block] {
        hasher.update(part);
    }
    hasher.finalize()
}
