//! Outbox rows of transactions that run under `REPEATABLE READ` or `SERIALIZABLE`.
//!
//! Such a transaction cannot update a slot that another one has updated since its snapshot, and on a busy node that is nearly
//! every slot. So it only inserts its rows, under a scope of their own. A second transaction moves them into their slots, either
//! right after the commit or in a sweep.
//!
//! Deferred rows are ordered by transaction ID. If one transaction saw the writes of another, it has the higher ID.
use convoke_core::backend::{
    outbox::{CommitReceipt, RelayOwner, RelaySettings, RowsBySlot, StagedRow},
    store::StoreError,
};

use super::{
    outbox::OutboxSlots,
    outbox_append::{append, insert_rows},
};
use crate::{
    base::{error::store_error, statement::Statement},
    database::{Durability, SqlDatabase, SqlValue},
    pool::connection::LaneConnection,
};

/// The first place of a transaction's rows. The low 24 bits count its rows.
static FIRST_PLACE: Statement = Statement::new("SELECT pg_current_xact_id()::text::bigint << 24");
static TAKE_OUT: Statement = Statement::new(
    "DELETE FROM convoke_outbox WHERE scope = $1 AND slot >= $2 AND slot IN ({numbers})
    RETURNING slot, place, id, message",
);

/// The scope of an outbox's deferred rows. No outbox has a `#` in its scope.
pub(crate) fn deferred_scope(outbox: &RelaySettings) -> String {
    format!("{}#deferred", outbox.scope)
}

/// Stores rows without touching their slots.
pub(crate) async fn defer<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    outbox: &RelaySettings,
    slots: &RowsBySlot,
) -> Result<Vec<CommitReceipt>, sqlx::Error> {
    let first = connection.fetch(&FIRST_PLACE, &[]).await?.first().map_or(0, |row| row.number(0));
    let scope = deferred_scope(outbox);
    for (&slot, rows) in slots {
        insert_rows(connection, &scope, slot, first, rows).await?;
    }
    Ok(slots
        .keys()
        .map(|&slot| CommitReceipt { version: 0, slot, waiting: 0, relay: RelayOwner::Others })
        .collect())
}

impl<D: SqlDatabase> OutboxSlots<D> {
    /// Moves all deferred rows of these slots into them, and returns them with the receipts of their slots.
    pub(crate) async fn move_deferred(
        &self,
        outbox: &RelaySettings,
        slots: &[u16],
    ) -> Result<Vec<(CommitReceipt, Vec<StagedRow>)>, StoreError> {
        // If a crash undoes the move, the rows are deferred again, and a sweep finds them.
        let mut transaction = self.lanes.begin_writing(Durability::Async).await?;
        let (scope, slots) = (deferred_scope(outbox), format!("{slots:?}"));
        let values = [SqlValue::Text(&scope), SqlValue::Number(0), SqlValue::Text(&slots)];
        let found = transaction.fetch(&TAKE_OUT, &values).await;
        let mut found = transaction.noted(found).map_err(store_error)?;
        found.sort_by_key(|row| row.number(1));
        let mut moved = RowsBySlot::new();
        for mut row in found {
            let slot = u16::try_from(row.number(0)).map_err(StoreError::refused)?;
            moved.entry(slot).or_default().push(StagedRow { id: row.uuid(0)?, bytes: row.bytes(1).into() });
        }
        // The rows are committed, so a full slot cannot reject them.
        let unlimited = RelaySettings { rows_max: u64::MAX, ..outbox.clone() };
        let receipts = async {
            let receipts = append::<D>(&mut transaction, &unlimited, &moved).await?;
            transaction.commit().await.map(|()| receipts.unwrap_or_default())
        };
        let receipts = receipts.await;
        Ok(transaction.noted(receipts).map_err(store_error)?.into_iter().zip(moved.into_values()).collect())
    }
}
