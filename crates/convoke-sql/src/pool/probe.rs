//! The health check: a synced write on a connection that no other work uses.
//!
//! One probe runs at a time, and its result is shared. Frequent health requests therefore cost at most two writes a second.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use convoke_core::{
    backend::{format::NewerFormat, store::StoreError, sync::Mutex},
    health::{Finding, Severity},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tracing::warn;
use uuid::Uuid;

use super::{
    Lanes,
    lane::{Access, close_connections},
};
use crate::{
    base::{
        error::{Error, outdated, store_error, unavailable},
        statement::Statement,
    },
    database::{
        Durability, SqlDatabase, SqlValue,
        check::{SCHEMA_VERSION, examine, newer_schema},
        sqlite_file::SqliteFile,
        within,
    },
};

/// The age at which a result is refreshed.
const REFRESH_AFTER: Duration = Duration::from_millis(500);
/// The age up to which a result is returned while it is being refreshed. It hides one slow sync of the disk.
const VALID_FOR: Duration = Duration::from_millis(1500);
/// How long the probe's row outlives the last probe.
const RETENTION: Duration = Duration::from_secs(120);
/// How long a check after a rejected write counts. It is longer than the pause before the handler runs again.
const WRITABLE_FOR: Duration = Duration::from_secs(10);

static WRITE: Statement = Statement::new(
    "INSERT INTO convoke_calls (call, keep_until) VALUES ($1, {now} + $2)
    ON CONFLICT (call) DO UPDATE SET keep_until = excluded.keep_until RETURNING keep_until",
);
static OLDEST_VERSION: Statement = Statement::new("SELECT version FROM convoke_schema WHERE id = 1");

/// The health probe of one node's stores.
pub(crate) struct Probe {
    /// The key of the row that it writes.
    row: Uuid,
    state: watch::Sender<ProbeState>,
    /// The oldest version that can run on the tables, as it was last read.
    oldest_version: AtomicI64,
    /// True while the check after a handler's rejected write is running.
    is_rechecking: AtomicBool,
    /// The end of the latest such check, if the database was writable.
    writable_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct ProbeState {
    is_running: bool,
    /// The end of the latest probe.
    ended: Option<Instant>,
    /// The error of the latest probe.
    problem: Option<String>,
}

impl Probe {
    pub(crate) fn new() -> Self {
        Self {
            row: Uuid::now_v7(),
            state: watch::Sender::default(),
            oldest_version: SCHEMA_VERSION.into(),
            is_rechecking: false.into(),
            writable_at: Mutex::default(),
        }
    }

    fn check_schema(&self) -> Result<(), NewerFormat> {
        newer_schema(self.oldest_version.load(Ordering::Relaxed)).map_or(Ok(()), Err)
    }
}

impl<D: SqlDatabase> Lanes<D> {
    /// Returns an error unless the database has passed its checks and has just stored a write.
    pub(crate) async fn probe(self: &Arc<Self>) -> Result<(), StoreError> {
        let problem = self.problem().await;
        self.probe.check_schema()?;
        problem.map_or(Ok(()), |problem| Err(StoreError::unavailable(problem)))
    }

    /// Judges a handler's statement that was rejected as read-only or for lack of room, and starts a check for the next one.
    /// Returns `false` if the previous check found the database writable, as it does if the handler itself is the cause.
    pub(crate) fn may_reject_writes(self: &Arc<Self>, is_read_only: bool) -> bool {
        let writable_at = *self.probe.writable_at.lock();
        if !self.probe.is_rechecking.swap(true, Ordering::Relaxed) {
            tokio::spawn(Arc::clone(self).recheck(is_read_only));
        }
        writable_at.is_none_or(|at| at.elapsed() > WRITABLE_FOR)
    }

    async fn recheck(self: Arc<Self>, is_read_only: bool) {
        let is_writable = self.checked().await.is_ok() && self.write_probe().await.is_ok();
        // A connection can stay read-only after the database has recovered. The rejected one may not be idle yet.
        if is_read_only {
            let _ = timeout(D::ANSWER_TIMEOUT, close_connections(&self.pool)).await; // the next check gets the busy ones
        }
        *self.probe.writable_at.lock() = is_writable.then(Instant::now);
        sleep(REFRESH_AFTER).await;
        self.probe.is_rechecking.store(false, Ordering::Relaxed);
    }

    /// Waits until the database has passed its checks. No statement may run before, because a pooler could mix statements up.
    pub(crate) async fn checked(self: &Arc<Self>) -> Result<(), StoreError> {
        if let Some(server) = self.server.get() {
            server.file.as_ref().map_or(Ok(()), SqliteFile::check).map_err(store_error)?;
            return Ok(self.probe.check_schema()?);
        }
        let problem = Box::pin(within::<D, _>(async { Ok(self.problem().await) })).await;
        let problem = problem.map_err(store_error)?.filter(|_| self.server.get().is_none());
        problem.map_or(Ok(()), |problem| Err(store_error(unavailable(&problem))))
    }

    /// Checks the database, unless it has already passed.
    pub(crate) async fn vet(&self) -> Result<(), Error> {
        if self.server.get().is_some() {
            return Ok(());
        }
        let examined = examine(&self.pool, &self.config).await?;
        if let Some(refusal) = Finding::refusal(&examined.findings) {
            return Err(Error::unprepared(refusal));
        }
        for warning in examined.findings.iter().filter(|finding| finding.severity == Severity::Warning) {
            warn!("{warning}");
        }
        self.server.get_or_init(|| examined.server);
        Ok(())
    }

    async fn problem(self: &Arc<Self>) -> Option<String> {
        let probe = &self.probe;
        let (mut starts, mut is_valid) = (false, false);
        probe.state.send_if_modified(|state| {
            let age = state.ended.map_or(Duration::MAX, |ended| ended.elapsed());
            (starts, is_valid) = (!state.is_running && age >= REFRESH_AFTER, age < VALID_FOR);
            state.is_running |= starts;
            false
        });
        if starts {
            tokio::spawn(Arc::clone(self).run_probe()); // a caller's timeout must not cancel it
        }
        let mut states = probe.state.subscribe();
        states.wait_for(|state| is_valid || !state.is_running).await.ok()?.problem.clone()
    }

    async fn run_probe(self: Arc<Self>) {
        let problem = match self.vet().await {
            Ok(()) => self
                .write_probe()
                .await
                .err()
                .map(|error| Error::of("failed to write to the database", error).to_string()),
            Err(error) => Some(error.to_string()),
        };
        self.probe.state.send_replace(ProbeState { is_running: false, ended: Some(Instant::now()), problem });
    }

    /// Reads whether a newer release has changed the tables incompatibly. If so, no further statement runs.
    pub(crate) async fn read_oldest_version(&self) -> Result<(), sqlx::Error> {
        if self.server.get().is_some()
            && let Some(row) = self.health.run(Access::Read, None, &OLDEST_VERSION, &[]).await?.first()
        {
            self.probe.oldest_version.store(row.number(0), Ordering::Relaxed);
        }
        Ok(())
    }

    async fn write_probe(&self) -> Result<(), sqlx::Error> {
        self.look_at_file()?;
        self.read_oldest_version().await?;
        self.probe.check_schema().map_err(outdated)?;
        let values = [SqlValue::Bytes(self.probe.row.as_bytes()), SqlValue::millis(RETENTION)];
        self.health.run(Access::Write(Durability::Synced), None, &WRITE, &values).await.map(drop)
    }
}
