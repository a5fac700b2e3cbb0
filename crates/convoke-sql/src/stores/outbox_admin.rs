//! Looking into a service's outbox, for people and their tools.
use std::time::{Duration, UNIX_EPOCH};

use convoke_core::{
    BoxFuture,
    backend::{
        outbox::{OutboxAdmin, OutboxPage, OutboxPart, StagedRow, WaitingRow, unknown_place},
        store::StoreError,
    },
};

use super::Stores;
use crate::{
    base::{error::store_error, statement::Statement},
    database::{Durability, SqlDatabase, SqlValue, StoredRow, within},
    pool::connection::LaneConnection,
};

/// Most rows of one page.
const PAGE_MAX: usize = 1000;

static PAGE: Statement = Statement::new(
    "SELECT slot, place, stored_at, id, message, problem FROM convoke_outbox
    WHERE scope = $1 AND (problem = '') = ($2 = 1) AND (slot, place) > ($3, $4)
    ORDER BY slot, place LIMIT $5",
);
static COUNT: Statement = Statement::new(
    "SELECT CAST(coalesce(sum(waiting), 0) AS BIGINT), CAST(coalesce(sum(set_aside), 0) AS BIGINT)
    FROM convoke_slots WHERE scope = $1",
);
/// Locks the slot, and reserves the place behind all others.
static RESERVE_LAST: Statement = Statement::new(
    "UPDATE convoke_slots SET last_place = last_place + 1, waiting = waiting + 1, set_aside = set_aside - 1
    WHERE scope = $1 AND slot = $2 RETURNING last_place",
);
static PUT_BACK: Statement = Statement::new(
    "UPDATE convoke_outbox SET place = $4, problem = '', stored_at = {now}
    WHERE scope = $1 AND slot = $2 AND place = $3 AND problem <> '' RETURNING place",
);

/// The outbox of one service.
#[derive(Debug)]
struct ServiceOutbox<D: SqlDatabase> {
    stores: Stores<D>,
    scope: String,
}

impl<D: SqlDatabase> Stores<D> {
    /// Returns a handle for inspecting a service's outbox.
    #[must_use]
    pub fn outbox(&self, namespace: &str, service: &str) -> impl OutboxAdmin + use<D> {
        ServiceOutbox { stores: self.clone(), scope: format!("{namespace}:{service}") }
    }
}

impl<D: SqlDatabase> OutboxAdmin for ServiceOutbox<D> {
    fn page<'a>(
        &'a self,
        part: OutboxPart,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<OutboxPage, StoreError>> {
        Box::pin(async move {
            let limit = limit.clamp(1, PAGE_MAX);
            let [slot, place] = after.map_or(Ok([SqlValue::Number(-1); 2]), read_place)?;
            let waits = SqlValue::Number((part == OutboxPart::Waiting).into());
            let values = [SqlValue::Text(&self.scope), waits, slot, place, SqlValue::count(limit)];
            let rows = self.stores.inner.lanes.read(&PAGE, &values).await?;
            let rows = rows.into_iter().map(waiting_row).collect::<Result<_, _>>()?;
            Ok(OutboxPage::new(rows, limit))
        })
    }

    fn count(&self) -> BoxFuture<'_, Result<[u64; 2], StoreError>> {
        Box::pin(async {
            let counted = self.stores.inner.lanes.read(&COUNT, &[SqlValue::Text(&self.scope)]).await?;
            Ok(counted.first().map_or([0, 0], |counted| [counted.count(0), counted.count(1)]))
        })
    }

    fn retry<'a>(&'a self, place: &'a str) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let [slot, place] = read_place(place)?;
            let mut transaction = self.stores.inner.lanes.begin_writing(Durability::Synced).await?;
            let is_back = within::<D, _>(self.put_back(&mut transaction, slot, place)).await;
            transaction.noted(is_back).map_err(store_error)
        })
    }
}

impl<D: SqlDatabase> ServiceOutbox<D> {
    async fn put_back(
        &self,
        transaction: &mut LaneConnection<D>,
        slot: SqlValue<'_>,
        place: SqlValue<'_>,
    ) -> Result<bool, sqlx::Error> {
        let scope = SqlValue::Text(&self.scope);
        let reserved = transaction.fetch(&RESERVE_LAST, &[scope, slot]).await?;
        let Some(last) = reserved.first().map(|slot| SqlValue::Number(slot.number(0))) else {
            return Ok(false);
        };
        if transaction.fetch(&PUT_BACK, &[scope, slot, place, last]).await?.is_empty() {
            return Ok(false); // and the place is free again
        }
        transaction.commit().await?;
        Ok(true)
    }
}

fn waiting_row(mut row: StoredRow) -> Result<WaitingRow, StoreError> {
    let (id, bytes, problem) = (row.uuid(0)?, row.bytes(1).into(), row.bytes(2));
    Ok(WaitingRow {
        place: format!("{}:{}", row.number(0), row.number(1)),
        id,
        since: UNIX_EPOCH + Duration::from_millis(row.count(2)),
        info: StagedRow { id, bytes }.describe(),
        problem: (!problem.is_empty()).then(|| String::from_utf8_lossy(&problem).into_owned()),
    })
}

fn read_place(place: &str) -> Result<[SqlValue<'static>; 2], StoreError> {
    let number = |text: &str| text.parse().ok().map(SqlValue::Number);
    let read = place.split_once(':').and_then(|(slot, place)| Some([number(slot)?, number(place)?]));
    read.ok_or_else(|| unknown_place(place))
}
