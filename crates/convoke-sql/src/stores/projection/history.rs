//! The kept events.
//!
//! Only the primary key of `convoke_history` begins with the scope or has the order of the positions. No planner can therefore
//! search for a rare event among all the others.
use std::time::{Duration, UNIX_EPOCH};

use convoke_core::backend::{
    projection::{HistoryPage, KeptEvent, LOCAL_EPOCH},
    store::StoreError,
    transport::Position,
};
use serde_json::json;

use super::{SqlProjections, number};
use crate::{
    base::{error::store_error, statement::Statement},
    database::{Durability, SqlDatabase, SqlValue, StoredRow, millis, within},
    pool::connection::LaneConnection,
};

/// One statement reads or writes no further event after this many bytes.
const BYTES_AT_ONCE: usize = 4 * 1024 * 1024;
/// The most events in one page. [`PAGE_BY_LATERAL`] repeats the number.
const PAGE_MAX: usize = 256;
/// The most events that one statement writes.
const EVENTS_AT_ONCE: usize = 1024;

/// Merges the next `$5` events of each name in `$2`, and cuts the result at `$5` events or `$6` bytes.
macro_rules! page {
    ($each_name:literal) => {
        concat!(
            "SELECT epoch, sequence, stored_at, id, name, event FROM (
                SELECT *, sum(length(event)) OVER (ORDER BY epoch, sequence) - length(event) AS bytes_before FROM (
                    SELECT h.epoch, h.sequence, h.stored_at, h.id, h.name, h.event FROM {names} ",
            $each_name,
            " ORDER BY h.epoch, h.sequence LIMIT $5
                ) AS merged
            ) AS page WHERE bytes_before < $6 ORDER BY epoch, sequence"
        )
    };
}
/// Postgres takes a limit that it cannot see for a small share of the rows, and then reads the index in order even if the table
/// has no statistics. The constant limit keeps the estimated cost low. Without it, Postgres would spend 100 ms on compiling the
/// statement (JIT) for each page of a large history.
static PAGE_BY_LATERAL: Statement = Statement::new(page!(
    "CROSS JOIN LATERAL (
        SELECT * FROM (
            SELECT * FROM convoke_history WHERE scope = $1 AND name = names.value AND (epoch, sequence) > ($3, $4)
            ORDER BY epoch, sequence LIMIT (SELECT $5)
        ) AS next_events LIMIT 256
    ) AS h"
));
static PAGE_BY_ROWID: Statement = Statement::new(page!(
    "CROSS JOIN convoke_history h WHERE h.rowid IN (
        SELECT rowid FROM convoke_history WHERE scope = $1 AND name = names.value AND (epoch, sequence) > ($3, $4)
        ORDER BY epoch, sequence LIMIT $5
    )"
));
/// The last `$5` events of the key `$2`, cut at `$6` bytes. The first condition repeats the expression of the index.
static PAGE_OF_KEY: Statement = Statement::new(
    "SELECT epoch, sequence, stored_at, id, name, event FROM (
        SELECT *, sum(length(event)) OVER (ORDER BY epoch DESC, sequence DESC) - length(event) AS bytes_before FROM (
            SELECT epoch, sequence, stored_at, id, name, event FROM convoke_history
            WHERE substr(key, 1, 200) = substr($2, 1, 200) AND key = $2 AND scope = $1 AND (epoch, sequence) < ($3, $4)
            ORDER BY epoch DESC, sequence DESC LIMIT $5
        ) AS newest
    ) AS page WHERE bytes_before < $6 ORDER BY epoch DESC, sequence DESC",
);
/// `$3` is the local epoch, which is the lowest. An equality would let the planner use the index of the positions.
static LAST_LOCAL: Statement = Statement::new(
    "SELECT coalesce(max((
        SELECT sequence FROM convoke_history WHERE scope = $1 AND name = names.value AND epoch <= $3
        ORDER BY epoch DESC, sequence DESC LIMIT 1
    )), 0) FROM {names}",
);
/// `$2` holds the ID and the bytes of each event, one after another. `$3` lists their other columns and their offsets in `$2`.
static INSERT: Statement = Statement::new(
    "INSERT INTO convoke_history (scope, name, key, epoch, sequence, stored_at, id, event)
    SELECT $1, value->>0, value->>1, CAST(value->>2 AS BIGINT), CAST(value->>3 AS BIGINT), CAST(value->>4 AS BIGINT),
        substr($2, CAST(value->>5 AS INTEGER), 16), substr($2, CAST(value->>5 AS INTEGER) + 16, CAST(value->>6 AS INTEGER))
    FROM {lists} WHERE true ON CONFLICT DO NOTHING",
);
/// Reserves sequence numbers, and locks the row until the commit. Events therefore become visible in the order of their numbers.
static RESERVE: Statement = Statement::new(
    "INSERT INTO convoke_history_ends AS e (scope, last_sequence) VALUES ($1, $2)
    ON CONFLICT (scope) DO UPDATE SET last_sequence = e.last_sequence + $2 RETURNING last_sequence - $2",
);

