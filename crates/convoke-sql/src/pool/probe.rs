//! The health check: a synced write on a connection that no other work uses.
//!
//! One probe runs at a time, and its result is shared. Frequent health requests therefore cost at most two writes a second.
use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use convoke_core::backend::{format::NewerFormat, store::StoreError};
use tokio::{sync::watch, time::Instant};
use uuid::Uuid;

use crate::{
    Error, Stores,
    check::{SCHEMA_VERSION, newer_schema},
    connection::within,
    database::{Durability, SqlDatabase, SqlValue},
    error::{outdated, unavailable},
    lane::Access,
    sqlite_file::SqliteFile,
    statement::Statement,
};

/// The age at which a result is refreshed.
const REFRESH_AFTER: Duration = Duration::from_millis(500);
/// The age up to which a result is returned while it is being refreshed. It hides one slow sync of the disk.
const VALID_FOR: Duration = Duration::from_millis(1500);
/// How long the probe's row outlives the last probe.
const RETENTION: Duration = Duration::from_secs(120);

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
        Self { row: Uuid::now_v7(), state: watch::Sender::default(), oldest_version: SCHEMA_VERSION.into() }
    }

    fn check_schema(&self) -> Result<(), NewerFormat> {
        newer_schema(self.oldest_version.load(Ordering::Relaxed)).map_or(Ok(()), Err)
    }
}

impl<D: SqlDatabase> Stores<D> {
    /// Returns an error unless the database has passed its checks and has just stored a write.
    pub(crate) async fn probe(&self) -> Result<(), StoreError> {
        let problem = self.problem().await;
        self.inner.probe.check_schema()?;
        problem.map_or(Ok(()), |problem| Err(StoreError::unavailable(problem)))
    }

    /// Waits until the database has passed its checks. No statement may run before, because a pooler could mix statements up.
    pub(crate) async fn checked(&self) -> Result<(), sqlx::Error> {
        if let Some(server) = self.inner.server.get() {
            server.file.as_ref().map_or(Ok(()), SqliteFile::check)?;
            return self.inner.probe.check_schema().map_err(outdated);
        }
        let problem = Box::pin(within::<D, _>(async { Ok(self.problem().await) })).await?;
        problem
            .filter(|_| self.inner.server.get().is_none())
            .map_or(Ok(()), |problem| Err(unavailable(&problem)))
    }

    async fn problem(&self) -> Option<String> {
        let probe = &self.inner.probe;
        let (mut starts, mut is_valid) = (false, false);
        probe.state.send_if_modified(|state| {
            let age = state.ended.map_or(Duration::MAX, |ended| ended.elapsed());
            (starts, is_valid) = (!state.is_running && age >= REFRESH_AFTER, age < VALID_FOR);
            state.is_running |= starts;
            false
        });
        if starts {
            tokio::spawn(self.clone().run_probe()); // a caller's timeout must not cancel it
        }
        let mut states = probe.state.subscribe();
        states.wait_for(|state| is_valid || !state.is_running).await.ok()?.problem.clone()
    }

    async fn run_probe(self) {
        let problem = match self.vet().await {
            Ok(()) => self
                .write_probe()
                .await
                .err()
                .map(|error| Error::of("failed to write to the database", error).to_string()),
            Err(error) => Some(error.to_string()),
        };
        self.inner.probe.state.send_replace(ProbeState {
            is_running: false,
            ended: Some(Instant::now()),
            problem,
        });
    }

    /// Reads whether a newer release has changed the tables incompatibly. If so, no further statement runs.
    pub(crate) async fn read_oldest_version(&self) -> Result<(), sqlx::Error> {
        if self.inner.server.get().is_some()
            && let Some(row) =
                self.inner.lanes.health.run(Access::Read, None, &OLDEST_VERSION, &[]).await?.first()
        {
            self.inner.probe.oldest_version.store(row.number(0), Ordering::Relaxed);
        }
        Ok(())
    }

    async fn write_probe(&self) -> Result<(), sqlx::Error> {
        self.look_at_file()?;
        self.read_oldest_version().await?;
        self.inner.probe.check_schema().map_err(outdated)?;
        let values = [SqlValue::Bytes(self.inner.probe.row.as_bytes()), SqlValue::millis(RETENTION)];
        self.inner.lanes.health.run(Access::Write(Durability::Synced), None, &WRITE, &values).await.map(drop)
    }
}
