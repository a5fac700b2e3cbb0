//! Group commit for handlers on SQLite: those that wait for the writer run one after the other in one transaction.
//!
//! The application must enable it, because its other connections do not see the finished handlers' rows.
//!
//! Each runs in a savepoint, so its failure undoes only its own writes. A handler that has finished parks the open transaction for
//! the next one, and waits for the commit. Dropping the connection undoes the current handler, and commits the finished ones.
//!
//! A handler cannot be interrupted without running it again, so only handlers that were quick so far take part. They must also have
//! a claim. A rejection may rest on uncommitted rows, so it is stored only after they are committed. If they are lost, its handler
//! runs again.
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use convoke_core::{
    Context,
    backend::{store::ClaimKey, sync::Mutex},
};
use sqlx::SqlSafeStr as _;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep_until},
};
use tracing::warn;

use super::connection::LaneConnection;
use crate::{
    base::error::unavailable,
    database::{SqlDatabase, StoredRow, within},
};

/// How long a transaction takes more handlers after its first one has finished.
const GATHER_MAX: Duration = Duration::from_millis(20);
/// A handler that holds its transaction for longer is slow.
const QUICK_MAX: Duration = Duration::from_millis(100);
/// How long a slow handler commits alone. All handlers do so after a shared transaction was lost, or if the schema could lose one.
const ALONE_FOR: Duration = Duration::from_secs(60);

/// The outer savepoint undoes a handler. Releasing the inner one proves that the handler has not ended the transaction.
macro_rules! savepoints {
    () => {
        "SAVEPOINT convoke_handler; SAVEPOINT a_handler_must_not_end_its_transaction"
    };
}
/// Counts the parts of the schema through which one handler can fail or roll back the whole transaction.
const OPEN: &str = concat!(
    "SELECT count(*) FROM sqlite_schema WHERE sql LIKE '%INITIALLY%DEFERRED%' OR sql LIKE '%ROLLBACK%';
    PRAGMA schema_version; RELEASE a_handler_must_not_end_its_transaction; ",
    savepoints!()
);
const JOIN: &str = concat!("RELEASE convoke_handler; ", savepoints!());
/// Checks what a handler has done to its transaction, shared or not, before its outcome is written. It returns two rows.
macro_rules! verify {
    () => {
        "RELEASE a_handler_must_not_end_its_transaction; PRAGMA defer_foreign_keys; PRAGMA schema_version"
    };
}
pub(crate) use verify;
const UNDO: &str = "ROLLBACK TO convoke_handler";

/// Passes the writer's open transaction from one handler to the next.
pub(crate) struct SharedTransactions<D: SqlDatabase> {
    is_enabled: bool,
    parked: Arc<Mutex<Option<LaneConnection<D>>>>,
    /// The handlers that wait for the writer and may share a transaction.
    waiting: AtomicUsize,
    history: Arc<History>,
}

/// The times from which handlers may share a transaction.
#[derive(Default)]
struct History {
    /// A handler that has not had a transaction yet is missing.
    by_handler: Mutex<HashMap<Box<str>, Instant>>,
    all: Mutex<Option<Instant>>,
    /// One is enough: there is one writer, and no transaction is shared for a long time after a loss.
    seen_rows: watch::Sender<SeenRows>,
}

/// An attempt, by its claim's key and fence.
type Attempt = (ClaimKey, u64);

/// The state of the uncommitted rows that the latest attempt to leave a shared transaction has seen.
#[derive(Default)]
enum SeenRows {
    #[default]
    Committed,
    Committing(Attempt),
    Lost(Attempt),
}

/// The handlers of one transaction.
pub(crate) struct Group {
    /// Each is told of the commit. If it is dropped instead, its handler has to look up whether it was committed.
    finished: Vec<oneshot::Sender<()>>,
    /// True while the savepoint has the writes of a handler that has not finished.
    has_running: bool,
    /// The running handler, if it has seen the rows of finished ones.
    reader: Option<Attempt>,
    /// True if the running handler may have deferred a constraint. It must be the last one, so that a failed commit is its own.
    must_end: bool,
    gathers_until: Option<Instant>,
    schema_version: i64,
    history: Arc<History>,
}

/// Counts a waiting handler until it is dropped.
pub(crate) struct Waiting<'a>(&'a AtomicUsize);

