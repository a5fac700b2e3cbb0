//! The end of a run: its outcome, and the messages and writes that it staged, are recorded in one step or not at all.
use std::time::Duration;

use tokio::time::Instant;

use super::rows_of;
use crate::{
    backend::{
        outbox::{CommitReceipt, CompletionRecord, OutboxCommit, SplitCommit, StagedRow, Writes},
        store::{StoreError, StoreErrorKind},
    },
    message::{error::DeliveryError, outcome::Fault},
    runtime::{
        shared::NodeShared,
        staging::{LostRace, StagedMessages, StaleStatement},
    },
};

/// A run's outcome with what the run staged.
pub(crate) struct UnitOfWork<'a> {
    pub(crate) record: CompletionRecord<'a>,
    pub(crate) rows: Vec<StagedRow>,
    pub(crate) writes: &'a [Writes],
}

/// The reason why a unit of work is not recorded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommitError {
    /// The handler may run again.
    #[error("{0}")]
    Conflict(Conflict),
    #[error("another attempt took over the claim")]
    Fenced,
    /// The checkpoint has another version than the unit says.
    #[error("another process writes the same checkpoint")]
    StaleVersion,
    /// The store will never take it.
    #[error("the store rejected the outcome and the staged writes: {0}")]
    Refused(StoreError),
    #[error("the outbox is full: nothing that this attempt staged was stored")]
    Full,
    /// The store did not answer: the unit may be recorded. To commit it again is safe.
    #[error(transparent)]
    Unavailable(StoreError),
}

/// The reason why a run's writes did not commit, although those of another run may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error("a concurrent write conflicted with this one")]
    Race,
    /// One of the conditions with this digest does not hold.
    #[error(
        "a condition of the writes does not hold; read its key in the handler, and reject or skip the message"
    )]
    Condition(u64),
    #[error("a table has changed since a statement was prepared")]
    StaleStatement,
}

/// A unit of work that is recorded. Its rows still have to be handed to [`NodeShared::relay_rows`].
#[derive(Default)]
#[must_use = "its rows are published late unless they are passed to the relay"]
pub(crate) struct RecordedUnit {
    /// The new version of the checkpoint; 0 for other records.
    pub(crate) version: u64,
    unrelayed: Option<UnrelayedRows>,
}

/// Rows that were recorded and not handed to the relay yet.
pub(super) struct UnrelayedRows {
    pub(super) slots: Vec<(CommitReceipt, Vec<StagedRow>)>,
    pub(super) since: Instant,
}

impl<'a> UnitOfWork<'a> {
    pub(crate) fn new(record: CompletionRecord<'a>, staged: &'a StagedMessages) -> Result<Self, CommitError> {
        Ok(Self { record, rows: rows_of(staged)?, writes: &staged.writes })
    }

    /// Returns `true` if something is recorded beside the outcome.
    pub(crate) fn has_staged(&self) -> bool {
        !self.rows.is_empty() || !self.writes.is_empty()
    }

    /// The time that the commit may take in addition to the usual timeout.
    pub(crate) fn extra_time(&self) -> Duration {
        OutboxCommit { record: self.record, rows: &self.rows, writes: self.writes }.extra_time()
    }

    /// Records all of it, or nothing.
    pub(crate) async fn commit(&mut self, node: &NodeShared) -> Result<RecordedUnit, CommitError> {
        let Some(relay) = node.relay.as_ref().filter(|_| self.has_staged()) else {
            return self.commit_record(node).await;
        };
        let since = Instant::now();
        let commit = OutboxCommit { record: self.record, rows: &self.rows, writes: self.writes };
        match relay.commit(commit).await? {
            SplitCommit::Stored(slots) => {
                self.rows.clear();
                let version = slots.first().map_or(0, |(receipt, _)| receipt.version);
                Ok(RecordedUnit { version, unrelayed: Some(UnrelayedRows { slots, since }) })
            }
            SplitCommit::Fenced => Err(CommitError::Fenced),
            SplitCommit::Conflict => {
                let digest = relay.store.conditions_digest(self.writes);
                Err(CommitError::Conflict(digest.map_or(Conflict::Race, Conflict::Condition)))
            }
            SplitCommit::Full => Err(CommitError::Full),
        }
    }

    /// Records the outcome by itself, in the store that keeps it. Nothing to do when there is no record.
    async fn commit_record(&self, node: &NodeShared) -> Result<RecordedUnit, CommitError> {
        let version = match self.record {
            CompletionRecord::Claim { key, holder, outcome, retention } => {
                let idempotency = &node.stores.idempotency;
                if !idempotency.complete(key, holder, outcome.clone(), retention).await? {
                    return Err(CommitError::Fenced);
                }
                0
            }
            CompletionRecord::Checkpoint { scope, record, expected } => {
                node.stores.inbox.save(scope, record.clone(), expected).await?
            }
            CompletionRecord::Alone { .. } => 0,
        };
        Ok(RecordedUnit { version, unrelayed: None })
    }
}

impl CommitError {
    /// Returns `true` if the same unit will not be recorded later either.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Self::Conflict(_) | Self::Fenced | Self::Refused(_))
    }
}

impl From<StoreError> for CommitError {
    fn from(error: StoreError) -> Self {
        match error.kind() {
            StoreErrorKind::Unavailable | StoreErrorKind::NewerFormat => Self::Unavailable(error),
            StoreErrorKind::Conflict => Self::StaleVersion,
            StoreErrorKind::Refused => Self::Refused(error),
        }
    }
}

impl From<CommitError> for DeliveryError {
    fn from(error: CommitError) -> Self {
        Self::Faulted(Fault::new(error))
    }
}

impl DeliveryError {
    /// Returns the conflict if the handler may run again because another writer was faster, or has changed its tables.
    pub(crate) fn conflict(&self) -> Option<Conflict> {
        let Self::Faulted(fault) = self else { return None };
        let is_stale = fault.source().source().is_some_and(|cause| cause.is::<StaleStatement>());
        fault.conflict().or(is_stale.then_some(Conflict::StaleStatement))
    }
}

impl Fault {
    /// Returns the conflict that ended a statement or the commit of a step.
    pub(crate) fn conflict(&self) -> Option<Conflict> {
        match self.source().downcast_ref() {
            Some(CommitError::Conflict(conflict)) => Some(*conflict),
            _ => self.source().is::<LostRace>().then_some(Conflict::Race),
        }
    }
}

impl NodeShared {
    /// Publishes the rows that were just recorded.
    pub(crate) async fn relay_rows(&self, recorded: RecordedUnit) {
        if let (Some(relay), Some(rows)) = (&self.relay, recorded.unrelayed) {
            Box::pin(relay.publish_recorded(self, rows)).await;
        }
    }
}
