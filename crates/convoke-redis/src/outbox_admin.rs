//! Looking into a service's outbox, for people and their tools.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use convoke_core::{
    BoxFuture,
    backend::{
        outbox::{OutboxAdmin, OutboxPage, OutboxPart, StagedRow, WaitingRow, unknown_place},
        store::StoreError,
    },
};
use redis::streams::{StreamId, StreamRangeReply};
use redis::{FromRedisValue, Value};
use uuid::Uuid;

use crate::reply::unexpected;
use crate::script::LuaScript;
use crate::slot::Slot;
use crate::stores::Stores;

static RETRY: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::new(include_str!("lua/outbox_retry.lua")));

/// Most rows of one page.
const PAGE_MAX: usize = 1000;

/// The outbox of one service.
#[derive(Debug, Clone)]
pub struct ServiceOutbox {
    stores: Stores,
    scope: String,
}

impl Stores {
    /// Returns an [`OutboxAdmin`] for inspecting a service's outbox.
    ///
    /// ```no_run
    /// # async fn look(stores: convoke_redis::Stores) -> Result<(), convoke_core::backend::store::StoreError> {
    /// use convoke_core::backend::outbox::{OutboxAdmin as _, OutboxPart};
    ///
    /// let outbox = stores.outbox("convoke", "orders");
    /// for row in outbox.page(OutboxPart::SetAside, None, 100).await?.rows {
    ///     println!("{} {:?}: {:?}", row.place, row.info, row.problem);
    ///     outbox.retry(&row.place).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn outbox(&self, namespace: &str, service: &str) -> ServiceOutbox {
        ServiceOutbox { stores: self.clone(), scope: format!("{namespace}:{service}") }
    }
}

impl OutboxAdmin for ServiceOutbox {
    fn page<'a>(
        &'a self,
        part: OutboxPart,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<OutboxPage, StoreError>> {
        Box::pin(async move {
            let limit = limit.clamp(1, PAGE_MAX);
            let (first, mut behind) = match after {
                None => (Slot::new(0), None),
                Some(after) => read_place(after).map(|(slot, id)| (slot, Some(id)))?,
            };
            let mut rows = Vec::new();
            for slot in first.number()..self.stores.inner.keys.slots() {
                rows.extend(self.range(part, Slot::new(slot), behind.take(), limit - rows.len()).await?);
                if rows.len() == limit {
                    break;
                }
            }
            Ok(OutboxPage::new(rows, limit))
        })
    }

    fn count(&self) -> BoxFuture<'_, Result<[u64; 2], StoreError>> {
        Box::pin(async {
            let mut count = [0, 0];
            for slot in 0..self.stores.inner.keys.slots() {
                count[0] += self.length(OutboxPart::Waiting, Slot::new(slot)).await?;
                count[1] += self.length(OutboxPart::SetAside, Slot::new(slot)).await?;
            }
            Ok(count)
        })
    }

    fn retry<'a>(&'a self, place: &'a str) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let (slot, id) = read_place(place)?;
            if slot.number() >= self.stores.inner.keys.slots() {
                return Err(unknown_place(place));
            }
            let keys = self.stores.inner.keys.outbox(&self.scope, slot);
            self.stores.run(RETRY.call(&[&keys.rows, &keys.set_aside, &keys.lease]).text(id)).await?.next()
        })
    }
}

impl ServiceOutbox {
    async fn range(
        &self,
        part: OutboxPart,
        slot: Slot,
        behind: Option<&str>,
        limit: usize,
    ) -> Result<Vec<WaitingRow>, StoreError> {
        let start = behind.map_or_else(|| "-".to_owned(), |id| format!("({id}"));
        let mut cmd = redis::cmd("XRANGE");
        cmd.arg(self.key(part, slot)).arg(start).arg("+").arg("COUNT").arg(limit);
        let found = self.stores.command(&cmd).await?;
        let found = StreamRangeReply::from_redis_value(found).map_err(unexpected)?;
        found.ids.into_iter().map(|entry| row(slot, entry)).collect()
    }

    async fn length(&self, part: OutboxPart, slot: Slot) -> Result<u64, StoreError> {
        let mut cmd = redis::cmd("XLEN");
        cmd.arg(self.key(part, slot));
        let found = self.stores.command(&cmd).await?;
        u64::from_redis_value(found).map_err(unexpected)
    }

    fn key(&self, part: OutboxPart, slot: Slot) -> String {
        let keys = self.stores.inner.keys.outbox(&self.scope, slot);
        match part {
            OutboxPart::Waiting => keys.rows,
            OutboxPart::SetAside => keys.set_aside,
        }
    }
}

fn row(slot: Slot, entry: StreamId) -> Result<WaitingRow, StoreError> {
    let StreamId { id: at, map, .. } = entry;
    let id: String = field(&map, "id")?;
    let id = Uuid::try_parse(&id).map_err(unexpected)?;
    let bytes: Vec<u8> = field(&map, "row")?;
    let problem: Option<Vec<u8>> = map.contains_key("problem").then(|| field(&map, "problem")).transpose()?;
    let millis = at.split('-').next().and_then(|millis| millis.parse().ok()).unwrap_or(0);
    Ok(WaitingRow {
        place: format!("{slot}:{at}"),
        id,
        since: UNIX_EPOCH + Duration::from_millis(millis),
        info: StagedRow { id, bytes: bytes.into() }.describe(),
        problem: problem.map(|text| String::from_utf8_lossy(&text).into_owned()),
    })
}

fn field<T: FromRedisValue>(map: &HashMap<String, Value>, name: &str) -> Result<T, StoreError> {
    let value = map.get(name).cloned().unwrap_or(Value::Nil);
    T::from_redis_value(value).map_err(unexpected)
}

fn read_place(place: &str) -> Result<(Slot, &str), StoreError> {
    let wrong = || unknown_place(place);
    let (slot, id) = place.split_once(':').ok_or_else(wrong)?;
    let fits = id.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') && !id.is_empty();
    let slot = slot.parse().ok().filter(|_| fits).ok_or_else(wrong)?;
    Ok((Slot::new(slot), id))
}
