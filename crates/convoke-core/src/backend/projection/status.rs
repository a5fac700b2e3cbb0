//! Inspecting and repairing the projections of a service.
use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{BROKER_MARK, KEEPER, KeptEvent, Place, ProjectionKey, ProjectionRecord, ProjectionStore};
use crate::{
    backend::{
        scopes,
        store::{StoreError, StoreErrorKind},
    },
    base::clock::{millis, unix_ms},
};

/// How often a change is tried while the projection's node changes the record.
const CHANGE_TRIES: u32 = 32;
/// The ID of the row named [`BROKER_MARK`]. It is fixed, so that a history has one such row.
const BROKER_MARK_ID: Uuid = Uuid::from_u128(0x5c0e_7d41_93ab_4f26_8b17_e2a4_60d9_c3f5);

/// Lists and repairs the projections of one service. It needs no running node.
#[derive(Clone)]
pub struct ProjectionAdmin {
    store: Arc<dyn ProjectionStore>,
    scope: String,
    /// The error with which every call fails, if its user is no operator.
    allowed: Result<(), String>,
}

/// The state of a projection, as its last writer recorded it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProjectionStatus {
    /// The projection's name. `history:` and a wire name is the projection that `App::keeps` adds for that event.
    pub name: String,
    /// The wire names of its events.
    pub events: Vec<String>,
    /// The epoch of `position`.
    pub epoch: u64,
    /// The sequence number up to which every event is applied.
    pub position: u64,
    /// The newest sequence number that the writer knew. With `position`, it gives the progress of a rebuild.
    pub end: u64,
    /// The number of events that were applied.
    pub applied: u64,
    /// The number of events and gaps that were skipped.
    pub skipped: u64,
    /// True once the projection has reached the end of the stream for the first time.
    pub has_caught_up: bool,
    /// The age of the oldest event that is known to wait, in milliseconds. If the projection has stalled, it is at least the
    /// age of its record.
    pub lag_ms: u64,
    /// The reason why the projection has stopped.
    pub error: Option<String>,
    /// True if it has stopped at a gap in the stream, which no fix of its handlers can close.
    #[serde(default)]
    pub is_at_gap: bool,
    /// The reason why it may lack events, until an operator [accepts](ProjectionAdmin::accept) that.
    #[serde(default)]
    pub incomplete: Option<String>,
    /// The node that wrote the record.
    pub node: String,
    /// When it did, in milliseconds since 1970.
    pub updated_unix_ms: u64,
}

impl ProjectionStatus {
    /// A writer updates its record at least three times in this period, even if it is idle. An older record means that the
    /// writer is blocked, or that no node runs the projection.
    pub const STALLED_AFTER: Duration = Duration::from_secs(10);

    pub(crate) fn of(name: &str, record: &ProjectionRecord) -> Self {
        let age = |since| unix_ms().saturating_sub(since);
        let stalled =
            Some(age(record.updated)).filter(|age| record.updated > 0 && *age > millis(Self::STALLED_AFTER));
        Self {
            name: name.to_owned(),
            events: record.events.clone(),
            epoch: record.position.epoch,
            position: record.position.sequence,
            end: record.end.max(record.position.sequence),
            applied: record.applied,
            skipped: record.skipped,
            has_caught_up: record.has_caught_up,
            lag_ms: record.behind_since.map(age).max(stalled).unwrap_or(0),
            error: record.obstacle.as_ref().map(|obstacle| obstacle.problem.clone()),
            is_at_gap: record.obstacle.as_ref().is_some_and(|obstacle| obstacle.is_gap),
            incomplete: if name.starts_with(KEEPER) {
                record.incomplete_history()
            } else {
                record.incomplete.clone()
            },
            node: record.node.clone(),
            updated_unix_ms: record.updated,
        }
    }
}

impl ProjectionAdmin {
    /// Creates a handle for the projections of this service.
    pub fn new(store: Arc<dyn ProjectionStore>, namespace: &str, service: &str) -> Self {
        Self { store, scope: scopes::service(namespace, service), allowed: Ok(()) }
    }

    pub(crate) fn allowed(self, allowed: Result<(), String>) -> Self {
        Self { allowed, ..self }
    }