/// Records how long a handler has held its transaction when it is dropped.
pub(crate) struct Stopwatch {
    handler: Box<str>,
    since: Instant,
    history: Arc<History>,
}

impl<D: SqlDatabase> SharedTransactions<D> {
    pub(crate) fn new(is_enabled: bool) -> Self {
        let is_enabled = is_enabled && D::ONE_WRITER;
        Self {
            is_enabled,
            parked: Arc::new(Mutex::new(None)),
            waiting: AtomicUsize::new(0),
            history: Arc::default(),
        }
    }

    /// Returns `None` if this handler has to commit alone.
    pub(crate) fn line_up(&self, cx: &Context) -> Option<Waiting<'_>> {
        let may_share = self.is_enabled && cx.fence().is_some() && self.history.allows(cx.handler());
        may_share.then(|| {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            Waiting(&self.waiting)
        })
    }

    pub(crate) fn stopwatch(&self, cx: &Context) -> Option<Stopwatch> {
        self.is_enabled.then(|| Stopwatch {
            handler: cx.handler().into(),
            since: Instant::now(),
            history: Arc::clone(&self.history),
        })
    }

    /// Prepares a transaction that has just begun for more handlers, if any are waiting.
    pub(crate) async fn open(&self, connection: &mut LaneConnection<D>) -> Result<(), sqlx::Error> {
        if self.waiting.load(Ordering::Relaxed) == 0 || self.history.is_paused() {
            return Ok(());
        }
        let [hazards, schema_version] = two_numbers(&execute(connection, OPEN).await?);
        if hazards > 0 {
            self.history.pause();
            return Ok(());
        }
        let (finished, history) = (Vec::new(), Arc::clone(&self.history));
        let group = Group {
            finished,
            has_running: true,
            reader: None,
            must_end: false,
            gathers_until: None,
            schema_version,
            history,
        };
        connection.group = Some(Box::new(group));
        Ok(())
    }

    pub(crate) fn has_parked(&self) -> bool {
        self.parked.lock().is_some()
    }

    /// Takes the parked transaction for the next handler.
    pub(crate) async fn join(&self, cx: &Context) -> Option<LaneConnection<D>> {
        let mut connection = self.parked.lock().take()?;
        execute(&mut connection, JOIN).await.ok()?; // the handler then begins its own, and gets its own error
        let group = connection.group.as_mut()?;
        (group.has_running, group.reader) = (true, cx.claim_key().cloned().zip(cx.fence()));
        Some(connection)
    }

    /// Returns `true` if this attempt has seen other handlers' rows that were never committed. Its outcome must not be stored.
    pub(crate) async fn saw_lost_rows(&self, key: &ClaimKey, fence: u64) -> bool {
        if !self.is_enabled {
            return false;
        }
        let is_this = |attempt: &Attempt| attempt.1 == fence && attempt.0 == *key;
        let mut seen_rows = self.history.seen_rows.subscribe();
        let settled =
            seen_rows.wait_for(|rows| !matches!(rows, SeenRows::Committing(of) if is_this(of))).await;
        matches!(settled.as_deref(), Ok(SeenRows::Lost(of)) if is_this(of))
    }

    /// Starts the commit of the parked transaction, because the next user of the writer cannot share it.
    pub(crate) fn end_parked(&self) {
        drop(self.parked.lock().take());
    }

    /// Runs [`verify!`].
    pub(crate) async fn verify(connection: &mut LaneConnection<D>) -> Result<(), sqlx::Error> {
        let mut rows = execute(connection, verify!()).await?;
        take_verification(connection, &mut rows);
        Ok(())
    }

    /// Returns when the handler's writes are committed, alone or with those of others.
    pub(crate) async fn commit(&self, mut connection: LaneConnection<D>) -> Result<(), sqlx::Error> {
        connection.stopwatch = None;
        let (finished, committed) = oneshot::channel();
        let lost = |_| unavailable("the transaction that this handler shared with others has ended early");
        let Some((mut connection, finished)) = self.park(connection, finished) else {
            return committed.await.map_err(lost);
        };
        let result = connection.commit().await;
        let result = connection.noted(result);
        // A failed commit is this handler's fault only if the others can commit without it.
        if let Some(group) = connection.group.as_mut().filter(|group| !group.finished.is_empty()) {
            group.finished.push(finished);
            drop(connection);
            committed.await.map_err(lost)?;
        }
        result
    }

    /// Leaves the transaction to the next handler. Returns its arguments if it has to be committed now.
    fn park(
        &self,
        mut connection: LaneConnection<D>,
        finished: oneshot::Sender<()>,
    ) -> Option<(LaneConnection<D>, oneshot::Sender<()>)> {
        // The time is read under the lock, so that nothing is parked after the timer has looked.
        let mut parked = self.parked.lock();
        let now = Instant::now();
        let Some(group) = connection.group.as_mut().filter(|group| {
            let is_late = group.gathers_until.is_some_and(|until| now >= until);
            !group.must_end && !is_late && self.waiting.load(Ordering::Relaxed) > 0
        }) else {
            return Some((connection, finished));
        };
        group.finished.push(finished);
        (group.has_running, group.reader) = (false, None);
        if group.gathers_until.is_none() {
            let (until, parked) = (*group.gathers_until.insert(now + GATHER_MAX), Arc::clone(&self.parked));
            // The waiting handlers may give up.
            tokio::spawn(async move {
                sleep_until(until).await;
                let is_due = |group: &Group| group.gathers_until == Some(until);
                drop(parked.lock().take_if(|connection| connection.group.as_deref().is_some_and(is_due)));
            });
        }
        let turns = std::mem::take(&mut connection.handler_turns);
        *parked = Some(connection);
        drop((parked, turns));
        None
    }
}

