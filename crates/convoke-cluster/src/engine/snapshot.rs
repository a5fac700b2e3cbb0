//! Snapshots of the replicated state: files that are written once, read in blocks, and sent in chunks.

mod blocks;
mod draft;
mod folder;
mod transfer;

use std::{
    fs::File,
    io::{self, Read},
};

use bytes::Bytes;
use openraft::alias::SnapshotMetaOf;

use self::{blocks::BlockReader, draft::DraftFile};
pub(crate) use self::{
    folder::{SnapshotFolder, create_folder, sync_folder},
    transfer::ReceivedSnapshot,
};
use crate::engine::types::Types;

/// The place up to which a snapshot reaches, and who was a member there.
pub(crate) type Meta = SnapshotMetaOf<Types>;

/// A snapshot, complete and checked, open for reading. Stays readable when a newer one takes its place.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    meta: Meta,
    bytes: u64,
    source: SnapshotSource,
}

#[derive(Debug)]
enum SnapshotSource {
    Memory(Bytes),
    /// With a draft while it is not in its place: dropped, it is removed.
    File {
        file: File,
        draft: Option<DraftFile>,
    },
}

impl SnapshotFile {
    /// The place up to which the snapshot reaches.
    pub(crate) fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The length of the snapshot in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Gives what was written by [`SnapshotFolder::write`] to `restore`, and looks that nothing is missing.
    pub(crate) fn read(self, restore: impl FnOnce(&mut dyn Read) -> io::Result<()>) -> io::Result<()> {
        let (_, mut blocks) = self.source.blocks()?;
        restore(&mut blocks)?;
        blocks.finish()
    }

    /// Like [`read`](Self::read), for a `restore` that decodes the state. An unknown form is not reported as damage.
    pub(crate) fn decode(self, restore: impl FnOnce(&mut dyn Read) -> io::Result<()>) -> io::Result<()> {
        let (_, mut blocks) = self.source.blocks()?;
        match restore(&mut blocks) {
            Ok(()) => blocks.finish(),
            Err(error) => Err(blocks.explain(error)),
        }
    }
}

impl SnapshotSource {
    /// From the first one on.
    fn blocks(self) -> io::Result<(Meta, BlockReader<Box<dyn Read + Send>>)> {
        let reader: Box<dyn Read + Send> = match self {
            Self::Memory(bytes) => Box::new(io::Cursor::new(bytes)),
            Self::File { file, .. } => Box::new(io::BufReader::with_capacity(blocks::BLOCK_BYTES, file)),
        };
        BlockReader::open(reader)
    }
}
