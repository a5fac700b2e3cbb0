//! Removes rows that the broker has taken. The slots of a busy relay share a statement on Postgres, and a transaction on SQLite.
use std::time::Duration;

use convoke_core::backend::{
    outbox::{RelaySettings, RowResult, SlotLease},
    store::StoreError,
};
use tokio::time::Instant;

use super::outbox::{OutboxSlots, held_slot, published_places};
use crate::{
    base::statement::Statement,
    database::{Durability, SqlColumn, SqlDatabase, SqlValue, StoredRow, millis},
    pool::batch_queue::Batched,
};

/// The batches that a slot tries before it waits alone for its lock. Commits lock it briefly.
const BATCH_TRIES: u32 = 3;
/// The longest time that a slot waits for a batch. After so long it tries no other.
pub(crate) const SETTLE_WAIT_MAX: Duration = Duration::from_millis(500);

/// Selects the next rows `o` of the slot `s` if they are few and small, which saves the relay a read.
macro_rules! few_next_rows {
    () => {
        "o.scope = s.scope AND o.slot = s.slot AND place > last_place - waiting AND waiting BETWEEN 1 AND 8
        AND problem = '' AND length(message) <= 16384"
    };
}

/// Removes published rows and subtracts them, if the relay still has the slot.
static SETTLE: Statement = Statement::new(
    "WITH held AS (
        SELECT fence FROM convoke_slots
        WHERE scope = $1 AND slot = $2 AND relay = $4 AND fence = $5 FOR UPDATE
    ), removed AS (
        DELETE FROM convoke_outbox WHERE scope = $1 AND slot = $2 AND problem = '' AND place IN ({numbers})
            AND EXISTS (SELECT FROM held)
        RETURNING place
    )
    UPDATE convoke_slots SET
        waiting = waiting - (SELECT count(*) FROM removed),
        lease_until = CASE WHEN waiting = (SELECT count(*) FROM removed) THEN 0 ELSE {now} + $6 END
    WHERE scope = $1 AND slot = $2 AND relay = $4 AND fence = $5
    RETURNING waiting, set_aside",
);
/// [`SETTLE`] for SQLite, where `changes()` counts the rows of the statement before.
static SETTLE_IN_STEPS: Statement = Statement::new(concat!(
    "DELETE FROM convoke_outbox WHERE scope = $1 AND slot = $2 AND problem = '' AND place IN ({numbers})
        AND EXISTS (SELECT 1 FROM convoke_slots WHERE scope = $1 AND slot = $2 AND relay = $4 AND fence = $5);
    UPDATE convoke_slots SET
        waiting = waiting - changes(), lease_until = CASE WHEN waiting = changes() THEN 0 ELSE {now} + $6 END
    WHERE scope = $1 AND slot = $2 AND relay = $4 AND fence = $5
    RETURNING waiting, set_aside;
    SELECT place, {now} - stored_at, id, message FROM convoke_slots s, convoke_outbox o
    WHERE s.scope = $1 AND s.slot = $2 AND relay = $4 AND fence = $5 AND ",
    few_next_rows!(),
));
/// [`SETTLE`] for many slots. Each row is found by its key and removed by its address, so that no plan reads a slot's backlog.
/// Joining by two columns makes the planner expect one address. For more, it would read a small table, also after it has grown.
static SETTLE_ALL: Statement = Statement::new(concat!(
    "WITH held AS (
        SELECT DISTINCT ON (scope, slot) a.* FROM unnest((SELECT $1), (SELECT $2), (SELECT $3), (SELECT $4), (SELECT $5))
            WITH ORDINALITY AS a (scope, slot, relay, fence, lease, position),
        LATERAL (
            SELECT FROM convoke_slots WHERE scope = a.scope AND slot = a.slot AND relay = a.relay AND fence = a.fence
            FOR UPDATE SKIP LOCKED
        ) locked
    ), published AS MATERIALIZED (
        SELECT (SELECT ctid FROM convoke_outbox WHERE scope = h.scope AND slot = h.slot AND place = p.place AND problem = '') AS address
        FROM held h JOIN unnest((SELECT $6), (SELECT $7), (SELECT $8)) AS p (position, slot, place) USING (position, slot)
    ), removed AS (
        DELETE FROM convoke_outbox o USING published WHERE o.ctid = address
        RETURNING scope, slot, place
    ), settled AS (
        UPDATE convoke_slots s SET
            waiting = waiting - gone, lease_until = CASE WHEN waiting = gone THEN 0 ELSE {now} + lease END
        FROM held h, LATERAL (SELECT count(*) AS gone FROM removed WHERE scope = h.scope AND slot = h.slot) counted
        WHERE s.scope = h.scope AND s.slot = h.slot
        RETURNING position, s.scope, s.slot, waiting, set_aside, last_place
    )
    SELECT position, found.* FROM settled s, LATERAL (
        SELECT waiting, set_aside, ''::bytea, ''::bytea
        UNION ALL SELECT place, {now} - stored_at, id, message FROM convoke_outbox o
        WHERE (scope, slot, place) NOT IN (SELECT * FROM removed) AND ",
    few_next_rows!(),
    ") found",
));

