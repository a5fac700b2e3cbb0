//! Detects that the file of a SQLite database was removed or replaced.
use std::{
    fs, io,
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use crate::base::error::unavailable;

const UNKNOWN_INODE: u64 = 0;

/// SQLite keeps writing to a file that was removed or replaced, and those commits are lost when it closes the file.
#[derive(Debug)]
pub(crate) struct SqliteFile {
    path: PathBuf,
    inode: AtomicU64,
    /// The result of the latest look.
    is_gone: AtomicBool,
}

impl SqliteFile {
    #[cfg(feature = "sqlite")]
    pub(crate) fn new(path: String) -> Self {
        let file = Self { path: path.into(), inode: UNKNOWN_INODE.into(), is_gone: false.into() };
        file.look();
        file
    }

    /// Returns an error if the latest look did not find the file.
    pub(crate) fn check(&self) -> Result<(), sqlx::Error> {
        if !self.is_gone.load(Ordering::Relaxed) {
            return Ok(());
        }
        let path = self.path.display();
        Err(unavailable(&format!(
            "the file {path} was removed or replaced; put it back, or stop the node and restore it"
        )))
    }

    /// Accepts whichever file the next look finds.
    pub(crate) fn forget(&self) {
        self.inode.store(UNKNOWN_INODE, Ordering::Relaxed);
    }

    /// Looks for the file. It must not open it, because closing it would release SQLite's locks.
    pub(crate) fn look(&self) {
        let is_gone = match fs::metadata(&self.path).as_ref().map(inode) {
            Ok(found) => self
                .inode
                .compare_exchange(UNKNOWN_INODE, found, Ordering::Relaxed, Ordering::Relaxed)
                .is_err_and(|known| known != found),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        self.is_gone.store(is_gone, Ordering::Relaxed);
    }
}

#[cfg(unix)]
fn inode(metadata: &fs::Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::ino(metadata)
}

/// Windows lets nobody replace a file that SQLite has open.
#[cfg(not(unix))]
fn inode(_: &fs::Metadata) -> u64 {
    UNKNOWN_INODE
}
