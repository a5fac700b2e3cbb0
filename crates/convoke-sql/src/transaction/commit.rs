//! One transaction for a handler's rows, its outcome and its messages.
mod function;

use std::time::Duration;

use convoke_core::backend::{
    outbox::{
        CommitReceipt, CompletionRecord, OutboxCommit, RelayOwner, RelaySettings, RowsBySlot, SplitCommit,
        StagedRow,
    },
    store::StoreError,
};
use sqlx::SqlSafeStr as _;
use tracing::debug;

use super::{HandlerTransaction, TransactionStage, Transactions};
use crate::{
    base::{
        error::{ErrorCause, LOCK_TIMEOUT, cause, code_of, store_error},
        statement::Statement,
    },
    database::{Durability, IDLE_MAX, SqlDatabase, SqlValue},
    pool::{connection::LaneConnection, lane::queue_deadline, shared_transaction::SharedTransactions},
    records::{
        claims::{self, StoredRecord},
        deferred::defer,
        inbox,
        outbox_append::{Completed, append, complete_and_append},
    },
};
use function::Called;

/// The time for which a commit without a record is remembered: longer than a call is repeated.
const CALL_RETENTION: Duration = Duration::from_secs(120);

/// How often one call waits for a lock. Together the waits outlast [`IDLE_MAX`], after which a frozen node has lost its locks.
const LOCK_TRIES: u32 = 4;
/// A commit with more rows appends them before it locks its claim, so that the lease can be renewed meanwhile.
const QUICK_ROWS_MAX: usize = 256;

static REMEMBER_CALL: Statement = Statement::new(
    "INSERT INTO convoke_calls (call, keep_until) VALUES ($1, {now} + $2)
    ON CONFLICT (call) DO NOTHING RETURNING keep_until",
);

/// One attempt to write a commit.
#[derive(Clone, Copy)]
struct CommitAttempt<'a> {
    outbox: &'a RelaySettings,
    record: CompletionRecord<'a>,
    slots: &'a RowsBySlot,
    /// True if an earlier call has ended the handler's transaction, with an unknown result.
    is_lost: bool,
    /// True if appending the rows may take long.
    is_slow: bool,
    /// True if the rows go to their slots in a second transaction.
    defers: bool,
}

/// The result of a [`CommitAttempt`].
enum Written {
    Committed(u64, Vec<CommitReceipt>),
    Before,
    Stale,
    Rejected(SplitCommit),
}

impl<D: SqlDatabase> Transactions<D> {
    pub(crate) async fn commit(
        &self,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
        slots: RowsBySlot,
    ) -> Result<SplitCommit, StoreError> {
        let OutboxCommit { record, rows, writes } = commit;
        check_sizes(record, rows)?;
        self.lanes.checked().await?;
        let handler = HandlerTransaction::find(writes, self)?;
        let stage = handler.map_or(TransactionStage::RolledBack, HandlerTransaction::take);
        let attempt = CommitAttempt {
            outbox,
            record,
            slots: &slots,
            is_lost: matches!(stage, TransactionStage::Tried),
            is_slow: rows.len() > QUICK_ROWS_MAX,
            defers: self.lanes.has_snapshots() && !rows.is_empty(),
        };
        // The server counts the time in which a large statement is built and sent as idle.
        let idle_max = IDLE_MAX + commit.extra_time() / 8;
        let written = match (stage, handler) {
            (TransactionStage::InUse, _) => {
                return Err(StoreError::refused(
                    "the handler's `convoke_sql::Tx` is still in use: drop it before the handler returns",
                ));
            }
            (TransactionStage::Ready(transaction), _) if !transaction.is_open() => {
                return Err(StoreError::refused(
                    "the handler's `convoke_sql::Tx` was rolled back before it returned: do not cancel a nested `begin`",
                ));
            }
            (TransactionStage::Ready(transaction), Some(handler)) => {
                if D::ONE_WRITER {
                    attempt.write_shared(transaction, &self.shared).await
                } else {
                    attempt.write_with_handler(transaction, handler, idle_max).await
                }
            }
            _ if self.rests_on_lost_rows(record).await => return Ok(SplitCommit::Conflict),
            _ => self.write_alone(attempt, idle_max).await,
        };
        match written {
            Ok(Written::Committed(version, receipts)) => {
                let defers = attempt.defers;
                let mut stored: Vec<_> = receipts.into_iter().zip(slots.into_values()).collect();
                if defers {
                    stored = self.with_moved(outbox, stored).await;
                }
                stored.iter_mut().for_each(|(receipt, _)| receipt.version = version);
                Ok(SplitCommit::Stored(stored))
            }
            Ok(Written::Before) => self.committed_before(outbox, slots).await,
            Ok(Written::Stale) => Err(StoreError::conflict()),
            Ok(Written::Rejected(rejected)) => Ok(rejected),
            // Another transaction was faster. A handler with writes of its own runs again; otherwise only the commit is repeated.
            Err(error) if cause(&error) == ErrorCause::SerializationFailure && !writes.is_empty() => {
                Ok(SplitCommit::Conflict)
            }
            Err(error) => Err(store_error(error)),
        }
    }

