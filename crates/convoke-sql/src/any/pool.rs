//! Creates the pool of a [`Database`](super::Database) from its URL. No error shows the URL, which may hold a password.
use std::time::Duration;

use sqlx::{Pool, pool::PoolOptions};

#[cfg(feature = "postgres")]
use super::client_check::ClientCheck;
use crate::{base::error::Error, database::SqlDatabase};

/// The longest time that a query waits for a connection. It is shorter than a caller's attempt, so that the caller learns why.
const ACQUIRE_TIMEOUT: Duration = Duration::from_millis(2500);

fn of_size<D: SqlDatabase>(size: u32) -> PoolOptions<D> {
    PoolOptions::new().max_connections(size.max(1)).acquire_timeout(ACQUIRE_TIMEOUT)
}

#[cfg(feature = "postgres")]
pub(super) fn postgres(url: &str, size: u32) -> Result<(Pool<sqlx::Postgres>, ClientCheck), Error> {
    use sqlx::Connection as _;

    use crate::database::postgres::{CLOSE_IDLE_AFTER, TRUSTED_IDLE};

    crate::base::url::check_single_host(url)?;
    let options = url.parse().map_err(|_| {
        Error::refused(
            "the database URL is malformed: write postgres://user:password@host:5432/name, and percent-encode \
             special characters in the password",
        )
    })?;
    let client_check = ClientCheck::default();
    let pool = client_check.add_hooks(of_size(size)).idle_timeout(CLOSE_IDLE_AFTER);
    // sqlx pings a connection when it returns to the pool, so a second ping soon after would only cost a round trip.
    let pool = pool.test_before_acquire(false).before_acquire(|connection, metadata| {
        Box::pin(async move { Ok(metadata.idle_for < TRUSTED_IDLE || connection.ping().await.is_ok()) })
    });
    Ok((pool.connect_lazy_with(options), client_check))
}

#[cfg(feature = "sqlite")]
pub(super) async fn sqlite(url: &str, size: u32) -> Result<Pool<sqlx::Sqlite>, Error> {
    use sqlx::{
        ConnectOptions as _, Connection as _,
        sqlite::{SqliteConnectOptions, SqliteJournalMode},
    };

    let malformed = || Error::refused("the database URL is malformed: write sqlite://path/to/file.db");
    let options: SqliteConnectOptions = url.parse().map_err(|_| malformed())?;
    let file = options.get_filename();
    if file.as_os_str().is_empty() {
        return Err(malformed());
    }
    // The stores have their own connection, and the data would vanish whenever all connections are idle for long.
    if url.contains(":memory:") || url.contains("mode=memory") {
        return Err(Error::refused("an in-memory SQLite database is not supported: name a file in the URL"));
    }
    if let Some(folder) = file.parent().filter(|folder| !folder.as_os_str().is_empty() && !folder.is_dir()) {
        return Err(Error::refused(format!("the folder {folder:?} of the SQLite database does not exist")));
    }
    check_sqlite_log(url)?;
    // Only this connection may create the file. A later one would replace a file that was moved away, and empty its log.
    let create = async { options.clone().create_if_missing(true).connect().await?.close().await };
    create.await.map_err(|error| Error::of("failed to open the SQLite database", error))?;
    let options = options.create_if_missing(false).journal_mode(SqliteJournalMode::Wal);
    // A file's connection needs no test, and making a statement interruptible takes that test's time instead.
    Ok(of_size(size).test_before_acquire(false).connect_lazy_with(options))
}

/// Returns an error if opening the SQLite database at this URL would corrupt it.
#[cfg(feature = "sqlite")]
#[doc(hidden)]
pub fn check_sqlite_log(url: &str) -> Result<(), Error> {
    let options = url.parse::<sqlx::sqlite::SqliteConnectOptions>();
    let Ok(file) = options.as_ref().map(|options| options.get_filename()) else { return Ok(()) };
    if has_foreign_log(file).unwrap_or(false) {
        return Err(Error::refused(format!(
            "the SQLite database {file:?} was replaced, and the write-ahead log of the old one would corrupt it: if you have \
             restored a backup, delete the -wal and -shm files next to it"
        )));
    }
    Ok(())
}

/// Returns `true` if a write-ahead log has pages although the file is not in WAL mode, as a backup by `VACUUM INTO` is not.
#[cfg(feature = "sqlite")]
fn has_foreign_log(file: &std::path::Path) -> std::io::Result<bool> {
    use std::{fs, io::Read as _, mem::ManuallyDrop};

    let mut log = fs::canonicalize(file)?.into_os_string();
    log.push("-wal");
    if fs::metadata(log)?.len() == 0 {
        return Ok(false);
    }
    // Closing the file would release the locks of this process's other connections to it.
    let (mut file, mut header) = (ManuallyDrop::new(fs::File::open(file)?), [0; 20]);
    file.read_exact(&mut header)?;
    Ok(header[18..] == [1, 1]) // the versions for writing and reading, which are 2 in WAL mode
}
