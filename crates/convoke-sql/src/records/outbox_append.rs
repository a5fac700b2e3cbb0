//! Appends the rows of a commit to their outbox slots.
use std::{fmt::Write as _, ops::RangeInclusive};

use convoke_core::backend::outbox::{CommitReceipt, RelayOwner, RelaySettings, RowsBySlot, StagedRow};

use crate::{
    base::statement::Statement,
    database::{SqlDatabase, SqlValue, StoredRow, rows_max},
    pool::{
        connection::LaneConnection,
        shared_transaction::{take_verification, verify},
    },
};

/// The most rows that [`INSERT`] takes at once.
const PACKED_ROWS_MAX: usize = 1024;

/// Reserves places for new rows, and locks each slot until the transaction ends. Places are therefore in commit order, and no
/// relay skips a transaction that ends late.
///
/// If a slot was empty, the committing relay gets its lease. A slot that is full returns no row.
macro_rules! reserve {
    ($slots:literal) => {
        concat!(
            "INSERT INTO convoke_slots AS s (scope, slot, last_place, waiting, set_aside, relay, fence, lease_until) ",
            $slots,
            " ON CONFLICT (scope, slot) DO UPDATE SET
                last_place = s.last_place + excluded.waiting,
                waiting = s.waiting + excluded.waiting,
                relay = CASE WHEN s.waiting = 0 THEN excluded.relay ELSE s.relay END,
                fence = CASE WHEN s.waiting = 0 THEN s.fence + 1 ELSE s.fence END,
                lease_until = CASE WHEN s.waiting = 0 THEN excluded.lease_until ELSE s.lease_until END
            WHERE s.waiting + excluded.waiting <= $6
            RETURNING last_place, waiting, fence, lease_until - {now}, slot"
        )
    };
    () => {
        reserve!("VALUES ($1, $2, $3, $3, 0, $4, 1, {now} + $5)")
    };
}
static RESERVE: Statement = Statement::new(reserve!());
/// Inserts many rows without array parameters. `$4` holds the ID and the message of each row, one after another.
static INSERT: Statement = Statement::new(
    "INSERT INTO convoke_outbox (scope, slot, place, id, message, stored_at)
    SELECT $1, $2, place, substr($4, start, 16), substr($4, start + 16, size), {now} FROM {packed_rows}",
);
/// Reserves the place of a single row and inserts it, where one statement can do both.
static RESERVE_AND_INSERT: Statement = Statement::new(concat!(
    "WITH reserved (place, waiting, fence, lease_left, slot) AS (",
    reserve!(),
    "), inserted AS (
        INSERT INTO convoke_outbox (scope, slot, place, id, message, stored_at)
        SELECT $1, $2, place, $7, $8, {now} FROM reserved
    )
    SELECT * FROM reserved",
));
/// Stores the outcome of the claim `$9` to `$15`. It returns a row if it did.
macro_rules! complete {
    () => {
        "UPDATE convoke_claims SET state = $13, answer = $14, lease_until = 0, keep_until = {now} + $15
        WHERE scope = $9 AND key = $10 AND owner = $11 AND fence = $12 AND state = 0"
    };
}
/// Stores an outcome and does the work of [`RESERVE_AND_INSERT`]. Its last row is the reservation, or zeros if the slot is full. It
/// returns no row if the claim is not held.
static COMPLETE_AND_INSERT: Statement = Statement::new(concat!(
    "WITH completed AS (",
    complete!(),
    " RETURNING 0), reserved (place, waiting, fence, lease_left, slot) AS (",
    reserve!("SELECT $1, $2, $3, $3, 0, $4, 1, {now} + $5 FROM completed"),
    "), inserted AS (
        INSERT INTO convoke_outbox (scope, slot, place, id, message, stored_at)
        SELECT $1, $2, place, $7, $8, {now} FROM reserved
    )
    SELECT coalesce(place, 0), coalesce(waiting, 0), coalesce(fence, 0), coalesce(lease_left, 0)
    FROM completed LEFT JOIN reserved ON true",
));
/// [`COMPLETE_AND_INSERT`] for SQLite, where `changes()` counts the rows of the statement before.
macro_rules! complete_and_insert_in_steps {
    () => {
        concat!(
            complete!(),
            "; SELECT 0 WHERE changes() > 0; ",
            reserve!("SELECT $1, $2, $3, $3, 0, $4, 1, {now} + $5 WHERE changes() > 0"),
            "; INSERT INTO convoke_outbox (scope, slot, place, id, message, stored_at)
            SELECT $1, $2, last_place, $7, $8, {now} FROM convoke_slots WHERE scope = $1 AND slot = $2 AND changes() > 0",
        )
    };
}
static COMPLETE_AND_INSERT_IN_STEPS: Statement = Statement::new(complete_and_insert_in_steps!());
static VERIFY_COMPLETE_AND_INSERT: Statement =
    Statement::new(concat!(verify!(), "; ", complete_and_insert_in_steps!()));
