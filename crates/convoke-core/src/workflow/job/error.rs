//! The error of a call on a job.
use crate::backend::store::{StoreError, StoreErrorKind};

/// Failed to inspect or cancel a job.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct JobError {
    kind: JobErrorKind,
    text: String,
}

/// The kind of a [`JobError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobErrorKind {
    /// The key is not a valid idempotency key, or the command's name is not a wire name.
    InvalidKey,
    /// No node has started a job with this command and key, or its record has expired.
    Unknown,
    /// The job has already finished.
    Finished,
    /// The store or the broker is unavailable, or a newer release wrote the job's records. A cancellation may or may not have
    /// been stored, so repeat it.
    Unavailable,
    /// The node's idempotency store cannot read a claim without taking it.
    Unsupported,
    /// The stored outcome does not fit the command's types, or the store holds data that Convoke did not write.
    Undecodable,
    /// The app has tenants, and the mediator has no valid one. Use [`Mediator::with_header`](crate::Mediator::with_header).
    InvalidTenant,
}

impl JobError {
    pub(super) fn new(kind: JobErrorKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    pub(super) fn of_store(error: StoreError) -> Self {
        let kind = match error.kind() {
            StoreErrorKind::Refused => JobErrorKind::Undecodable,
            _ => JobErrorKind::Unavailable,
        };
        Self::new(kind, format!("failed to access the job's records: {error}"))
    }

    /// Returns the kind of this error.
    pub fn kind(&self) -> JobErrorKind {
        self.kind
    }
}
