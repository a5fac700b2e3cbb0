//! The store of projections: their positions, the IDs of applied events, and the history of kept events.
mod record;
mod status;

use std::{
    any::Any,
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use uuid::Uuid;

use super::{store::StoreError, transport::Position};
use crate::BoxFuture;

pub(crate) use record::{BROKER_MARK, EpochAlias, KEEPER, Obstacle, Place, ProjectionRecord, counted_gaps};
pub use status::{ProjectionAdmin, ProjectionStatus};

/// The epoch of events that [`ProjectionStore::append`] numbers. No stream has it.
pub const LOCAL_EPOCH: u64 = 0;

/// Stores each projection's record in the same transaction as its rows, and keeps events for rebuilds.
///
/// A `scope` is a namespace and a service, as in [`RelaySettings::scope`](super::outbox::RelaySettings::scope).
///
/// # Contract
/// - A record is JSON that only core interprets. It never expires. Its version grows with each write.
/// - `save` and `begin` fail with [`Conflict`](super::store::StoreErrorKind::Conflict) unless the record has the expected
///   version. Of two writers that expect the same version, at most one commits.
/// - Reads see every write that has returned, on any node, and do not wait for an open batch.
/// - The history holds an ID and a position at most once per scope. It never expires.
/// - Epochs, sequence numbers and versions are below 2<sup>63</sup>.
/// - Every call ends within the store's timeout. After `Unavailable`, the outcome is unknown.
pub trait ProjectionStore: Send + Sync + 'static {
    /// Returns one record.
    fn load<'a>(
        &'a self,
        key: &'a ProjectionKey,
    ) -> BoxFuture<'a, Result<Option<StoredProjection>, StoreError>>;
    /// Returns all records of a scope, ordered by name.
    fn list<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Vec<StoredProjection>, StoreError>>;
    /// Replaces a record and returns its new version. `None` expects that there is no record.
    fn save<'a>(
        &'a self,
        key: &'a ProjectionKey,
        record: &'a str,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>>;
    /// Removes a record and its applied IDs. Returns `false` if there was no record.
    fn remove<'a>(&'a self, key: &'a ProjectionKey) -> BoxFuture<'a, Result<bool, StoreError>>;
    /// Begins a transaction and locks the record in it.
    ///
    /// If other nodes share the store, it ends a transaction that was idle for `idle_max`, so that a paused process loses its
    /// locks. If the store has more than one writer, a batch must get a connection even while handlers hold all of theirs.
    fn begin<'a>(
        &'a self,
        key: &'a ProjectionKey,
        expected: u64,
        idle_max: Duration,
    ) -> BoxFuture<'a, Result<Box<dyn ProjectionBatch>, StoreError>>;
    /// Returns the first kept events of these names, ordered by epoch and then by sequence number.
    ///
    /// The cost must not depend on how many events come before `page.after`.
    fn history<'a>(
        &'a self,
        scope: &'a str,
        page: HistoryPage<'a>,
    ) -> BoxFuture<'a, Result<Vec<KeptEvent>, StoreError>>;
    /// Returns the last kept events with this [key](KeptEvent::key) that precede `before`, newest first.
    ///
    /// The store may return fewer than `limit`, but at least one if there is any. The default fails with `Refused`.
    fn history_of_key<'a>(
        &'a self,
        scope: &'a str,
        key: &'a str,
        before: Option<Position>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<KeptEvent>, StoreError>> {
        let _ = (scope, key, before, limit);
        Box::pin(async { Err(StoreError::refused("this store cannot search its history by key")) })
    }
    /// Returns some of the kept events that have this key, or that have none. It returns none only at the end.
    ///
    /// The order is the store's own. `after` is the position of the previous page's last event, and at first all zeros.
    /// [`Mediator::erase`](crate::Mediator::erase) needs it. The default fails with `Refused`.
    fn history_to_erase<'a>(
        &'a self,
        scope: &'a str,
        key: Option<&'a str>,
        after: Position,
    ) -> BoxFuture<'a, Result<Vec<KeptEvent>, StoreError>> {
        let _ = (scope, key, after);
        Box::pin(async { Err(StoreError::refused("this store cannot erase kept events")) })
    }
    /// Durably deletes the kept event with this ID, if there is one. The default fails with `Refused`.
    fn erase<'a>(&'a self, scope: &'a str, id: Uuid) -> BoxFuture<'a, Result<(), StoreError>> {
        let _ = (scope, id);
        Box::pin(async { Err(StoreError::refused("this store cannot erase kept events")) })
    }
    /// Durably adds events to the history of a service that has no broker. It ignores events whose ID is already kept.
    ///
    /// The store replaces each position: the epoch is [`LOCAL_EPOCH`], and the sequence number is higher than any that it
    /// gave before, even if those rows were deleted. Events become visible in the order of their numbers.
    fn append<'a>(&'a self, scope: &'a str, events: &'a [KeptEvent])
    -> BoxFuture<'a, Result<(), StoreError>>;
    /// Returns the highest sequence number in [`LOCAL_EPOCH`] among the kept events of these names, or 0.
    fn last_appended<'a>(
        &'a self,
        scope: &'a str,
        names: &'a [&'static str],
    ) -> BoxFuture<'a, Result<u64, StoreError>>;
}

