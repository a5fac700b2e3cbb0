//! Group commit on Postgres: calls of one kind that wait at the same time share one statement.
//!
//! They so share one round trip and one sync of the disk, and a slow database gets larger batches instead of a longer queue.
//!
//! A batch skips a call whose row is locked, because waiting for it would hold up the others. A caller that gets no rows from its
//! batch runs its statement alone, and so gets its own error. Running a call twice must be harmless.
use std::{iter, sync::Arc, time::Duration};

use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::timeout,
};
use tracing::debug;

use super::{
    connection::LaneConnection,
    lane::{Access, Lane, queue_deadline},
    turns::Turn,
};
use crate::{
    base::statement::Statement,
    database::{Durability, SqlColumn, SqlDatabase, StoredRow, within},
};

/// The most calls in a batch, and in the queue before it.
const BATCH_MAX: usize = 128;
/// The longest time that a batch waits for the one before it, if batches may overlap.
const OVERLAP_AFTER: Duration = Duration::from_millis(25);

/// A call that can share a statement with others of its kind.
pub(crate) trait Batched: Sized + Send + Sync + 'static {
    /// True if a batch may start on another connection while the one before it is slow.
    const MAY_OVERLAP: bool;

    /// The statement for a batch. The first column of each row is the position of its call, counted from 1.
    ///
    /// It reads each array as `(SELECT $1)`. If Postgres saw their lengths, it would plan the statement again for each batch.
    fn statement() -> &'static Statement;
    /// The parameters of the statement.
    fn columns(batch: &[Self]) -> Vec<SqlColumn<'_>>;
    /// A batch is synced if one of its calls is.
    fn durability(&self) -> Durability;
}

/// A call, and the channel for its rows.
type Queued<T> = (T, oneshot::Sender<Vec<StoredRow>>);

/// The calls that wait for the next batch. Its task ends when it is dropped.
pub(crate) struct BatchQueue<T> {
    queue: mpsc::Sender<Queued<T>>,
    /// Its one permit belongs to the statement that the next batch waits for.
    running: Arc<Semaphore>,
    wait_max: Duration,
}

impl<T: Batched> BatchQueue<T> {
    /// Starts a queue whose callers wait for at most `wait_max`, because the connection of their batch may be dead.
    pub(crate) fn start<D: SqlDatabase>(lane: &Lane<D>, wait_max: Duration) -> Self {
        let ((queue, queued), running) = (mpsc::channel(BATCH_MAX), Arc::new(Semaphore::new(1)));
        // A lane that groups all statements itself leaves this queue closed.
        if !lane.shares_writes() {
            tokio::spawn(run_batches(lane.clone(), queued, Arc::clone(&running)));
        }
        Self { queue, running, wait_max }
    }

    /// Returns a turn if no other call is running. The caller then runs its own statement, which is faster than a batch of one.
    /// Later calls form a batch until the turn is dropped. If the queue is closed, every caller runs its own statement.
    pub(crate) fn lone_turn(&self) -> Option<Turn> {
        if self.queue.is_closed() {
            Some(None)
        } else {
            Arc::clone(&self.running).try_acquire_owned().ok().map(Some)
        }
    }

    /// Returns the rows of this call when its batch has committed. If there are none, the call may or may not have taken effect.
    pub(crate) async fn run(&self, call: T) -> Vec<StoredRow> {
        let (caller, rows) = oneshot::channel();
        let rows = async {
            self.queue.send((call, caller)).await.ok()?;
            rows.await.ok()
        };
        timeout(self.wait_max, rows).await.ok().flatten().unwrap_or_default()
    }
}

/// Runs one batch after the other. Each has the calls that came while the one before was running.
async fn run_batches<D: SqlDatabase, T: Batched>(
    lane: Lane<D>,
    mut queue: mpsc::Receiver<Queued<T>>,
    running: Arc<Semaphore>,
) {
    while let Some(first) = queue.recv().await {
        let turn = timeout(OVERLAP_AFTER, Arc::clone(&running).acquire_owned()).await;
        let connection = lane.acquire(queue_deadline::<D>()).await;
        // The wait for the connection may have been long.
        let queued = iter::once(first).chain(iter::from_fn(|| queue.try_recv().ok()));
        let (calls, callers): (Vec<_>, Vec<_>) =
            queued.filter(|(_, caller)| !caller.is_closed()).take(BATCH_MAX).unzip();
        if calls.is_empty() {
            continue;
        }
        let batch = async move {
            match async { run_batch(connection?, &calls).await }.await {
                Ok(rows) => hand_out(rows, callers),
                Err(error) => debug!(%error, "failed to run a batch of statements; running them one by one"),
            }
            drop(turn);
        };
        if T::MAY_OVERLAP {
            tokio::spawn(batch);
        } else {
            batch.await;
        }
    }
}

async fn run_batch<D: SqlDatabase, T: Batched>(
    mut connection: LaneConnection<D>,
    calls: &[T],
) -> Result<Vec<StoredRow>, sqlx::Error> {
    let is_synced = calls.iter().any(|call| call.durability() == Durability::Synced);
    let access = Access::Write(if is_synced { Durability::Synced } else { Durability::Async });
    connection.begin_if_needed(access).await?;
    let rows = within::<D, _>(async {
        let text = access.text_of::<D>(T::statement());
        let rows = D::fetch_batch(&mut connection, text, T::columns(calls)).await?;
        connection.commit().await.map(|()| rows)
    });
    let rows = rows.await;
    connection.noted(rows)
}

fn hand_out(rows: Vec<StoredRow>, callers: Vec<oneshot::Sender<Vec<StoredRow>>>) {
    let mut by_call: Vec<_> = callers.iter().map(|_| Vec::new()).collect();
    for mut row in rows {
        if let Some(own) =
            usize::try_from(row.take_first_number() - 1).ok().and_then(|at| by_call.get_mut(at))
        {
            own.push(row);
        }
    }
    for (caller, rows) in callers.into_iter().zip(by_call) {
        let _ = caller.send(rows); // the caller may have given up
    }
}

#[cfg(test)]
mod tests {
    use convoke_core::backend::store::{ClaimHolder, ClaimKey};
    use futures_util::future::join_all;
    use tokio::time::Instant;

    use super::*;
    use crate::records::claim_updates::{ClaimChange, ClaimUpdate, OUTCOME_WAIT_MAX};

    #[tokio::test(start_paused = true)]
    async fn outcomes_give_up_on_a_batch_that_hangs_also_when_the_queue_is_full() {
        let ((queue, _never_read), began) = (mpsc::channel(BATCH_MAX), Instant::now());
        let queue = BatchQueue { queue, running: Arc::new(Semaphore::new(1)), wait_max: OUTCOME_WAIT_MAX };
        let updates = (0..=BATCH_MAX).map(|number| ClaimUpdate {
            key: ClaimKey { scope: "hangs".into(), key: number.to_string() },
            holder: ClaimHolder { owner: uuid::Uuid::nil(), fence: 1 },
            change: ClaimChange::Release,
            retention: Duration::MAX,
        });
        assert_eq!(join_all(updates.map(|update| queue.try_store(update))).await, [false; BATCH_MAX + 1]);
        assert_eq!(began.elapsed(), OUTCOME_WAIT_MAX);
    }
}