/// Appends any number of rows in one round trip, which keeps the slots locked briefly. The arrays have one element per row, and
/// `$3` counts the rows that follow it in its slot. The first `ORDER BY` is the lock order.
static RESERVE_AND_INSERT_ALL: Statement = Statement::new(concat!(
    "WITH reserved (last_place, waiting, fence, lease_left, slot) AS (",
    reserve!(
        "SELECT $1, slot, count(*), count(*), 0, $4, 1, {now} + $5 FROM unnest($2) AS slot GROUP BY slot ORDER BY slot"
    ),
    "), inserted AS (
        INSERT INTO convoke_outbox (scope, slot, place, id, message, stored_at)
        SELECT $1, slot, last_place - followers, id, message, {now}
        FROM unnest($2, $3, $7, $8) AS m (slot, followers, id, message) JOIN reserved USING (slot)
    )
    SELECT * FROM reserved ORDER BY slot",
));

/// Appends the rows and returns a receipt for each slot. Returns `None` if a slot is full; the caller must then roll back.
pub(crate) async fn append<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    outbox: &RelaySettings,
    slots: &RowsBySlot,
) -> Result<Option<Vec<CommitReceipt>>, sqlx::Error> {
    if slots.values().all(Vec::is_empty) {
        let receipt = |&slot| CommitReceipt { version: 0, slot, waiting: 0, relay: RelayOwner::Others };
        return Ok(Some(slots.keys().map(receipt).collect()));
    }
    // `reserve!` checks the limit only for slots that already exist.
    if slots.values().any(|rows| rows.len() as u64 > outbox.rows_max) {
        return Ok(None);
    }
    // Most commits have one row, and its statement needs no arrays.
    let reserved = if D::WRITES_IN_WITH && slots.values().map(Vec::len).sum::<usize>() != 1 {
        let text = RESERVE_AND_INSERT_ALL.text_in(&D::DIALECT, connection.schema.as_ref());
        D::append_rows(connection, text, outbox, slots).await?
    } else {
        Box::pin(append_slot_by_slot(connection, outbox, slots)).await?
    };
    if reserved.len() < slots.len() {
        return Ok(None);
    }
    let receipts =
        slots.iter().zip(reserved).map(|((&slot, rows), reserved)| receipt(slot, rows.len(), &reserved));
    Ok(Some(receipts.collect()))
}

/// The result of [`complete_and_append`].
pub(crate) enum Completed {
    Appended(CommitReceipt),
    /// The caller must roll back.
    Full,
    /// Nothing was written, because the claim is not held.
    NotHeld,
}

