//! Without an edition, a handler in the sender's process gets the value that was sent, and not what its row decodes to.
//!
//! So a message can have skipped fields, exceed the limit on payloads, or fail to encode, as on a bus in memory.
use std::collections::{BTreeMap, HashSet, btree_map::Entry};

use bytes::Bytes;
use tracing::warn;
use uuid::Uuid;

use super::{
    DurableBus,
    rows::{DEAD, PARKED, message_row},
};
use crate::{
    backend::{
        queue::QueueRow,
        transport::{Outgoing, TransportError},
    },
    message::{codec::Codec, payload::Payload},
};

/// The most that the kept values may take in encoded form.
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// The most rows that one statement looks for.
const LOOKUP_MAX: usize = 4096;
/// MessagePack never uses this byte, so a row with it is dead-lettered by a process that lacks the value.
const UNDECODABLE: &[u8] = &[0xc1];

/// The values of rows that are not settled, by queue and ID.
#[derive(Default)]
pub(super) struct Originals {
    values: BTreeMap<(String, Uuid), Original>,
    bytes: usize,
}

struct Original {
    payload: Payload,
    bytes: usize,
    /// True if the last lookup found no row. It may not have been written yet.
    was_missing: bool,
}

impl Originals {
    /// Replaces a row's decoded payload with its value, if that is kept.
    pub(super) fn restore(&self, row: &QueueRow, payload: &mut Payload) {
        if let Some(original) = self.values.get(&(row.queue.clone(), row.id)) {
            payload.clone_from(&original.payload);
        }
    }

    pub(super) fn remove(&mut self, queue: &str, id: Uuid) {
        self.bytes -= self.values.remove(&(queue.to_owned(), id)).map_or(0, |original| original.bytes);
    }
}

impl DurableBus {
    /// Returns a message's row for each queue, and keeps its value.
    pub(super) fn rows_of(
        &self,
        message: &Outgoing,
        queues: Vec<String>,
    ) -> Result<Vec<QueueRow>, TransportError> {
        message.envelope.id(); // before the clones, which would each get another
        let (row, left_out, rejection) = match self.encoded(message.clone()).and_then(message_row) {
            Ok(row) => (row, 0, None),
            Err(error) => {
                let payload =
                    Payload::Bytes { codec: Codec::MessagePack, bytes: Bytes::from_static(UNDECODABLE) };
                let bytes = message.payload.encoded(Codec::default()).map_or(0, |(_, bytes)| bytes.len());
                (message_row(Outgoing { payload, ..message.clone() })?, bytes, Some(error))
            }
        };
        let rows: Vec<_> = queues.into_iter().map(|queue| QueueRow { queue, ..row.clone() }).collect();
        let is_kept = self.keep(&rows, &message.payload, left_out);
        rejection.filter(|_| !is_kept).map_or(Ok(rows), Err)
    }

    /// Keeps a value for those of its rows that this process may read. Returns `false` if it keeps none.
    pub(super) fn keep(&self, rows: &[QueueRow], payload: &Payload, left_out: usize) -> bool {
        if self.settings.has_edition || !matches!(payload, Payload::Message(_)) {
            return false;
        }
        let is_own = |queue: &str| [DEAD, PARKED].contains(&queue) || self.readers.lock().contains_key(queue);
        let rows: Vec<_> = rows.iter().filter(|row| is_own(&row.queue)).collect();
        let Some(bytes) = rows.first().map(|row| row.message.len() + left_out) else { return false };
        let mut originals = self.originals.lock();
        if originals.bytes + bytes * rows.len() > BYTES_MAX {
            if let Some(messages) = self.failures.count() {
                warn!(
                    messages,
                    "64 MiB of messages are waiting; further ones lose their `#[serde(skip)]` fields"
                );
            }
            return false;
        }
        for row in rows {
            if let Entry::Vacant(entry) = originals.values.entry((row.queue.clone(), row.id)) {
                entry.insert(Original { payload: payload.clone(), bytes, was_missing: false });
                originals.bytes += bytes;
            }
        }
        true
    }

    /// Drops the values of rows that another process has settled, or that failed to be stored.
    pub(super) async fn drop_settled_originals(&self) -> Result<(), TransportError> {
        let kept: Vec<_> = self.originals.lock().values.keys().cloned().collect();
        self.write_deferred().await?;
        let queues: Vec<_> =
            kept.chunk_by(|a, b| a.0 == b.0).flat_map(|all| all.chunks(LOOKUP_MAX)).collect();
        for keys in queues {
            let ids: Vec<_> = keys.iter().map(|(_, id)| *id).collect();
            let found =
                HashSet::<Uuid>::from_iter(self.settings.store.find(&self.scope, &keys[0].0, &ids).await?);
            let mut originals = self.originals.lock();
            for key in keys.iter().filter(|(_, id)| !found.contains(id)) {
                if originals
                    .values
                    .get_mut(key)
                    .is_some_and(|one| std::mem::replace(&mut one.was_missing, true))
                {
                    originals.remove(&key.0, key.1);
                }
            }
        }
        Ok(())
    }
}
