//! One transaction for a handler's rows, its outcome and its messages.
use std::time::Duration;

use convoke_core::backend::{
    outbox::{
        CommitReceipt, Committed, CompletionRecord, OutboxCommit, RelayOwner, RelaySettings, StagedRow,
    },
    store::StoreError,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Stores, claims,
    database::{Durability, SqlDatabase, SqlValue, fetch},
    error::{ErrorCause, cause, store_error},
    inbox,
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
macro_rules! reserve {
    () => {
        "INSERT INTO convoke_slots AS s (scope, slot, last_place, waiting, set_aside, relay, fence, lease_until)
    VALUES ($1, $2, $3, $3, 0, $4, 1, {now} + $5)
    ON CONFLICT (scope, slot) DO UPDATE SET
        last_place = s.last_place + $3,
        waiting = s.waiting + $3,
        relay = CASE WHEN s.waiting = 0 THEN excluded.relay ELSE s.relay END,
        fence = CASE WHEN s.waiting = 0 THEN s.fence + 1 ELSE s.fence END,
        lease_until = CASE WHEN s.waiting = 0 THEN excluded.lease_until ELSE s.lease_until END
    WHERE s.waiting + $3 <= $6
    RETURNING last_place, waiting, fence, lease_until - {now}"
    };
}
/// Reserves places for new rows, and locks the slot until the commit. So places have the order of commits, and no reader passes
/// over a transaction that ends late.
///
/// When the slot was empty, the committing relay gets its lease. Returns no row when the slot is full.
static RESERVE: Statement = Statement::new(reserve!());
/// Reserves the place of a single row and inserts it, where one statement can do both.
static RESERVE_AND_INSERT: Statement = Statement::new(concat!(
    "WITH reserved (place, waiting, fence, lease_left) AS (",
    reserve!(),
    "), inserted AS (
        INSERT INTO convoke_outbox (scope, slot, place, id, message, stored_at)
        SELECT $1, $2, place, $7, $8, {now} FROM reserved
    )
    SELECT place, waiting, fence, lease_left FROM reserved",
));
static INSERT: Statement = Statement::new(
    "INSERT INTO convoke_outbox (scope, slot, place, id, message, stored_at)
    VALUES ($1, $2, $3, $4, $5, {now}) RETURNING place",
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
    ) -> Result<Committed, StoreError> {
        let OutboxCommit { record, rows, writes } = commit;
        check_sizes(record, rows)?;
        let slot = slot_of(&commit);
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
            ErrorCause::SerializationFailure if !writes.is_empty() => Ok(Committed::Conflict),
            _ => Err(store_error(error)),
        };
        let version = match store_record::<D>(&mut transaction, record).await {
            // The outcome is missing, so the handler's transaction was rolled back: it must run again.
            Ok(StoredRecord::Now(_)) if is_lost => return Ok(Committed::Conflict),
            Ok(StoredRecord::Now(version)) => version,
            Ok(StoredRecord::Before) => {
                drop(transaction);
                return self.committed_before(outbox, slot).await;
            }
            Ok(StoredRecord::Fenced) => return Ok(Committed::Fenced),
            Ok(StoredRecord::Stale) => return Err(StoreError::conflict()),
            Err(error) => return failed(error),
        };
        let added = match add_rows::<D>(&mut transaction, outbox, slot, rows).await {
            Ok(Some(added)) => added,
            Ok(None) => return Ok(Committed::Full),
            Err(error) => return failed(error),
        };
        match transaction.commit().await {
            Ok(()) => Ok(Committed::Stored(CommitReceipt { version, slot, ..added })),
            Err(error) => failed(error),
        }
    }

    /// The rows of a repeated commit are there, or were published. A relay finds out.
    async fn committed_before(&self, outbox: &RelaySettings, slot: u16) -> Result<Committed, StoreError> {
        let [waiting, _] = self.slot_counts(&outbox.scope, slot).await?;
        let relay = if waiting > 0 { RelayOwner::Take } else { RelayOwner::Others };
        Ok(Committed::Stored(CommitReceipt { version: 0, slot, waiting, relay }))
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

/// Adds rows to a slot. `None`: it has no room for them.
async fn add_rows<D: SqlDatabase>(
    connection: &mut D::Connection,
    outbox: &RelaySettings,
    slot: u16,
    rows: &[StagedRow],
) -> Result<Option<CommitReceipt>, sqlx::Error> {
    if rows.is_empty() {
        return Ok(Some(CommitReceipt { version: 0, slot, waiting: 0, relay: RelayOwner::Others }));
    }
    let (scope, slot_number, added) =
        (SqlValue::Text(&outbox.scope), SqlValue::Number(slot.into()), rows.len());
    let rows_max = i64::try_from(outbox.rows_max).unwrap_or(i64::MAX);
    if rows_max.unsigned_abs() < added as u64 {
        return Ok(None);
    }
    let relay = SqlValue::Bytes(outbox.relay.as_bytes());
    let (lease, rows_max) = (SqlValue::millis(outbox.lease), SqlValue::Number(rows_max));
    let mut values = vec![scope, slot_number, SqlValue::count(added), relay, lease, rows_max];
    let (reserve, rows) = match rows {
        [row] if D::WRITES_IN_WITH => {
            values.extend([SqlValue::Bytes(row.id.as_bytes()), SqlValue::Bytes(&row.bytes)]);
            (&RESERVE_AND_INSERT, &[][..])
        }
        _ => (&RESERVE, rows),
    };
    let reserved = fetch::<D>(connection, reserve, &values).await?;
    let Some(reserved) = reserved.first() else { return Ok(None) };
    let (last, waiting, fence, lease_left) =
        (reserved.number(0), reserved.count(1), reserved.count(2), reserved.number(3));
    let places = last - i64::try_from(added).unwrap_or_default() + 1..=last;
    for (place, row) in places.clone().zip(rows) {
        let values = [
            scope,
            slot_number,
            SqlValue::Number(place),
            SqlValue::Bytes(row.id.as_bytes()),
            SqlValue::Bytes(&row.bytes),
        ];
        fetch::<D>(connection, &INSERT, &values).await?;
    }
    let relay = if waiting == added as u64 {
        RelayOwner::Yours { fence, places: places.map(|place| place.to_string()).collect() }
    } else if lease_left > 0 {
        RelayOwner::Others
    } else {
        RelayOwner::Take
    };
    Ok(Some(CommitReceipt { version: 0, slot, waiting, relay }))
}

/// Commits that stage messages of one key share a slot, so that these leave in the order of the commits. So do all commits of one
/// checkpoint.
fn slot_of(commit: &OutboxCommit<'_>) -> u16 {
    let hash = match commit.record {
        CompletionRecord::Claim { key, .. } => match commit.message_slot_key() {
            Some(slot_key) => xxh3_64(slot_key.as_bytes()),
            None => xxh3_64(format!("{}\0{}", key.scope, key.key).as_bytes()),
        },
        CompletionRecord::Checkpoint { scope: text, .. } | CompletionRecord::Alone { slot_key: text, .. } => {
            xxh3_64(text.as_bytes())
        }
    };
    u16::try_from(hash % u64::from(SLOTS)).unwrap_or_default()
}
