//! The file of a SQLite database: whether it is still the one that was opened, and leaving it complete when a node stops.
use std::{
    fs, io,
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use futures_util::future::join;
use sqlx::{ConnectOptions as _, Connection as _, SqlSafeStr as _};
use tokio::time::timeout;
use tracing::warn;

use crate::{Stores, database::SqlDatabase, error::unavailable, lane::close_connections};

/// The longest wait for connections that are in use.
const IN_USE_MAX: Duration = Duration::from_millis(500);
/// Moves the write-ahead log into the file, and empties it. The last row starts with 1 if another connection prevented that.
const CHECKPOINT: &str = "PRAGMA busy_timeout = 300; PRAGMA wal_checkpoint(TRUNCATE)";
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

    /// It must not open the file, because closing it would release SQLite's locks.
    fn look(&self) {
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

impl<D: SqlDatabase> Stores<D> {
    fn file(&self) -> Option<&SqliteFile> {
        self.inner.server.get()?.file.as_ref()
    }

    /// Returns an error if SQLite's file was removed or replaced. No statement of the stores runs until it is back.
    pub(crate) fn look_at_file(&self) -> Result<(), sqlx::Error> {
        self.file().inspect(|file| file.look()).map_or(Ok(()), SqliteFile::check)
    }

    /// Closes the connections to SQLite's file, except those of a pool that the application has created. The pools stay usable.
    pub(crate) async fn close_file(&self) {
        if self.file().is_some() {
            let readers = async {
                if self.inner.config.owns_pool {
                    close_connections(&self.inner.pool).await;
                }
            };
            // One that is still in use after that stays open.
            let _ = timeout(IN_USE_MAX, join(self.inner.lanes.handlers.close_connections(), readers)).await;
        }
    }

    /// Makes SQLite's file complete without its write-ahead log, which SQLite removes if no other connection is open.
    pub(crate) async fn flush_file(&self) {
        let Some(file) = self.file() else { return };
        let flushed = async {
            self.look_at_file()?; // the log would corrupt another file
            self.close_file().await;
            let mut connection = D::connect_options(&self.inner.pool.connect_options()).connect().await?;
            let rows = D::execute(&mut connection, CHECKPOINT.into_sql_str()).await?;
            connection.close().await?;
            if rows.last().is_some_and(|row| row.number(0) != 0) {
                return Err(unavailable("another connection is in a transaction"));
            }
            file.inode.store(UNKNOWN_INODE, Ordering::Relaxed); // a backup may be restored before the next node starts
            Ok::<_, sqlx::Error>(())
        };
        if let Err(error) = flushed.await {
            warn!(%error, "failed to empty SQLite's write-ahead log; do not copy the database without its -wal file");
        }
    }
}
