//! Leaves the file of a SQLite database complete when a node stops.
use std::time::Duration;

use futures_util::future::join;
use sqlx::{ConnectOptions as _, Connection as _, SqlSafeStr as _};
use tokio::time::timeout;
use tracing::warn;

use super::Stores;
use crate::{base::error::unavailable, database::SqlDatabase, pool::lane::close_connections};

/// The longest wait for connections that are in use.
const IN_USE_MAX: Duration = Duration::from_millis(500);
/// Moves the write-ahead log into the file, and empties it. The last row starts with 1 if another connection prevented that.
const CHECKPOINT: &str = "PRAGMA busy_timeout = 300; PRAGMA wal_checkpoint(TRUNCATE)";

impl<D: SqlDatabase> Stores<D> {
    /// Closes the connections to SQLite's file, except those of a pool that the application has created. The pools stay usable.
    pub(crate) async fn close_file(&self) {
        if self.inner.lanes.file().is_some() {
            let readers = async {
                if self.inner.lanes.config.owns_pool {
                    close_connections(&self.inner.pool).await;
                }
            };
            // One that is still in use after that stays open.
            let _ = timeout(IN_USE_MAX, join(self.inner.lanes.handlers.close_connections(), readers)).await;
        }
    }

    /// Makes SQLite's file complete without its write-ahead log, which SQLite removes if no other connection is open.
    pub(crate) async fn flush_file(&self) {
        let Some(file) = self.inner.lanes.file() else { return };
        let flushed = async {
            self.inner.lanes.look_at_file()?; // the log would corrupt another file
            self.close_file().await;
            let mut connection = D::connect_options(&self.inner.pool.connect_options()).connect().await?;
            let rows = D::execute(&mut connection, CHECKPOINT.into_sql_str()).await?;
            connection.close().await?;
            if rows.last().is_some_and(|row| row.number(0) != 0) {
                return Err(unavailable("another connection is in a transaction"));
            }
            file.forget(); // a backup may be restored before the next node starts
            Ok::<_, sqlx::Error>(())
        };
        if let Err(error) = flushed.await {
            warn!(%error, "failed to empty SQLite's write-ahead log; do not copy the database without its -wal file");
        }
    }
}