impl Group {
    pub(crate) fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    /// Tells the finished handlers that they are committed.
    pub(crate) fn note_commit(&mut self) {
        for finished in self.finished.drain(..) {
            let _ = finished.send(()); // its caller may have given up
        }
    }

    /// Undoes the running handler, and commits the finished ones in a new task.
    pub(crate) fn end<D: SqlDatabase>(self: Box<Self>, connection: LaneConnection<D>) {
        if let Some(reader) = &self.reader {
            self.history.seen_rows.send_replace(SeenRows::Committing(reader.clone()));
        }
        tokio::spawn(self.commit_finished(connection));
    }

    async fn commit_finished<D: SqlDatabase>(mut self: Box<Self>, mut connection: LaneConnection<D>) {
        let committed = async {
            if self.has_running {
                // The handler may have left a statement running. If that is a write, the whole transaction is lost.
                connection.lane.interrupt().set(true);
                execute(&mut connection, UNDO).await?;
                connection.lane.interrupt().set(false);
            }
            within::<D, _>(connection.commit()).await
        };
        let committed = committed.await;
        if let Some(reader) = self.reader.take() {
            let rows = if committed.is_ok() { SeenRows::Committed } else { SeenRows::Lost(reader) };
            self.history.seen_rows.send_replace(rows);
        }
        match connection.noted(committed) {
            Ok(()) => self.note_commit(),
            Err(error) => {
                self.history.pause();
                let handlers = self.finished.len();
                warn!(%error, handlers, "failed to commit handlers together; those that were rolled back run again alone");
            }
        }
    }
}

impl History {
    fn allows(&self, handler: &str) -> bool {
        !self.is_paused() && self.by_handler.lock().get(handler).is_some_and(|from| *from <= Instant::now())
    }

    fn is_paused(&self) -> bool {
        self.all.lock().is_some_and(|from| Instant::now() < from)
    }

    fn pause(&self) {
        *self.all.lock() = Some(Instant::now() + ALONE_FOR);
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        let (handler, now) = (std::mem::take(&mut self.handler), Instant::now());
        let mut by_handler = self.history.by_handler.lock();
        let from = by_handler.entry(handler).or_insert(now);
        if now - self.since > QUICK_MAX {
            *from = now + ALONE_FOR;
        }
    }
}

/// Removes the rows of [`verify!`] from the front of a result.
pub(crate) fn take_verification<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    rows: &mut Vec<StoredRow>,
) {
    if let Some(group) = &mut connection.group {
        let [defers, schema_version] = two_numbers(rows);
        group.must_end = defers != 0 || schema_version != group.schema_version;
    }
    rows.drain(..rows.len().min(2));
}

async fn execute<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    sql: &'static str,
) -> Result<Vec<StoredRow>, sqlx::Error> {
    let rows = within::<D, _>(D::execute(connection, sql.into_sql_str())).await;
    connection.noted(rows)
}

fn two_numbers(rows: &[StoredRow]) -> [i64; 2] {
    [0, 1].map(|at| rows.get(at).map_or(0, |row| row.number(0)))
}
