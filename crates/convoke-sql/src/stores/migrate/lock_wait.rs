//! Waits for a migration's locks in short tries.
//!
//! In Postgres, a statement that waits for a table's lock holds up every later statement on that table.
use std::time::Duration;

use convoke_core::backend::backoff::Backoff;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use crate::{
    base::error::{LOCK_TIMEOUT, code_of},
    database::{SqlDatabase, no_response},
};

/// The longest time that one migration may take, including the wait for another node that is applying it.
pub(crate) const MIGRATION_TIMEOUT: Duration = Duration::from_secs(600);
/// The pauses between tries, in which the statements that waited behind the migration run.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
/// Half of the time for which the stores' own statements wait for a lock.
const SHORT_WAIT: &str = "SET LOCAL lock_timeout = 500;";
/// SQLite's codes for a file that another connection has locked.
const BUSY: [&str; 3] = ["5", "261", "517"];

/// The statements that start a migration's transaction. They take the lock that all migrations of a database share.
pub(crate) fn take_lock<D: SqlDatabase>() -> String {
    [D::DIALECT.plain_isolation, if D::SHARED { SHORT_WAIT } else { "" }, D::DIALECT.schema_lock].concat()
}

/// Repeats a migration's transaction while it fails to get a lock, for at most `within`.
pub(crate) async fn until_unlocked<D: SqlDatabase, T, F>(
    migration: &str,
    within: Duration,
    apply: impl Fn() -> F,
) -> Result<T, sqlx::Error>
where
    F: Future<Output = Result<T, sqlx::Error>>,
{
    let (began, mut backoff) = (Instant::now(), BACKOFF);
    loop {
        let error = match timeout_at(began + within, apply()).await {
            Ok(Err(error)) if code_of(&error) == LOCK_TIMEOUT || BUSY.contains(&&*code_of(&error)) => error,
            ended => return ended.unwrap_or_else(|_| Err(no_response::<D>())),
        };
        let pause = backoff.next_pause();
        if began.elapsed() + 2 * pause >= within {
            return Err(error);
        }
        let seconds = began.elapsed().as_secs();
        warn!(
            migration,
            seconds, "a migration is waiting for a lock that another transaction holds; retrying"
        );
        sleep(pause).await;
    }
}
