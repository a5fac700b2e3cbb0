//! One transaction for a handler's rows, its outcome and its messages.
use std::time::Duration;

use convoke_core::backend::{
    outbox::{
        CommitReceipt, CompletionRecord, OutboxCommit, RelayOwner, RelaySettings, RowsBySlot, SplitCommit,
        StagedRow,
    },
    store::StoreError,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Stores, claims,
    database::{Durability, SqlDatabase, SqlValue, fetch},
    error::{ErrorCause, cause, store_error},
    inbox,
    outbox_append::append,
    statement::Statement,
    transaction::{HandlerTransaction, TransactionStage},
};

/// Commits that add messages to the same slot wait for each other, so there are many slots.
pub(crate) const SLOTS: u16 = 64;
/// The time for which a commit without a record is remembered: longer than a call is repeated.
const CALL_RETENTION: Duration = Duration::from_secs(120);

static REMEMBER_CALL: Statement = Statement::new(
    "INSERT INTO convoke_calls (call, keep_until) VALUES ($1, {now} + $2)
    ON CONFLICT (call) DO NOTHING RETURNING keep_until",
);

/// The end of an attempt to store the record that says that a handler is done.
pub(crate) enum StoredRecord {
    /// With the new version of a checkpoint.
    Now(u64),
    /// By an earlier call, with all that belongs to it.
    Before,
    /// Another run has the claim.
    Fenced,
    /// The checkpoint has another version.
    Stale,
}

impl<D: SqlDatabase> Stores<D> {
    pub(crate) async fn commit_now(
        &self,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
        slots: RowsBySlot,
    ) -> Result<SplitCommit, StoreError> {
        let OutboxCommit { record, rows, writes } = commit;
        check_sizes(record, rows)?;
        let of_handler = HandlerTransaction::find(writes, self)?.map(HandlerTransaction::take);
        let (transaction, is_lost) = match of_handler {
            Some(TransactionStage::Ready(transaction)) => (Ok(transaction), false),
            Some(TransactionStage::InUse) => {
                return Err(StoreError::refused(
                    "the handler's `convoke_sql::Tx` is still in use: drop it before the handler returns",
                ));
            }
            Some(TransactionStage::Tried) => (self.begin_writing(Durability::Synced).await, true),
            None | Some(TransactionStage::RolledBack) => {
                (self.begin_writing(Durability::Synced).await, false)
            }
        };
        let mut transaction = transaction.map_err(store_error)?;
        // Another transaction was faster. A handler with writes of its own runs again; otherwise only the commit is repeated.
        let failed = |error: sqlx::Error| match cause(&error) {
            ErrorCause::SerializationFailure if !writes.is_empty() => Ok(SplitCommit::Conflict),
            _ => Err(store_error(error)),
        };
        let version = match store_record::<D>(&mut transaction, record).await {
            // The outcome is missing, so the handler's transaction was rolled back: it must run again.
            Ok(StoredRecord::Now(_)) if is_lost => return Ok(SplitCommit::Conflict),
            Ok(StoredRecord::Now(version)) => version,
            Ok(StoredRecord::Before) => {
                drop(transaction);
                return self.committed_before(outbox, slots).await;
            }
            Ok(StoredRecord::Fenced) => return Ok(SplitCommit::Fenced),
            Ok(StoredRecord::Stale) => return Err(StoreError::conflict()),
            Err(error) => return failed(error),
        };
        let receipts = match append::<D>(&mut transaction, outbox, version, &slots).await {
            Ok(Some(receipts)) => receipts,
            Ok(None) => return Ok(SplitCommit::Full),
            Err(error) => return failed(error),
        };
        match transaction.commit().await {
            Ok(()) => Ok(SplitCommit::Stored(receipts.into_iter().zip(slots.into_values()).collect())),
            Err(error) => failed(error),
        }
    }

    /// The rows of a repeated commit are there, or were published. A relay finds out.
    async fn committed_before(
        &self,
        outbox: &RelaySettings,
        slots: RowsBySlot,
    ) -> Result<SplitCommit, StoreError> {
        let mut stored = Vec::with_capacity(slots.len());
        for (slot, rows) in slots {
            let [waiting, _] = self.slot_counts(&outbox.scope, slot).await?;
            let relay = if waiting > 0 { RelayOwner::Take } else { RelayOwner::Others };
            stored.push((CommitReceipt { version: 0, slot, waiting, relay }, rows));
        }
        Ok(SplitCommit::Stored(stored))
    }
}

fn check_sizes(record: CompletionRecord<'_>, rows: &[StagedRow]) -> Result<(), StoreError> {
    if rows.iter().any(|row| row.bytes.len() > StagedRow::BYTES_MAX) {
        return Err(StoreError::refused("a row of the outbox is larger than 8 MiB"));
    }
    match record {
        CompletionRecord::Claim { outcome, .. } => claims::check_size(outcome),
        CompletionRecord::Checkpoint { record, .. } => inbox::check_size(record),
        CompletionRecord::Alone { .. } => Ok(()),
    }
}

async fn store_record<D: SqlDatabase>(
    connection: &mut D::Connection,
    record: CompletionRecord<'_>,
) -> Result<StoredRecord, sqlx::Error> {
    match record {
        CompletionRecord::Claim { key, holder, outcome, retention } => {
            claims::complete::<D>(connection, key, holder, outcome, retention).await
        }
        CompletionRecord::Checkpoint { scope, record, expected } => {
            let version = inbox::save::<D>(connection, scope, record, expected).await?;
            Ok(version.map_or(StoredRecord::Stale, StoredRecord::Now))
        }
        CompletionRecord::Alone { call, .. } => {
            let values = [SqlValue::Bytes(call.as_bytes()), SqlValue::millis(CALL_RETENTION)];
            let is_new = !fetch::<D>(connection, &REMEMBER_CALL, &values).await?.is_empty();
            Ok(if is_new { StoredRecord::Now(0) } else { StoredRecord::Before })
        }
    }
}

/// The slot of a commit that is not split, and of messages without a key.
pub(crate) fn slot_of(commit: &OutboxCommit<'_>) -> u16 {
    match commit.record {
        CompletionRecord::Claim { key, .. } => {
            hashed_slot(&commit.message_slot_key().unwrap_or_else(|| format!("{}\0{}", key.scope, key.key)))
        }
        CompletionRecord::Checkpoint { scope: text, .. } | CompletionRecord::Alone { slot_key: text, .. } => {
            hashed_slot(text)
        }
    }
}

/// Every version must map a slot key to the same slot, or new messages would overtake stored ones.
pub(crate) fn hashed_slot(slot_key: &str) -> u16 {
    u16::try_from(xxh3_64(slot_key.as_bytes()) % u64::from(SLOTS)).unwrap_or_default()
}