    /// Returns all projections by name, including versions that no node runs any more.
    ///
    /// # Errors
    /// Returns an error if the store does not respond, or a record is unreadable.
    pub async fn list(&self) -> Result<Vec<ProjectionStatus>, StoreError> {
        self.allowed.clone().map_err(StoreError::refused)?;
        let stored = self.store.list(&self.scope).await?;
        stored
            .iter()
            .map(|one| Ok(ProjectionStatus::of(&one.name, &ProjectionRecord::decode(one)?)))
            .collect()
    }

    /// Moves a stopped projection past the event or gap that stopped it, and returns the error that it had.
    ///
    /// If the stream was restored or replaced, it continues with the events that were stored after those it has applied.
    ///
    /// Other versions of the projection, whose names differ only in a suffix such as `.v2`, then skip the event too if they
    /// fail to apply it. Returns `None`, and changes nothing, if the projection has not stopped.
    ///
    /// # Errors
    /// Returns `Refused` if there is no such projection, and `Unavailable` if the store does not respond.
    pub async fn skip(&self, name: &str) -> Result<Option<String>, StoreError> {
        let mut target = None;
        self.change(name, |record| {
            // A retry must not skip a later event than the first try saw.
            let is_same = *target.get_or_insert(record.position) == record.position;
            let obstacle = record.obstacle.take().filter(|_| is_same)?;
            record.skip(&obstacle);
            Some(obstacle.problem)
        })
        .await
    }

    /// Ends the reports that a projection is incomplete, and returns their reason. Its tables do not change.
    ///
    /// For the name of a history, later rebuilds count as complete too. Returns `None`, and changes nothing, if the projection
    /// is not incomplete.
    ///
    /// # Errors
    /// Returns `Refused` if there is no such projection, `Conflict` if its writer is too busy, and `Unavailable` if the store does
    /// not respond.
    pub async fn accept(&self, name: &str) -> Result<Option<String>, StoreError> {
        self.change(name, |record| {
            let reason = ProjectionStatus::of(name, record).incomplete?;
            (record.incomplete, record.accepted) = (None, Some(record.skipped));
            Some(reason)
        })
        .await
    }

    /// Stores what `change` makes of a record, unless it returns `None`.
    async fn change(
        &self,
        name: &str,
        mut change: impl FnMut(&mut ProjectionRecord) -> Option<String>,
    ) -> Result<Option<String>, StoreError> {
        self.allowed.clone().map_err(StoreError::refused)?;
        let key = ProjectionKey::new(&self.scope, name);
        for _ in 0..CHANGE_TRIES {
            let Some(stored) = self.store.load(&key).await? else {
                return Err(StoreError::refused(format!("the service has no projection `{name}`")));
            };
            let mut record = ProjectionRecord::decode(&stored)?;
            let Some(problem) = change(&mut record) else { return Ok(None) };
            match self.store.save(&key, &record.encode(), Some(stored.version)).await {
                Err(error) if error.kind() == StoreErrorKind::Conflict => {}
                saved => return saved.map(|_| Some(problem)),
            }
        }
        Err(StoreError::conflict())
    }

    /// Removes the record of a version that no node runs any more. Returns `false` if there was none.
    ///
    /// It does not touch your tables. A node that starts with this name afterwards applies every event again. A node
    /// that is running it stops the projection instead.
    ///
    /// # Errors
    /// Returns an error if the store does not respond, or if a newer release wrote the record.
    pub async fn forget(&self, name: &str) -> Result<bool, StoreError> {
        self.allowed.clone().map_err(StoreError::refused)?;
        let key = ProjectionKey::new(&self.scope, name);
        let stored = self.store.load(&key).await?;
        stored.as_ref().map(ProjectionRecord::check_format).transpose()?;
        // The record may be the last sign that the service has had events which a node without a broker cannot read.
        if stored.as_ref().is_some_and(ProjectionRecord::follows_a_stream) {
            let (unnumbered, now) = (Place::default().into(), SystemTime::now());
            let mark = KeptEvent::new(unnumbered, BROKER_MARK_ID, BROKER_MARK.into(), now, "{}".into());
            self.store.append(&self.scope, &[mark]).await?;
        }
        self.store.remove(&key).await
    }
}

impl fmt::Debug for ProjectionAdmin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProjectionAdmin").field("scope", &self.scope).finish_non_exhaustive()
    }
}