/// The open transaction of one projection. Dropping it rolls everything back.
pub trait ProjectionBatch: Send {
    /// Returns those of the IDs that earlier batches of this projection committed as applied.
    fn applied<'a>(&'a mut self, ids: &'a [Uuid]) -> BoxFuture<'a, Result<Vec<Uuid>, StoreError>>;
    /// Returns the value through which one handler after the other borrows the transaction.
    ///
    /// The store's handler argument finds it in [`Context::lent_transaction`](crate::Context::lent_transaction). A handler
    /// must not be able to commit or roll back the batch.
    fn lend(&self) -> Arc<dyn Any + Send + Sync>;
    /// Returns `true` if several events may share the transaction. Core asks before the first handler, unless it has only one event.
    ///
    /// Settings that a handler leaves in the transaction must not reach the next event. If you notice them too late, fail `commit`
    /// with `Refused`. Core then applies those events one at a time.
    fn share(&mut self) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(async { Ok(true) })
    }
    /// Adds events to the history at their positions. It ignores an event whose ID or position is already kept.
    fn keep<'a>(&'a mut self, events: &'a [KeptEvent]) -> BoxFuture<'a, Result<(), StoreError>>;
    /// Commits the handlers' writes, the record and the IDs together, and returns the record's new version.
    ///
    /// The IDs are distinct, and are remembered for at least `retention`. The call fails with `Refused` if a handler still
    /// holds the transaction or has left it aborted, or if the database rejects the handlers' writes.
    fn commit<'a>(
        self: Box<Self>,
        record: &'a str,
        applied: &'a [Uuid],
        retention: Duration,
    ) -> BoxFuture<'a, Result<u64, StoreError>>;
}

/// Identifies a projection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ProjectionKey {
    /// The namespace and the service.
    pub scope: String,
    /// The projection's name: at most 320 visible ASCII characters.
    pub name: String,
}

impl ProjectionKey {
    /// Creates a key.
    pub fn new(scope: impl Into<String>, name: impl Into<String>) -> Self {
        Self { scope: scope.into(), name: name.into() }
    }
}

/// A projection's record as the store holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredProjection {
    /// The projection's name.
    pub name: String,
    /// The record.
    pub record: String,
    /// The record's version.
    pub version: u64,
}

impl StoredProjection {
    /// Creates a stored record.
    #[must_use]
    pub fn new(name: String, record: String, version: u64) -> Self {
        Self { name, record, version }
    }
}

/// The part of the history that [`ProjectionStore::history`] reads.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct HistoryPage<'a> {
    /// The wire names of the events.
    pub names: &'a [&'static str],
    /// The page starts behind this position.
    pub after: Position,
    /// The most events to return. The store may return fewer, but at least one if there is any.
    pub limit: usize,
}

impl<'a> HistoryPage<'a> {
    /// Creates a page.
    #[must_use]
    pub fn new(names: &'a [&'static str], after: Position, limit: usize) -> Self {
        Self { names, after, limit }
    }
}

/// An event in the history.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeptEvent {
    /// The event's position in its stream.
    pub position: Position,
    /// The message ID.
    pub id: Uuid,
    /// The wire name.
    pub name: String,
    /// The event's key, by which an operator can delete rows. A store need not return it.
    pub key: Option<String>,
    /// When the stream stored the event. The store keeps whole milliseconds.
    pub stored: SystemTime,
    /// The payload, envelope and headers, in an encoding that only core interprets.
    pub bytes: Bytes,
}

impl KeptEvent {
    /// Creates an event without a key.
    #[must_use]
    pub fn new(position: Position, id: Uuid, name: String, stored: SystemTime, bytes: Bytes) -> Self {
        Self { position, id, name, key: None, stored, bytes }
    }
}

impl fmt::Debug for KeptEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeptEvent({} {} at {:?}, {} bytes)", self.name, self.id, self.position, self.bytes.len())
    }
}
