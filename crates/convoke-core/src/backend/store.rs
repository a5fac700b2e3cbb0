//! The idempotency store, which holds claims and outcomes, and the inbox store, which holds checkpoints.
mod room;
mod versioned_record;

use std::{any::Any, fmt, time::Duration};

use bytes::Bytes;
use uuid::Uuid;

use crate::{
    BoxError, BoxFuture,
    backend::format::NewerFormat,
    config::{finding::Finding, profile::Profile},
    message::codec::Codec,
};
// For Convoke's own stores. Not part of the API.
#[doc(hidden)]
pub use room::RoomGauge;
pub(crate) use versioned_record::{RecordContent, VersionedRecord};

/// Stores claims: records of which attempt owns an idempotency key, and of its outcome.
///
/// # Contract
/// - There is one record per [`ClaimKey`]. `claim`, `renew`, `complete` and `release` are atomic.
/// - Leases use the store's clock. Once a lease has expired, another owner can claim the key with a higher
///   fencing token. A key's tokens only increase, even after its record has expired.
/// - A repeated `claim` or `complete` from the same owner returns the same result, so a call whose response
///   was lost can be retried.
/// - A claim with the record's first message ID should not be a mismatch, regardless of its fingerprint. It
///   is a redelivery, possibly to a node that computes fingerprints differently.
/// - `complete` and `release` do nothing if the owner's fencing token is not the latest.
/// - A completed record is kept for the retention period, starting at completion.
/// - An error of kind [`StoreErrorKind::Unavailable`] means that the outcome is unknown.
/// - A record that a newer release wrote is never absent, and is never changed. Every call on it fails with
///   [`StoreErrorKind::NewerFormat`].
pub trait IdempotencyStore: Send + Sync + 'static {
    /// The name of the store in logs and health, such as `redis`.
    fn name(&self) -> &'static str;
    /// Returns `true` if other processes share this store. Idempotent commands on a networked transport
    /// require that.
    fn is_shared(&self) -> bool;
    /// Claims a key, or returns its current state.
    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> BoxFuture<'a, Result<Claimed, StoreError>>;
    /// Renews the lease. Returns `false` if the lease is lost, in which case the caller must stop working.
    fn renew<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        lease: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>>;
    /// Stores the outcome and ends the claim. Returns `false` if a newer claim exists.
    fn complete<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>>;
    /// Releases the key, so that it can be claimed again immediately. The first message ID is kept for at
    /// least the given time.
    fn release<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        remembered: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>>;
    /// Waits until the record may have changed, or for at most `wait`. It may return early, but never late.
    fn changed<'a>(&'a self, key: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()>;
    /// Reads a claim without changing it.
    ///
    /// [`Mediator::job`](crate::Mediator::job) needs it. The default returns [`ClaimStatus::Unsupported`]. If
    /// your store wraps another one, forward this method too.
    fn look<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<ClaimStatus, StoreError>> {
        let _ = key;
        Box::pin(std::future::ready(Ok(ClaimStatus::Unsupported)))
    }
    /// Reads the fingerprint of a claim without changing it. Returns `None` if the key has no record.
    ///
    /// With the default, which finds none, [`Mediator::enqueue`](crate::Mediator::enqueue) accepts another payload under a
    /// used key. If your store wraps another one, forward this method too.
    fn fingerprint<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<Option<u128>, StoreError>> {
        let _ = key;
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Makes one cheap round trip as a health check.
    fn ping(&self) -> BoxFuture<'_, Result<(), StoreError>>;
    /// Returns a warning, with its fix, if the store will stop working unless an operator acts.
    fn warning(&self) -> Option<String> {
        None
    }
    /// Returns the ways in which the store's server falls short of a profile. `convoke::run` calls it at startup for stores
    /// that the program has created itself, and fails if one of them is an error.
    fn findings(&self, profile: Profile) -> BoxFuture<'_, Vec<Finding>> {
        let _ = profile;
        Box::pin(async { Vec::new() })
    }
    /// Returns `true` if a handler's error says that the store's database is full or read-only. An event or a job
    /// then keeps its attempts. If your store wraps another one, forward this method too.
    fn is_outage(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        let _ = error;
        false
    }
    /// Makes the store's files complete, so that they can be copied or replaced. A node calls it last in a graceful shutdown.
    ///
    /// The store must stay usable, because other nodes and the application may share it. If your store wraps another one,
    /// forward this method too.
    fn flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// Stores small versioned records: checkpoints, workflow steps and event waiters. A record is always replaced
/// as a whole.
///
/// # Contract
/// - `save` replaces the record if and only if its version is `expected`, and returns the new version. `None`
///   expects that there is no record. A different version is a [`StoreErrorKind::Conflict`], which means that
///   another process is writing this scope.
/// - A scope's versions are never reused, even after its record is removed.
/// - A record is kept for at least 30 days after its last write, unless it is removed.
pub trait InboxStore: Send + Sync + 'static {
    /// Returns the record and its version.
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>>;
    /// Replaces the record.
    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>>;
    /// Removes the record, regardless of its version. It does nothing if there is no record.
    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>>;
    /// Returns `true` if a handler's open transaction blocks all other writers, as in SQLite.
    ///
    /// Pending checkpoints are then written in that handler's transaction.
    fn has_one_writer(&self) -> bool {
        false
    }
    /// Returns `true` if the records survive a restart of the node.
    ///
    /// If they do not, the node keeps its checkpoint only in memory.
    fn outlives_node(&self) -> bool {
        true
    }
    /// Returns the concrete store, on which a [`StepTransaction`](crate::request::StepTransaction) begins. If
    /// your store wraps another one, forward this method too.
    fn as_any(&self) -> Option<&(dyn Any + Send + Sync)> {
        None
    }
}

