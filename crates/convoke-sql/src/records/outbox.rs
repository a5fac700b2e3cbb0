//! The slots of the outbox. One relay at a time leases a slot and removes its published rows.
use std::{sync::Arc, time::Duration};

use convoke_core::backend::{
    outbox::{RelaySettings, RowBatch, RowResult, SlotLease, SlotState, StagedRow},
    store::StoreError,
};

use super::{
    deferred::deferred_scope,
    outbox_settle::{PublishedRows, SETTLE_WAIT_MAX, SettledSlot},
};
use crate::{
    base::{error::store_error, statement::Statement},
    database::{Durability, SqlDatabase, SqlValue, StoredRow, within},
    pool::{Lanes, batch_queue::BatchQueue, connection::LaneConnection},
};

/// The longest stored reason for quarantining a message.
const PROBLEM_BYTES_MAX: usize = 1000;

static SLOT: Statement =
    Statement::new("SELECT waiting, set_aside FROM convoke_slots WHERE scope = $1 AND slot = $2");
/// The slots that have waiting or quarantined rows, or deferred rows under the scope `$2`.
static SLOTS_WITH_ROWS: Statement = Statement::new(
    "SELECT slot FROM convoke_slots WHERE scope = $1 AND (waiting > 0 OR set_aside > 0)
    UNION SELECT slot FROM convoke_outbox WHERE scope = $2",
);
/// The counts of [`SLOT`], and whether the slot has deferred rows under the scope `$3`.
static SWEPT_SLOT: Statement = Statement::new(
    "SELECT coalesce(max(waiting), 0), coalesce(max(set_aside), 0),
        (SELECT count(*) FROM (SELECT 1 FROM convoke_outbox WHERE scope = $3 AND slot = $2 LIMIT 1) AS deferred)
    FROM convoke_slots WHERE scope = $1 AND slot = $2",
);
/// A lease that has 30 s more left than a new one would was taken before the clock was set back.
static TAKE: Statement = Statement::new(
    "UPDATE convoke_slots SET relay = $3, fence = fence + 1, lease_until = {now} + $4
    WHERE scope = $1 AND slot = $2 AND waiting > 0
        AND (relay = $3 OR lease_until <= {now} OR lease_until > {now} + $4 + 30000)
    RETURNING waiting, set_aside, fence",
);
/// The first `$3` rows, up to the one with which they reach `$4` bytes. Neither database reads a message to find its length.
static ROWS: Statement = Statement::new(
    "SELECT place, {now} - stored_at, id, message FROM convoke_outbox
    WHERE scope = $1 AND slot = $2 AND problem = '' AND place <= (
        SELECT max(place) FROM (
            SELECT place, sum(bytes) OVER (ORDER BY place) - bytes AS earlier FROM (
                SELECT place, length(message) AS bytes FROM convoke_outbox
                WHERE scope = $1 AND slot = $2 AND problem = '' ORDER BY place LIMIT $3
            ) AS head
        ) AS summed WHERE earlier < $4
    ) ORDER BY place LIMIT $3",
);
static REMOVE: Statement = Statement::new(
    "DELETE FROM convoke_outbox WHERE scope = $1 AND slot = $2 AND problem = '' AND place IN ({numbers})
    RETURNING place",
);
static PUT_ASIDE: Statement = Statement::new(
    "UPDATE convoke_outbox SET problem = $4, stored_at = {now}
    WHERE scope = $1 AND slot = $2 AND problem = '' AND place = $3
    RETURNING place",
);
/// Subtracts settled rows from the slot. Renews the lease, or ends it with the last row.
static SETTLE: Statement = Statement::new(
    "UPDATE convoke_slots SET
        waiting = waiting - $5, set_aside = set_aside + $6,
        lease_until = CASE WHEN waiting = $5 THEN 0 ELSE {now} + $7 END
    WHERE scope = $1 AND slot = $2 AND relay = $3 AND fence = $4
    RETURNING waiting, set_aside, fence",
);
static GIVE_BACK: Statement = Statement::new(
    "UPDATE convoke_slots SET lease_until = 0
    WHERE scope = $1 AND slot = $2 AND relay = $3 AND fence = $4 RETURNING fence",
);

/// The slots of the outbox, as relays use them.
pub(crate) struct OutboxSlots<D: SqlDatabase> {
    pub(super) lanes: Arc<Lanes<D>>,
    pub(super) settle_queue: BatchQueue<PublishedRows>,
}

