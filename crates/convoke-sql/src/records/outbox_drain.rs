//! Waits until the rows that an outbox has now are published.
use std::time::Duration;

use convoke_core::backend::{
    backoff::Backoff,
    outbox::{AwaitedRows, RelaySettings},
    store::StoreError,
};
use tokio::time::sleep;

use super::{deferred::deferred_scope, outbox::OutboxSlots};
use crate::{
    base::statement::Statement,
    database::{SqlDatabase, SqlValue},
};

/// The pauses between two looks. A relay usually needs a few milliseconds.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(25));
/// Stands for the deferred rows of all slots in [`OCCUPIED`].
const DEFERRED: i64 = -1;

/// Each slot that has waiting rows, with the places of its oldest awaited row and of its newest row. `$4` holds the awaited
/// prefixes. It is one statement, so that a deferred row that is moved meanwhile appears either as deferred or in its slot.
/// All deferred rows are awaited, because moving them needs no broker.
static OCCUPIED: Statement = Statement::new(
    "WITH awaited AS MATERIALIZED (SELECT substr($4, start, size) AS prefix FROM {packed_rows})
    SELECT slot, coalesce((
        SELECT place FROM convoke_outbox o WHERE o.scope = s.scope AND o.slot = s.slot AND problem = '' AND (
            substr(message, 2, length($5)) <> $5 OR EXISTS (SELECT 1 FROM awaited WHERE substr(message, 2, length(prefix)) = prefix)
        ) ORDER BY place LIMIT 1
    ), last_place + 1), last_place FROM convoke_slots s WHERE scope = $1 AND waiting > 0
    UNION ALL SELECT -1, min(place), max(place) FROM convoke_outbox WHERE scope = $2 GROUP BY scope",
);

struct OccupiedSlot {
    slot: i64,
    oldest: i64,
    newest: i64,
}

impl<D: SqlDatabase> OutboxSlots<D> {
    /// Returns when the awaited rows that are committed now have been published or quarantined. The caller sets the deadline.
    pub(crate) async fn wait_until_drained(
        &self,
        outbox: &RelaySettings,
        awaited: &AwaitedRows,
    ) -> Result<(), StoreError> {
        let (deferred, prefixes, mut start) = (deferred_scope(outbox), awaited.prefixes().concat(), 1);
        let entry = |prefix: &Vec<u8>| {
            start += prefix.len();
            [0, start - prefix.len(), prefix.len()]
        };
        let index = format!("{:?}", awaited.prefixes().iter().map(entry).collect::<Vec<_>>());
        let values = &[
            SqlValue::Text(&outbox.scope),
            SqlValue::Text(&deferred),
            SqlValue::Text(&index),
            SqlValue::Bytes(&prefixes),
            SqlValue::Bytes(AwaitedRows::NAMED),
        ];
        let mut slots = self.occupied_slots(values).await?;
        // Deferred rows get new places when they are moved, so the slots are read again after that.
        if let Some(deferred) = slots.iter().position(|one| one.slot == DEFERRED) {
            slots = self.wait_until_gone(values, &slots[deferred..=deferred]).await?;
            slots.retain(|one| one.slot != DEFERRED);
        }
        if !slots.is_empty() {
            self.wait_until_gone(values, &slots).await?;
        }
        Ok(())
    }

    /// Waits until these slots have only newer rows, and returns the slots that are occupied then.
    async fn wait_until_gone(
        &self,
        values: &[SqlValue<'_>],
        awaited: &[OccupiedSlot],
    ) -> Result<Vec<OccupiedSlot>, StoreError> {
        let mut backoff = POLL_BACKOFF;
        let is_awaited = |now: &OccupiedSlot| {
            awaited.iter().any(|then| then.slot == now.slot && now.oldest <= then.newest)
        };
        loop {
            sleep(backoff.next_pause()).await;
            let slots = self.occupied_slots(values).await?;
            if !slots.iter().any(is_awaited) {
                return Ok(slots);
            }
        }
    }

    async fn occupied_slots(&self, values: &[SqlValue<'_>]) -> Result<Vec<OccupiedSlot>, StoreError> {
        let rows = self.lanes.read(&OCCUPIED, values).await?;
        Ok(rows
            .iter()
            .map(|row| OccupiedSlot { slot: row.number(0), oldest: row.number(1), newest: row.number(2) })
            .filter(|slot| slot.oldest <= slot.newest)
            .collect())
    }
}