impl<D: SqlDatabase> SqlProjections<D> {
    pub(super) async fn history_page(
        &self,
        scope: &str,
        page: HistoryPage<'_>,
    ) -> Result<Vec<KeptEvent>, StoreError> {
        let names = name_list(page.names);
        let values = [
            SqlValue::Text(scope),
            SqlValue::Text(&names),
            number(page.after.epoch),
            number(page.after.sequence),
            SqlValue::count(page.limit.clamp(1, PAGE_MAX)),
            SqlValue::count(BYTES_AT_ONCE),
        ];
        let statement = if D::DIALECT.has_lateral { &PAGE_BY_LATERAL } else { &PAGE_BY_ROWID };
        self.read(statement, &values).await?.into_iter().map(kept_event).collect()
    }

    pub(super) async fn page_of_key(
        &self,
        scope: &str,
        key: &str,
        before: Option<Position>,
        limit: usize,
    ) -> Result<Vec<KeptEvent>, StoreError> {
        let before = before.unwrap_or(Position { epoch: u64::MAX, sequence: u64::MAX });
        let key = key_column(key);
        let values = [
            SqlValue::Text(scope),
            SqlValue::Text(&key),
            number(before.epoch),
            number(before.sequence),
            SqlValue::count(limit.clamp(1, PAGE_MAX)),
            SqlValue::count(BYTES_AT_ONCE),
        ];
        self.read(&PAGE_OF_KEY, &values).await?.into_iter().map(kept_event).collect()
    }

    pub(super) async fn last_local_event(&self, scope: &str, names: &[&str]) -> Result<u64, StoreError> {
        let names = name_list(names);
        let values = [SqlValue::Text(scope), SqlValue::Text(&names), number(LOCAL_EPOCH)];
        Ok(self.read(&LAST_LOCAL, &values).await?.first().map_or(0, |row| row.count(0)))
    }

    pub(super) async fn append_events(&self, scope: &str, events: &[KeptEvent]) -> Result<(), StoreError> {
        self.0.require_projection_tables().await?;
        let mut transaction = self.0.inner.lanes.begin_writing(Durability::Synced).await?;
        let appended = async {
            let values = [SqlValue::Text(scope), SqlValue::count(events.len())];
            let reserved = within::<D, _>(transaction.fetch(&RESERVE, &values)).await?;
            let before = reserved.first().ok_or(sqlx::Error::RowNotFound)?.count(0);
            insert_events(&mut transaction, scope, events, Some(before + 1)).await?;
            within::<D, _>(transaction.commit()).await
        };
        let appended = appended.await;
        transaction.noted(appended).map_err(store_error)
    }
}

/// Inserts events at their own positions, or in the local epoch from the sequence number `first_local` on.
pub(super) async fn insert_events<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    scope: &str,
    events: &[KeptEvent],
    first_local: Option<u64>,
) -> Result<(), sqlx::Error> {
    let mut events = events.iter().zip(0..).peekable();
    while events.peek().is_some() {
        let (mut lists, mut packed) = (Vec::new(), Vec::new());
        while lists.len() < EVENTS_AT_ONCE
            && packed.len() < BYTES_AT_ONCE
            && let Some((event, index)) = events.next()
        {
            let Position { epoch, sequence } = first_local
                .map_or(event.position, |first| Position { epoch: LOCAL_EPOCH, sequence: first + index });
            let stored = millis(event.stored.duration_since(UNIX_EPOCH).unwrap_or_default());
            let key = event.key.as_deref().map(key_column);
            lists.push(json!([
                event.name,
                key,
                epoch,
                sequence,
                stored,
                packed.len() + 1,
                event.bytes.len()
            ]));
            packed.extend_from_slice(event.id.as_bytes());
            packed.extend_from_slice(&event.bytes);
        }
        let lists = serde_json::Value::from(lists).to_string();
        let values = [SqlValue::Text(scope), SqlValue::Bytes(&packed), SqlValue::Text(&lists)];
        within::<D, _>(connection.fetch(&INSERT, &values)).await?;
    }
    Ok(())
}

/// Postgres rejects a NUL in a text.
fn key_column(key: &str) -> String {
    key.replace('\0', "\u{fffd}")
}

/// The distinct names as a list in JSON.
fn name_list(names: &[&str]) -> String {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.dedup();
    json!(names).to_string()
}

pub(super) fn kept_event(mut row: StoredRow) -> Result<KeptEvent, StoreError> {
    let position = Position { epoch: row.count(0), sequence: row.count(1) };
    let stored = UNIX_EPOCH + Duration::from_millis(row.count(2));
    Ok(KeptEvent::new(position, row.uuid(0)?, row.text(1), stored, row.bytes(2).into()))
}