/// Stores the outcome of a claim and appends one row, in one round trip. Most commits need no more.
pub(crate) async fn complete_and_append<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    completion: [SqlValue<'_>; 7],
    outbox: &RelaySettings,
    (slot, row): (u16, &StagedRow),
) -> Result<Completed, sqlx::Error> {
    let row = [SqlValue::Bytes(row.id.as_bytes()), SqlValue::Bytes(&row.bytes)];
    let values = [&reservation(outbox, slot, 1)[..], &row, &completion].concat();
    let statement = if connection.is_for_handler && D::ONE_WRITER {
        &VERIFY_COMPLETE_AND_INSERT
    } else if D::WRITES_IN_WITH {
        &COMPLETE_AND_INSERT
    } else {
        &COMPLETE_AND_INSERT_IN_STEPS
    };
    let mut rows = connection.fetch(statement, &values).await?;
    if connection.is_for_handler && D::ONE_WRITER {
        take_verification(connection, &mut rows);
    }
    Ok(match rows.pop() {
        Some(reserved) if reserved.count(1) > 0 => Completed::Appended(receipt(slot, 1, &reserved)),
        Some(_) => Completed::Full,
        None => Completed::NotHeld,
    })
}

pub(crate) fn receipt(slot: u16, count: usize, reserved: &StoredRow) -> CommitReceipt {
    let (waiting, fence, lease_left) = (reserved.count(1), reserved.count(2), reserved.number(3));
    let relay = if waiting == count as u64 {
        RelayOwner::Yours { fence, places: places(reserved, count).map(|place| place.to_string()).collect() }
    } else if lease_left > 0 {
        RelayOwner::Others
    } else {
        RelayOwner::Take
    };
    CommitReceipt { version: 0, slot, waiting, relay }
}

/// The values of [`RESERVE`].
pub(crate) fn reservation(outbox: &RelaySettings, slot: u16, count: usize) -> [SqlValue<'_>; 6] {
    [
        SqlValue::Text(&outbox.scope),
        SqlValue::Number(slot.into()),
        SqlValue::count(count),
        SqlValue::Bytes(outbox.relay.as_bytes()),
        SqlValue::millis(outbox.lease),
        SqlValue::Number(rows_max(outbox)),
    ]
}

/// Appends rows with statements that every database has, and returns the reservation of each slot up to the first full one.
///
/// Slots must be locked in ascending order, or commits could deadlock each other.
async fn append_slot_by_slot<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    outbox: &RelaySettings,
    slots: &RowsBySlot,
) -> Result<Vec<StoredRow>, sqlx::Error> {
    let mut reservations = Vec::with_capacity(slots.len());
    for (&slot, rows) in slots {
        let mut values = reservation(outbox, slot, rows.len()).to_vec();
        let (reserve, rows) = match &rows[..] {
            [row] if D::WRITES_IN_WITH => {
                values.extend([SqlValue::Bytes(row.id.as_bytes()), SqlValue::Bytes(&row.bytes)]);
                (&RESERVE_AND_INSERT, &[][..])
            }
            rows => (&RESERVE, rows),
        };
        let Some(reserved) = connection.fetch(reserve, &values).await?.pop() else { break };
        insert_rows(connection, &outbox.scope, slot, *places(&reserved, rows.len()).start(), rows).await?;
        reservations.push(reserved);
    }
    Ok(reservations)
}

/// Inserts rows at consecutive places of a slot.
pub(crate) async fn insert_rows<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    scope: &str,
    slot: u16,
    first_place: i64,
    rows: &[StagedRow],
) -> Result<(), sqlx::Error> {
    let mut places = first_place..;
    for rows in rows.chunks(PACKED_ROWS_MAX) {
        let (mut index, mut packed) = (String::new(), Vec::new());
        for (row, place) in rows.iter().zip(&mut places) {
            let _ = write!(index, ",[{place},{},{}]", packed.len() + 1, row.bytes.len()); // a string cannot fail
            packed.extend_from_slice(row.id.as_bytes());
            packed.extend_from_slice(&row.bytes);
        }
        let index = format!("[{}]", &index[1..]);
        let values = [
            SqlValue::Text(scope),
            SqlValue::Number(slot.into()),
            SqlValue::Text(&index),
            SqlValue::Bytes(&packed),
        ];
        connection.fetch(&INSERT, &values).await?;
    }
    Ok(())
}

/// The places that were reserved for `count` rows.
fn places(reserved: &StoredRow, count: usize) -> RangeInclusive<i64> {
    let last = reserved.number(0);
    last - i64::try_from(count).unwrap_or_default() + 1..=last
}
