//! The direct calls of a handler or an app whose own transaction holds the database's only writer.
//!
//! A write would wait for its caller. So the call returns at once, and the write follows the transaction.
use std::{collections::HashSet, time::Duration};

use tokio::time::{Instant, sleep};
use tracing::warn;
use uuid::Uuid;

use super::{DurableBus, remove_rows};
use crate::{
    backend::{
        queue::{PAGE_MAX, QueueRow, RowQuery},
        transport::{Receipt, TransportError, TransportErrorKind},
    },
    message::payload::Payload,
};

/// The most rows that wait for a transaction to end.
const DEFERRED_MAX: usize = 131_072;
/// Places a deferred row after all stored ones, and before the receipt of a later one.
const DEFERRED_NUMBER: u64 = u64::MAX - 1;
/// A waiting write is deferred once the app may have held the writer at this many looks in a row.
const HELD_LOOKS: u32 = 10;
const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub(super) struct DeferredWrites {
    rows: Vec<QueueRow>,
    /// The delayed jobs that count as removed.
    pub(super) cancelled: HashSet<Uuid>,
    /// True if a call has waited for the app's transaction, and nothing was written since.
    is_behind_app: bool,
}

impl DeferredWrites {
    /// Changes the result of a lookup as the writes will.
    pub(super) fn apply_to(&self, found: &mut Vec<QueueRow>, query: RowQuery<'_>) {
        let matches = |row: &&QueueRow| match query {
            RowQuery::Id(id) => row.id == id,
            RowQuery::Tagged { tag, .. } => row.tag == tag,
            _ => false,
        };
        found.extend(self.rows.iter().filter(matches).take(PAGE_MAX).cloned());
        found.retain(|row| !self.cancelled.contains(&row.id));
    }
}

impl DurableBus {
    /// Stores the rows of a job or an event. Those from the outbox are encoded, and are never deferred for the app.
    pub(super) async fn append_sent(
        &self,
        rows: Vec<QueueRow>,
        payload: &Payload,
        by: Instant,
    ) -> Result<Receipt, TransportError> {
        if !self.may_defer_for_app() || !matches!(payload, Payload::Message(_)) {
            return self.append(rows, by).await;
        }
        self.unless_app_writes(self.append(rows.clone(), by)).await.unwrap_or_else(|| self.defer(rows))
    }

    fn may_defer_for_app(&self) -> bool {
        !self.settings.has_edition && self.settings.records.has_one_writer()
    }

    /// Returns `None` if the call seems to wait for the app's own transaction. It may still take effect.
    pub(super) async fn unless_app_writes<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let is_held = || self.settings.store.may_be_held_by_app();
        let is_behind_app = self.deferred.lock().is_behind_app;
        if is_behind_app && is_held() {
            return None;
        }
        let stays_held = async {
            let mut looks = 0;
            while looks < HELD_LOOKS {
                sleep(LOOK_EVERY).await;
                looks = if is_held() { looks + 1 } else { 0 };
            }
        };
        tokio::select! {
            biased;
            done = call => return Some(done),
            () = stays_held, if self.may_defer_for_app() => {}
        }
        if !std::mem::replace(&mut self.deferred.lock().is_behind_app, true) {
            warn!(
                "a transaction holds SQLite's writer, so messages wait in memory until it ends, and a crash loses them; \
                 commit before you enqueue or publish, or use `cx.enqueue` and `cx.publish` in a handler"
            );
        }
        None
    }

    pub(super) fn defer(&self, rows: Vec<QueueRow>) -> Result<Receipt, TransportError> {
        let mut deferred = self.deferred.lock();
        if deferred.rows.len() >= DEFERRED_MAX {
            let text = format!("{DEFERRED_MAX} messages are waiting for a transaction to end");
            return Err(TransportError::new(TransportErrorKind::Unavailable, text));
        }
        deferred.rows.extend(rows.into_iter().map(|row| QueueRow { number: DEFERRED_NUMBER, ..row }));
        self.poll_now.notify_one();
        Ok(Receipt { sequence: u64::MAX, duplicate: false })
    }

    /// Writes what was deferred. It precedes every other write, which would otherwise overtake it.
    pub(in crate::in_process) async fn write_deferred(&self) -> Result<(), TransportError> {
        let has_none =
            |all: &DeferredWrites| all.rows.is_empty() && all.cancelled.is_empty() && !all.is_behind_app;
        if has_none(&self.deferred.lock()) {
            return Ok(());
        }
        let (_turn, store) = (self.deferred_turn.lock().await, &self.settings.store);
        let DeferredWrites { rows, cancelled, .. } = self.deferred.lock().clone();
        for rows in rows.chunks(PAGE_MAX) {
            store.append(&self.scope, rows).await?;
            self.deferred.lock().rows.drain(..rows.len());
        }
        for id in cancelled {
            let found = store.read(&self.scope, RowQuery::Id(id), 1).await?;
            remove_rows(&**store, &self.scope, found.iter().collect()).await?;
            self.deferred.lock().cancelled.remove(&id);
        }
        self.deferred.lock().is_behind_app = false;
        Ok(())
    }
}
