//! The direct calls of a handler whose own transaction holds the database's only writer.
//!
//! A write would wait for that handler. So the call returns at once, and the write follows the transaction.
use std::collections::HashSet;

use uuid::Uuid;

use super::DurableBus;
use crate::backend::{
    queue::{PAGE_MAX, QueueRow, RowQuery},
    transport::{Receipt, TransportError, TransportErrorKind},
};

/// The most rows that wait for a handler's transaction to end.
const DEFERRED_MAX: usize = 131_072;

#[derive(Clone, Default)]
pub(super) struct DeferredWrites {
    rows: Vec<QueueRow>,
    /// The delayed jobs that count as removed.
    pub(super) cancelled: HashSet<Uuid>,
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
    pub(super) fn defer(&self, rows: Vec<QueueRow>) -> Result<Receipt, TransportError> {
        let mut deferred = self.deferred.lock();
        if deferred.rows.len() >= DEFERRED_MAX {
            let text = format!("{DEFERRED_MAX} messages are waiting for a handler's transaction to end");
            return Err(TransportError::new(TransportErrorKind::Unavailable, text));
        }
        deferred.rows.extend(rows);
        self.poll_now.notify_one();
        Ok(Receipt { sequence: u64::MAX, duplicate: false })
    }

    /// Writes what was deferred. It precedes every other write, which would otherwise overtake it.
    pub(in crate::in_process) async fn write_deferred(&self) -> Result<(), TransportError> {
        let has_none = |deferred: &DeferredWrites| deferred.rows.is_empty() && deferred.cancelled.is_empty();
        if has_none(&self.deferred.lock()) {
            return Ok(());
        }
        let (_turn, store) = (self.deferred_turn.lock().await, &self.settings.store);
        let DeferredWrites { rows, cancelled } = self.deferred.lock().clone();
        for rows in rows.chunks(PAGE_MAX) {
            store.append(&self.scope, rows).await?;
            self.deferred.lock().rows.drain(..rows.len());
        }
        for id in cancelled {
            let found = store.read(&self.scope, RowQuery::Id(id), 1).await?;
            store.remove(&self.scope, found.first().map(|row| row.number).as_slice(), true).await?;
            self.deferred.lock().cancelled.remove(&id);
        }
        Ok(())
    }
}