/// Identifies a claim by its scope and key. Both have a limited length.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClaimKey {
    /// Namespace and wire name, or namespace, group and handler. Letters, digits, `.`, `-`, `_` and `:`.
    pub scope: String,
    /// The idempotency key or message id: 1 to 255 visible ASCII characters.
    pub key: String,
}

impl ClaimKey {
    /// Returns `true` for the lock of an `exclusive` handler's key.
    #[doc(hidden)]
    #[must_use]
    pub fn is_exclusive_key(&self) -> bool {
        self.scope.split(':').nth(1) == Some(super::scopes::EXCLUSIVE)
    }
}

/// A request to claim a key.
#[doc(alias = "idempotency record")]
#[derive(Debug, Clone, Copy)]
pub struct Claim {
    /// Identifies the attempt. It is generated once per attempt, before the first call.
    pub owner: Uuid,
    /// The message's ID. The first claim's ID is stored and returned to every later attempt.
    pub message_id: Uuid,
    /// The payload's fingerprint. A different fingerprint for the same key is a mismatch.
    pub fingerprint: u128,
    /// How long the claim stays valid without renewal.
    pub lease: Duration,
}

/// The holder of a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClaimHolder {
    /// The attempt that holds the claim.
    pub owner: Uuid,
    /// The fencing token, which increases each time the key is claimed.
    pub fence: u64,
}

/// The result of claiming a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Claimed {
    /// The caller owns the key and should run the handler.
    Owned {
        /// The fencing token. Writes with a lower token are stale.
        fence: u64,
        /// The message id of the first claim.
        message_id: Uuid,
        /// The attempt number, starting at 1.
        attempt: u32,
    },
    /// The key has already completed with this outcome.
    Done(StoredOutcome),
    /// Another attempt holds the lease.
    Busy {
        /// The time until the lease expires.
        remaining: Duration,
    },
    /// The key was already used with a different payload.
    Mismatch,
}

/// The state of a claim, as [`IdempotencyStore::look`] reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClaimStatus {
    /// The key has no record, or its record has expired.
    Absent,
    /// An attempt holds the lease.
    Held {
        /// The message ID of the first claim.
        message_id: Uuid,
        /// The attempt's fencing token.
        fence: u64,
    },
    /// The last attempt released the key or let its lease expire.
    Free {
        /// The message ID of the first claim.
        message_id: Uuid,
        /// The last attempt's fencing token.
        fence: u64,
    },
    /// The key has completed with this outcome.
    Done(StoredOutcome),
    /// The store does not implement `look`.
    Unsupported,
}

impl ClaimStatus {
    /// Returns the status of a claim without an outcome.
    pub fn unfinished(message_id: Uuid, fence: u64, is_held: bool) -> Self {
        if is_held { Self::Held { message_id, fence } } else { Self::Free { message_id, fence } }
    }
}

/// The stored outcome of a completed claim, which is returned to duplicates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredOutcome {
    /// True if the outcome is a rejection.
    pub rejected: bool,
    /// The reply or rejection as MessagePack, at most [`StoredOutcome::BYTES_MAX`] bytes.
    pub answer: Bytes,
}

impl StoredOutcome {
    /// The format of stored outcomes.
    pub const CODEC: Codec = Codec::MessagePack;
    /// The maximum size of a stored outcome.
    pub const BYTES_MAX: usize = 256 * 1024;
}

/// A store operation failed.
#[derive(Debug)]
pub struct StoreError {
    kind: StoreErrorKind,
    source: Option<BoxError>,
}

/// The kind of a [`StoreError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreErrorKind {
    /// The store did not respond in time. The call may or may not have taken effect.
    Unavailable,
    /// A concurrent writer changed the record.
    Conflict,
    /// The store permanently rejected the operation, or holds data that Convoke did not write.
    Refused,
    /// A newer release of Convoke wrote the record, and nothing was changed. A node of that release can do the work.
    NewerFormat,
}

impl StoreError {
    /// Creates an error for a store that was unreachable or did not respond in time.
    pub fn unavailable(source: impl Into<BoxError>) -> Self {
        Self { kind: StoreErrorKind::Unavailable, source: Some(source.into()) }
    }
    /// Creates an error for a conflict with a concurrent writer.
    pub fn conflict() -> Self {
        Self { kind: StoreErrorKind::Conflict, source: None }
    }
    /// Creates an error for an operation that the store rejected.
    pub fn refused(source: impl Into<BoxError>) -> Self {
        Self { kind: StoreErrorKind::Refused, source: Some(source.into()) }
    }
    /// Returns the kind of this error.
    pub fn kind(&self) -> StoreErrorKind {
        self.kind
    }
    /// Returns the cause of an error of kind [`StoreErrorKind::NewerFormat`].
    pub fn newer_format(&self) -> Option<&NewerFormat> {
        self.source.as_ref()?.downcast_ref()
    }
}

impl From<NewerFormat> for StoreError {
    fn from(error: NewerFormat) -> Self {
        Self { kind: StoreErrorKind::NewerFormat, source: Some(error.into()) }
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.kind {
            StoreErrorKind::Unavailable => crate::message::error_texts::STORE_UNAVAILABLE,
            StoreErrorKind::Conflict => "another process writes the same record",
            StoreErrorKind::Refused => "store refused",
            StoreErrorKind::NewerFormat => "unsupported record",
        })?;
        self.source.as_ref().map_or(Ok(()), |source| write!(f, ": {source}"))
    }
}

impl std::error::Error for StoreError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|source| &**source as _)
    }
}
