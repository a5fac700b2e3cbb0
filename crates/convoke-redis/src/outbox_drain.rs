//! Waits until the rows that an outbox has now are published.

use std::sync::LazyLock;
use std::time::Duration;

use convoke_core::backend::{
    backoff::Backoff,
    outbox::{AwaitedRows, RelaySettings},
    store::StoreError,
};
use futures_util::future::try_join_all;
use tokio::time::sleep;

use crate::reply::unexpected;
use crate::script::{LuaScript, ScriptCall};
use crate::slot::Slot;
use crate::stores::Stores;

static DRAINED: LazyLock<LuaScript> =
    LazyLock::new(|| LuaScript::new(include_str!("lua/outbox_drained.lua")));

/// The pauses between two looks. A relay usually needs a few milliseconds.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(25));

impl Stores {
    /// Returns when the awaited rows that are committed now have been published or quarantined. The caller sets the deadline.
    pub(crate) async fn wait_until_drained(
        &self,
        outbox: &RelaySettings,
        awaited: &AwaitedRows,
    ) -> Result<(), StoreError> {
        let keys = &self.inner.keys;
        let rows: Vec<_> =
            (0..keys.slots()).map(|slot| keys.outbox(&outbox.scope, Slot::new(slot)).rows).collect();
        // A script in a Redis Cluster reaches one hash slot.
        let per_call = if self.is_cluster() { 1 } else { rows.len() };
        try_join_all(rows.chunks(per_call).map(|rows| self.wait_for_slots(rows, awaited))).await.map(drop)
    }

    async fn wait_for_slots(&self, rows: &[String], awaited: &AwaitedRows) -> Result<(), StoreError> {
        let mut keys: Vec<&str> = rows.iter().map(String::as_str).collect();
        let (mut ranges, mut backoff) = (Vec::<[String; 2]>::new(), POLL_BACKOFF);
        loop {
            let call = DRAINED.call(&keys).bytes(AwaitedRows::NAMED).text(awaited.prefixes().len());
            let call = awaited.prefixes().iter().fold(call, |call, prefix| call.bytes(prefix));
            let mut reply = self.run(ranges.iter().flatten().fold(call, ScriptCall::text)).await?;
            let (asked, before, mut is_scanning) =
                (std::mem::take(&mut keys), std::mem::take(&mut ranges), false);
            while reply.len() > 0 {
                let (slot, start): (usize, String) = (reply.next()?, reply.next()?);
                keys.push(asked.get(slot).ok_or_else(|| unexpected("an unknown slot"))?);
                is_scanning |= start != before.get(slot).map_or("-", |[start, _]| start);
                ranges.push([start, reply.next()?]);
            }
            if keys.is_empty() {
                return Ok(());
            }
            if !is_scanning {
                sleep(backoff.next_pause()).await;
            }
        }
    }
}