    async fn rests_on_lost_rows(&self, record: CompletionRecord<'_>) -> bool {
        let CompletionRecord::Claim { key, holder, .. } = record else { return false };
        self.shared.saw_lost_rows(key, holder.fence).await
    }

    /// Writes a commit in a transaction of the stores.
    async fn write_alone(
        &self,
        mut attempt: CommitAttempt<'_>,
        idle_max: Duration,
    ) -> Result<Written, sqlx::Error> {
        let mut tries = 1;
        loop {
            let mut transaction = self.lanes.transactions.acquire(queue_deadline::<D>()).await?;
            transaction.begin(D::begin(Durability::Synced, idle_max)).await?;
            let written = attempt.write(&mut transaction).await;
            match CommitAttempt::finish(&mut transaction, written).await {
                Err(error) if code_of(&error) == LOCK_TIMEOUT && tries < LOCK_TRIES => tries += 1,
                written => return written,
            }
            attempt.is_slow = true;
        }
    }

    /// Moves the rows that were just deferred into their slots. If that fails, a sweep does it.
    async fn with_moved(
        &self,
        outbox: &RelaySettings,
        deferred: Vec<(CommitReceipt, Vec<StagedRow>)>,
    ) -> Vec<(CommitReceipt, Vec<StagedRow>)> {
        let slots: Vec<_> = deferred.iter().map(|(receipt, _)| receipt.slot).collect();
        let moved = self.slots.move_deferred(outbox, &slots).await;
        let moved =
            moved.inspect_err(|error| debug!(%error, "failed to move deferred outbox rows; a sweep will"));
        moved.ok().filter(|moved| !moved.is_empty()).unwrap_or(deferred)
    }

    /// The rows of a repeated commit are there, or were published. A relay finds out.
    async fn committed_before(
        &self,
        outbox: &RelaySettings,
        slots: RowsBySlot,
    ) -> Result<SplitCommit, StoreError> {
        let mut stored = Vec::with_capacity(slots.len());
        for (slot, rows) in slots {
            let [waiting, _] = self.slots.slot_counts(&outbox.scope, slot).await?;
            let relay = if waiting > 0 { RelayOwner::Take } else { RelayOwner::Others };
            stored.push((CommitReceipt { version: 0, slot, waiting, relay }, rows));
        }
        Ok(SplitCommit::Stored(stored))
    }
}

