//! Parked messages, and the holds on their keys. The rows of one key share a tag.
use bytes::Bytes;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    TableLetters,
    rows::{HELD, PARKED, ReplayOrder, hashed_id, unreadable},
};
use crate::{
    backend::{
        dead_letter::DeadLetter,
        parking::{PARKED_MAX, ParkingKey, ParkingState, ParkingStore},
        queue::{PAGE_MAX, QueueCall, QueueRow, RowQuery},
        transport::TransportError,
    },
    base::clock::unix_ms,
};

fn tag(queue: &str, place: &ParkingKey) -> String {
    format!("{queue} {} {}", place.key, place.target)
}

/// The key of a held or parked row. A hold has its handler in place of a wire name.
pub(super) fn place_of(row: &QueueRow) -> ParkingKey {
    let mut words = row.tag.splitn(3, ' ').skip(1).map(str::to_owned);
    let (key, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    ParkingKey { target, key, handler: if row.queue == HELD { row.name.clone() } else { String::new() } }
}

/// The ID of the message whose dead letter holds the key.
pub(super) fn head_of(hold: &QueueRow) -> Result<Uuid, TransportError> {
    Uuid::from_slice(&hold.message).map_err(unreadable)
}

impl ParkingStore for TableLetters {
    fn look<'a>(&'a self, place: &'a ParkingKey, by: Instant) -> QueueCall<'a, ParkingState> {
        Box::pin(async move {
            let holds =
                self.0.read(RowQuery::Tagged { tag: &tag(HELD, place), skip: 0 }, PAGE_MAX, by).await?;
            if let Some(hold) = holds.iter().rfind(|hold| hold.name == place.handler).or(holds.first()) {
                return Ok(ParkingState {
                    head: Some(head_of(hold)?),
                    holder: hold.name.clone(),
                    first: None,
                });
            }
            let parked = self.0.read(RowQuery::Tagged { tag: &tag(PARKED, place), skip: 0 }, 1, by).await?;
            let first =
                parked.first().map(|row| self.0.letter_of(row).map(|(letter, _)| (row.number, letter)));
            Ok(ParkingState { first: first.transpose()?, ..ParkingState::default() })
        })
    }

    fn hold<'a>(&'a self, place: &'a ParkingKey, head: Option<Uuid>, by: Instant) -> QueueCall<'a, ()> {
        Box::pin(async move {
            let tag = tag(HELD, place);
            let id = hashed_id(&format!("{tag} {} {}", place.handler, head.unwrap_or_default()));
            let holds = self.0.read(RowQuery::Tagged { tag: &tag, skip: 0 }, PAGE_MAX, by).await?;
            // The new hold is stored first, so that a crash cannot leave the key free.
            if let Some(head) = head {
                let (queue, name) = (HELD.to_owned(), place.handler.clone());
                let message = Bytes::copy_from_slice(head.as_bytes());
                let row = QueueRow { number: 0, queue, name, id, tag, due: 0, stored: unix_ms(), message };
                self.0.append(vec![row], by).await?;
            }
            let replaced = holds.iter().filter(|hold| hold.name == place.handler && hold.id != id);
            self.0.remove(&replaced.cloned().collect::<Vec<_>>(), by).await.map(drop)
        })
    }

    fn park<'a>(&'a self, place: &'a ParkingKey, letter: DeadLetter, by: Instant) -> QueueCall<'a, bool> {
        Box::pin(async move {
            let row = QueueRow {
                tag: tag(PARKED, place),
                ..self.0.letter_row(PARKED, letter, ReplayOrder::default())?
            };
            if self.0.read(RowQuery::Tagged { tag: &row.tag, skip: PARKED_MAX - 1 }, 1, by).await?.is_empty()
            {
                return self.0.append(vec![row], by).await.map(|_| true);
            }
            Ok(!self.0.read(RowQuery::Id(row.id), 1, by).await?.is_empty())
        })
    }

    fn unpark<'a>(&'a self, place: &'a ParkingKey, number: u64, by: Instant) -> QueueCall<'a, ()> {
        Box::pin(async move {
            self.0.remove_numbered(number, |row| row.tag == tag(PARKED, place), by).await.map(drop)
        })
    }
}