impl<D: SqlDatabase> OutboxSlots<D> {
    pub(crate) fn new(lanes: &Arc<Lanes<D>>) -> Self {
        Self { lanes: Arc::clone(lanes), settle_queue: BatchQueue::start(&lanes.statements, SETTLE_WAIT_MAX) }
    }

    pub(crate) async fn with_rows(&self, outbox: &RelaySettings) -> Result<Vec<u16>, StoreError> {
        let deferred = deferred_scope(outbox);
        let values = [SqlValue::Text(&outbox.scope), SqlValue::Text(&deferred)];
        let found = self.lanes.read(&SLOTS_WITH_ROWS, &values).await?;
        Ok(found.iter().filter_map(|row| u16::try_from(row.number(0)).ok()).collect())
    }

    pub(crate) async fn take(&self, outbox: &RelaySettings, slot: u16) -> Result<SlotState, StoreError> {
        let [waiting, set_aside] = self.swept_counts(outbox, slot).await?;
        if waiting == 0 {
            return Ok(SlotState { set_aside, ..SlotState::default() });
        }
        let key = [SqlValue::Text(&outbox.scope), SqlValue::Number(slot.into())];
        let [scope, slot] = key;
        let relay = SqlValue::Bytes(outbox.relay.as_bytes());
        let taken = self.lanes.write(&TAKE, &[scope, slot, relay, SqlValue::millis(outbox.lease)]).await?;
        match taken.first() {
            Some(taken) => {
                self.slot_state(outbox, key, taken.count(0), taken.count(1), Some(taken.count(2))).await
            }
            None => self.slot_state(outbox, key, waiting, set_aside, None).await,
        }
    }

    pub(crate) async fn settle(
        &self,
        outbox: &RelaySettings,
        slot_lease: SlotLease,
        rows: &[RowResult],
    ) -> Result<SlotState, StoreError> {
        let key = [SqlValue::Text(&outbox.scope), SqlValue::Number(slot_lease.slot.into())];
        let settled = if rows.iter().all(|row| row.set_aside.is_none()) {
            self.settle_published(outbox, slot_lease, rows).await?
        } else {
            let mut transaction = self.lanes.begin_writing(Durability::Async).await?;
            let settled = within::<D, _>(Self::settle_rows(&mut transaction, outbox, slot_lease, rows)).await;
            let settled = transaction.noted(settled).map_err(store_error)?;
            settled.map(|[waiting, set_aside]| SettledSlot { waiting, set_aside, rows: None })
        };
        if let Some(SettledSlot { waiting, set_aside, rows }) = settled {
            let fence = Some(slot_lease.fence);
            return match rows.filter(|rows| rows.len() <= outbox.batch_max) {
                Some(rows) => state_with(rows, waiting, set_aside, fence),
                None => self.slot_state(outbox, key, waiting, set_aside, fence).await,
            };
        }
        let [waiting, set_aside] = self.slot_counts(&outbox.scope, slot_lease.slot).await?;
        self.slot_state(outbox, key, waiting, set_aside, None).await
    }

    pub(crate) async fn give_back(&self, outbox: &RelaySettings, lease: SlotLease) -> Result<(), StoreError> {
        self.lanes.write(&GIVE_BACK, &held_slot(outbox, lease)).await.map(drop)
    }

    /// The number of rows of a slot that wait, and of those that are quarantined.
    pub(crate) async fn slot_counts(&self, scope: &str, slot: u16) -> Result<[u64; 2], StoreError> {
        let key = [SqlValue::Text(scope), SqlValue::Number(slot.into())];
        let found = self.lanes.read(&SLOT, &key).await?;
        Ok(found.first().map_or([0, 0], |found| [found.count(0), found.count(1)]))
    }

    /// Like [`slot_counts`](Self::slot_counts), after it has moved the deferred rows that a node left behind into the slot.
    async fn swept_counts(&self, outbox: &RelaySettings, slot: u16) -> Result<[u64; 2], StoreError> {
        let deferred = deferred_scope(outbox);
        let values =
            [SqlValue::Text(&outbox.scope), SqlValue::Number(slot.into()), SqlValue::Text(&deferred)];
        let Some(found) = self.lanes.read(&SWEPT_SLOT, &values).await?.pop() else {
            return Ok([0, 0]);
        };
        if found.count(2) == 0 {
            return Ok([found.count(0), found.count(1)]);
        }
        self.move_deferred(outbox, &[slot]).await?;
        self.slot_counts(&outbox.scope, slot).await
    }