impl CommitAttempt<'_> {
    /// Writes the commit in the handler's transaction on SQLite, which other handlers may share.
    async fn write_shared<D: SqlDatabase>(
        self,
        mut transaction: LaneConnection<D>,
        shared: &SharedTransactions<D>,
    ) -> Result<Written, sqlx::Error> {
        // The statement for an outcome with one row does that itself.
        if !matches!(self.record, CompletionRecord::Claim { .. }) || self.only_row().is_none() {
            SharedTransactions::verify(&mut transaction).await?;
        }
        match self.write(&mut transaction).await {
            Ok(written @ Written::Committed(..)) => shared.commit(transaction).await.map(|()| written),
            other => transaction.noted(other),
        }
    }

    /// Writes the commit in the handler's transaction. If a lock stays unavailable, the handler's writes are kept for the next call.
    async fn write_with_handler<D: SqlDatabase>(
        mut self,
        mut transaction: LaneConnection<D>,
        handler: &HandlerTransaction<D>,
        idle_max: Duration,
    ) -> Result<Written, sqlx::Error> {
        // No other node waits for the lock on this node's checkpoint, so that commit saves the round trip.
        let locks_others = handler.is_claimed
            || !matches!(self.record, CompletionRecord::Checkpoint { .. })
            || self.slots.values().any(|rows| !rows.is_empty());
        let Some(begin_commit) = D::begin_commit(idle_max).filter(|_| locks_others) else {
            let written = self.write(&mut transaction).await;
            return Self::finish(&mut transaction, written).await;
        };
        let mut tries = 1;
        match self.call_function(&mut transaction, &handler.owner.lanes, idle_max).await {
            Ok(Called::Skipped) => {}
            Ok(Called::Declined) => (tries, self.is_slow) = (2, true),
            Ok(Called::Ended(written)) => return Self::finish(&mut transaction, Ok(written)).await,
            Err(error) => return transaction.noted(Err(error)),
        }
        let begun = D::execute(&mut transaction, begin_commit).await;
        transaction.noted(begun)?;
        loop {
            let error = match self.write(&mut transaction).await {
                Err(error) if code_of(&error) == LOCK_TIMEOUT => error,
                written => return Self::finish(&mut transaction, written).await,
            };
            let undone = D::execute(&mut transaction, "ROLLBACK TO convoke".into_sql_str()).await;
            transaction.noted(undone)?;
            if tries == LOCK_TRIES {
                handler.put_back(transaction);
                return Err(error);
            }
            (tries, self.is_slow) = (tries + 1, true);
        }
    }

    /// Writes the record and the rows, and leaves the transaction open.
    async fn write<D: SqlDatabase>(
        self,
        transaction: &mut LaneConnection<D>,
    ) -> Result<Written, sqlx::Error> {
        if let (CompletionRecord::Claim { key, holder, outcome, retention }, Some(row)) =
            (self.record, self.only_row())
        {
            let completion = claims::completion(key, &holder, outcome, retention);
            match complete_and_append(transaction, completion, self.outbox, row).await? {
                Completed::Appended(receipt) => return Ok(Written::Committed(0, vec![receipt])),
                Completed::Full => return Ok(Written::Rejected(SplitCommit::Full)),
                Completed::NotHeld => {} // the separate statements find out why
            }
        }
        // Usually the slots are locked last, because other commits wait for them.
        let appended =
            if self.is_slow && !self.is_lost { Some(self.append(transaction).await?) } else { None };
        let version = match store_record::<D>(transaction, self.record).await? {
            // The outcome is missing, so the handler's transaction was rolled back: it must run again.
            StoredRecord::Now(_) if self.is_lost => return Ok(Written::Rejected(SplitCommit::Conflict)),
            StoredRecord::Now(version) => version,
            StoredRecord::Before => return Ok(Written::Before),
            StoredRecord::Fenced => return Ok(Written::Rejected(SplitCommit::Fenced)),
            StoredRecord::Stale => return Ok(Written::Stale),
        };
        let receipts = match appended {
            Some(receipts) => receipts,
            None => self.append(transaction).await?,
        };
        Ok(receipts
            .map_or(Written::Rejected(SplitCommit::Full), |receipts| Written::Committed(version, receipts)))
    }

    /// The only row and its slot, if they can be written in the statement of the outcome.
    fn only_row(&self) -> Option<(u16, &StagedRow)> {
        let is_usual = !self.is_lost && !self.is_slow && !self.defers && self.outbox.rows_max > 0;
        match self.slots.first_key_value().filter(|_| is_usual && self.slots.len() == 1)? {
            (&slot, rows) if rows.len() == 1 => Some((slot, &rows[0])),
            _ => None,
        }
    }

    async fn append<D: SqlDatabase>(
        self,
        transaction: &mut LaneConnection<D>,
    ) -> Result<Option<Vec<CommitReceipt>>, sqlx::Error> {
        if self.defers {
            return defer(transaction, self.outbox, self.slots).await.map(Some);
        }
        append(transaction, self.outbox, self.slots).await
    }

    /// Commits the transaction if everything was written.
    async fn finish<D: SqlDatabase>(
        transaction: &mut LaneConnection<D>,
        written: Result<Written, sqlx::Error>,
    ) -> Result<Written, sqlx::Error> {
        let written = match written {
            Ok(written @ Written::Committed(..)) => transaction.commit().await.map(|()| written),
            other => other,
        };
        transaction.noted(written)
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
    connection: &mut LaneConnection<D>,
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
            let is_new = !connection.fetch(&REMEMBER_CALL, &values).await?.is_empty();
            Ok(if is_new { StoredRecord::Now(0) } else { StoredRecord::Before })
        }
    }
}
