//! Lists the rows that hold payloads.
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    DurableBus,
    rows::{DEAD, HELD, PARKED, REPLAY, incoming, letter_of, message_of},
};
use crate::backend::{
    queue::{PAGE_MAX, QueueRow, RowQuery},
    transport::{CopyPlace, StoredCopy, TransportError},
};

impl DurableBus {
    pub(in crate::in_process) async fn copies_after(
        &self,
        place: CopyPlace,
        after: u64,
        by: Instant,
    ) -> Result<Vec<(u64, StoredCopy)>, TransportError> {
        let query = RowQuery::Stored { is_delayed: place == CopyPlace::Delayed, after };
        Ok(self.read(query, PAGE_MAX, by).await?.iter().map(|row| (row.number, copy(row, place))).collect())
    }

    pub(in crate::in_process) async fn erase(
        &self,
        number: u64,
        id: Uuid,
        by: Instant,
    ) -> Result<(), TransportError> {
        let is_meant = |row: &QueueRow| {
            row.id == id || letter_of(row).is_ok_and(|(letter, _)| letter.message.envelope.id() == id)
        };
        self.remove_numbered(number, is_meant, by).await.map(drop)
    }
}

fn copy(row: &QueueRow, wanted: CopyPlace) -> StoredCopy {
    let place = match &*row.queue {
        HELD => return StoredCopy::Other,
        DEAD => CopyPlace::DeadLetters,
        PARKED => CopyPlace::Parked,
        queue if queue.starts_with(REPLAY) => CopyPlace::Replays,
        _ if row.due > 0 => CopyPlace::Delayed,
        _ => CopyPlace::Queued,
    };
    let read = match place {
        _ if place != wanted => return StoredCopy::Other,
        CopyPlace::Queued | CopyPlace::Delayed => {
            message_of(row.id, &row.message).map(|one| StoredCopy::Message(incoming(row, one, None, None)))
        }
        _ => letter_of(row).map(|(letter, _)| StoredCopy::Letter(letter)),
    };
    read.unwrap_or(StoredCopy::Unreadable)
}