/// A slot whose relay has settled rows.
pub(crate) struct SettledSlot {
    pub(crate) waiting: u64,
    pub(crate) set_aside: u64,
    /// All waiting rows, oldest first, or `None` if they have to be read.
    pub(crate) rows: Option<Vec<StoredRow>>,
}

impl SettledSlot {
    /// Reads the row of counts, which has no ID, and the next rows. `None`: nothing was settled.
    fn of(found: Vec<StoredRow>) -> Option<Self> {
        let (mut rows, mut counts): (Vec<_>, Vec<_>) = found.into_iter().partition(StoredRow::has_bytes);
        let counts = counts.pop()?;
        let (waiting, set_aside) = (counts.count(0), counts.count(1));
        rows.sort_by_key(|row| row.number(0));
        Some(Self { waiting, set_aside, rows: (rows.len() as u64 == waiting).then_some(rows) })
    }
}

/// The published rows of a slot, which wait for their batch.
pub(crate) struct PublishedRows {
    outbox: RelaySettings,
    slot_lease: SlotLease,
    places: Vec<i64>,
}

impl Batched for PublishedRows {
    const MAY_OVERLAP: bool = true;

    fn statement() -> &'static Statement {
        &SETTLE_ALL
    }

    fn columns(batch: &[Self]) -> Vec<SqlColumn<'_>> {
        let (mut positions, mut slots, mut places) = (Vec::new(), Vec::new(), Vec::new());
        for (position, each) in (1..).zip(batch) {
            places.extend(&each.places);
            positions.resize(places.len(), position);
            slots.resize(places.len(), each.slot_lease.slot.into());
        }
        vec![
            SqlColumn::texts(batch, |each| &each.outbox.scope),
            SqlColumn::numbers(batch, |each| each.slot_lease.slot.into()),
            SqlColumn::bytes(batch, |each| each.outbox.relay.as_bytes()),
            SqlColumn::numbers(batch, |each| each.slot_lease.fence.cast_signed()),
            SqlColumn::numbers(batch, |each| millis(each.outbox.lease)),
            SqlColumn::Numbers(positions),
            SqlColumn::Numbers(slots),
            SqlColumn::Numbers(places),
        ]
    }

    fn durability(&self) -> Durability {
        Durability::Async
    }
}

impl<D: SqlDatabase> OutboxSlots<D> {
    /// Removes rows that the broker has taken. `None`: another relay has the slot, and nothing changed.
    pub(crate) async fn settle_published(
        &self,
        outbox: &RelaySettings,
        slot_lease: SlotLease,
        rows: &[RowResult],
    ) -> Result<Option<SettledSlot>, StoreError> {
        self.lanes.checked().await?;
        let queue = &self.settle_queue;
        let lone_turn = queue.lone_turn();
        if lone_turn.is_none() {
            let since = Instant::now();
            for _ in (0..BATCH_TRIES).take_while(|_| since.elapsed() < SETTLE_WAIT_MAX) {
                let places = rows.iter().filter_map(|row| row.place.parse().ok()).collect();
                let published = PublishedRows { outbox: outbox.clone(), slot_lease, places };
                if let Some(settled) = SettledSlot::of(queue.run(published).await) {
                    return Ok(Some(settled));
                }
            }
        }
        let [scope, slot, relay, fence] = held_slot(outbox, slot_lease);
        let places = published_places(rows);
        let values = [scope, slot, SqlValue::Text(&places), relay, fence, SqlValue::millis(outbox.lease)];
        let statement = if D::WRITES_IN_WITH { &SETTLE } else { &SETTLE_IN_STEPS };
        self.lanes.write(statement, &values).await.map(SettledSlot::of)
    }
}