    /// Removes rows, and returns how many wait and are quarantined. Returns `None`, and changes nothing, if another relay has
    /// the slot.
    async fn settle_rows(
        transaction: &mut LaneConnection<D>,
        outbox: &RelaySettings,
        slot_lease: SlotLease,
        rows: &[RowResult],
    ) -> Result<Option<[u64; 2]>, sqlx::Error> {
        let [scope, slot, relay, fence] = held_slot(outbox, slot_lease);
        let places = published_places(rows);
        let removed = transaction.fetch(&REMOVE, &[scope, slot, SqlValue::Text(&places)]).await?.len();
        let mut put_aside = 0;
        for row in rows {
            let Some(problem) = &row.set_aside else { continue };
            let place = SqlValue::Number(row.place.parse().unwrap_or(-1));
            let values = [scope, slot, place, SqlValue::Text(shortened(problem))];
            put_aside += transaction.fetch(&PUT_ASIDE, &values).await?.len();
        }
        let values = [
            scope,
            slot,
            relay,
            fence,
            SqlValue::count(removed + put_aside),
            SqlValue::count(put_aside),
            SqlValue::millis(outbox.lease),
        ];
        let settled = transaction.fetch(&SETTLE, &values).await?;
        let Some(settled) = settled.first() else { return Ok(None) };
        transaction.commit().await?;
        Ok(Some([settled.count(0), settled.count(1)]))
    }

    /// The state of a slot, with its oldest rows for the relay that holds it under this fence.
    async fn slot_state(
        &self,
        outbox: &RelaySettings,
        [scope, slot]: [SqlValue<'_>; 2],
        waiting: u64,
        set_aside: u64,
        fence: Option<u64>,
    ) -> Result<SlotState, StoreError> {
        if waiting == 0 {
            return Ok(SlotState { set_aside, ..SlotState::default() });
        }
        let rows_max = if fence.is_some() { SqlValue::count(outbox.batch_max) } else { SqlValue::count(1) };
        let found =
            self.lanes.read(&ROWS, &[scope, slot, rows_max, SqlValue::count(RowBatch::BYTES_MAX)]).await?;
        state_with(found, waiting, set_aside, fence)
    }
}

/// The state of a slot whose oldest rows were read as by [`ROWS`].
fn state_with(
    found: Vec<StoredRow>,
    waiting: u64,
    set_aside: u64,
    fence: Option<u64>,
) -> Result<SlotState, StoreError> {
    let oldest = found.first().map(|row| Duration::from_millis(row.count(1)));
    let row = |mut row: StoredRow| {
        let (place, id, bytes) = (row.number(0).to_string(), row.uuid(0)?, row.bytes(1).into());
        Ok((place, StagedRow { id, bytes }))
    };
    let rows = found.into_iter().map(row).collect::<Result<Vec<_>, StoreError>>()?;
    let batch = fence.filter(|_| !rows.is_empty()).map(|fence| RowBatch { fence, rows });
    Ok(SlotState { waiting, oldest, set_aside, batch })
}

pub(crate) fn held_slot(outbox: &RelaySettings, slot_lease: SlotLease) -> [SqlValue<'_>; 4] {
    [
        SqlValue::Text(&outbox.scope),
        SqlValue::Number(slot_lease.slot.into()),
        SqlValue::Bytes(outbox.relay.as_bytes()),
        SqlValue::Number(i64::try_from(slot_lease.fence).unwrap_or(-1)), // no lease has it
    ]
}

/// The places of the rows that the broker has taken, as a list in JSON.
pub(crate) fn published_places(rows: &[RowResult]) -> String {
    let published = rows.iter().filter(|row| row.set_aside.is_none()).map(|row| &*row.place);
    format!("[{}]", published.collect::<Vec<_>>().join(","))
}

/// A problem as it is stored. It is never empty, because that marks a waiting row.
fn shortened(problem: &str) -> &str {
    if problem.is_empty() { "unknown" } else { &problem[..problem.floor_char_boundary(PROBLEM_BYTES_MAX)] }
}
