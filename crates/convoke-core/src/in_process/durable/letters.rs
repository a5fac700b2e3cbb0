//! Dead letters in the table. None is ever evicted.
use std::sync::Arc;

use tokio::time::Instant;

use super::{
    DurableBus,
    rows::{DEAD, JOB, REPLAY, ReplayOrder, continues_after, letter_of, letter_row, time},
};
use crate::backend::{
    dead_letter::{
        DeadLetter, DeadLetterFilter, DeadLetterPage, DeadLetters, ReplayOutcome, StoredDeadLetter,
    },
    queue::{PAGE_MAX, QueueCall, QueueRow, RowQuery},
    transport::{Subscription, TransportError, TransportErrorKind},
};

/// The dead letters and the parked messages of one service.
pub(in crate::in_process) struct TableLetters(pub(in crate::in_process) Arc<DurableBus>);

/// The tag of the replays that wait for a dead letter.
fn replay_tag(letter: u64) -> String {
    format!("{REPLAY}{letter}")
}

impl DurableBus {
    /// Returns a letter's row, and keeps the value of its message.
    pub(super) fn letter_row(
        &self,
        queue: &str,
        letter: DeadLetter,
        order: ReplayOrder,
    ) -> Result<QueueRow, TransportError> {
        let payload = letter.message.payload.clone();
        let row = letter_row(queue, letter, order)?;
        self.keep(std::slice::from_ref(&row), &payload, 0);
        Ok(row)
    }

    /// Reads a letter for its handler.
    pub(super) fn letter_of(&self, row: &QueueRow) -> Result<(DeadLetter, ReplayOrder), TransportError> {
        let (mut letter, order) = letter_of(row)?;
        self.originals.lock().restore(row, &mut letter.message.payload);
        Ok((letter, order))
    }

    async fn dead_row(&self, number: u64, by: Instant) -> Result<Option<QueueRow>, TransportError> {
        Ok(self.read(RowQuery::Number(number), 1, by).await?.pop().filter(|row| row.queue == DEAD))
    }

    pub(in crate::in_process) async fn dead_letter(
        &self,
        letter: DeadLetter,
        by: Instant,
    ) -> Result<u64, TransportError> {
        let row = self.letter_row(DEAD, letter, ReplayOrder::default())?;
        let (id, receipt) = (row.id, self.append(vec![row], by).await?);
        if !receipt.duplicate {
            return Ok(receipt.sequence);
        }
        // If it was dropped just now, the caller stores it again.
        let known = self.read(RowQuery::Id(id), 1, by).await?;
        known.first().map(|row| row.number).ok_or_else(|| TransportErrorKind::Unavailable.into())
    }

    /// Queues a dead letter for its handler. Returns `true` if this node will take it.
    async fn give_back(
        &self,
        letter: DeadLetter,
        order: ReplayOrder,
        by: Instant,
    ) -> Result<bool, TransportError> {
        let queue = format!("{REPLAY}{}", letter.target());
        let is_job = letter.subscription == Subscription::Jobs;
        let reader = if is_job { format!("{JOB}{}", letter.message.name) } else { queue.clone() };
        let row = QueueRow { tag: replay_tag(order.letter), ..self.letter_row(&queue, letter, order)? };
        self.append(vec![row], by).await?;
        Ok(self.readers.lock().contains_key(&reader))
    }

    /// Releases the key that a dead letter holds, if it does.
    async fn release_key(&self, letter: DeadLetter, by: Instant) -> Result<(), TransportError> {
        if letter.holds {
            self.give_back(letter, ReplayOrder { letter: 0, skip: true }, by).await?;
        }
        Ok(())
    }

    fn stored_letter(&self, row: &QueueRow) -> Result<StoredDeadLetter, TransportError> {
        let (service, letter) = (self.service.clone(), letter_of(row)?.0);
        Ok(StoredDeadLetter { number: row.number, dead_lettered_at: time(row.stored), service, letter })
    }
}

impl DeadLetters for TableLetters {
    fn list<'a>(
        &'a self,
        filter: &'a DeadLetterFilter,
        after: u64,
        limit: usize,
        by: Instant,
    ) -> QueueCall<'a, DeadLetterPage> {
        Box::pin(async move {
            let (mut letters, mut next, limit) = (Vec::new(), Some(after), limit.clamp(1, PAGE_MAX));
            // A filter that matches little returns a short page in place of a timeout.
            let scans_until = Instant::now() + by.saturating_duration_since(Instant::now()) / 2;
            while let Some(after) = next {
                let query = RowQuery::Due { queue: DEAD, names: &[], except: &[], until: 0, after };
                let page = self.0.read(query, PAGE_MAX, by).await?;
                let readable = page.iter().filter_map(|row| self.0.stored_letter(row).ok());
                letters.extend(readable.filter(|letter| filter.matches(letter)));
                next = continues_after(&page, PAGE_MAX);
                if letters.len() >= limit || Instant::now() >= scans_until {
                    break;
                }
            }
            if letters.len() > limit {
                letters.truncate(limit);
                next = letters.last().map(|last| last.number);
            }
            Ok(DeadLetterPage { letters, next })
        })
    }

    fn show(&self, number: u64, by: Instant) -> QueueCall<'_, Option<StoredDeadLetter>> {
        Box::pin(async move {
            self.0.dead_row(number, by).await?.map(|row| self.0.stored_letter(&row)).transpose()
        })
    }

    fn replay(&self, number: u64, by: Instant) -> QueueCall<'_, bool> {
        Box::pin(async move { Ok(self.replay_on(number, None, by).await? != ReplayOutcome::NotFound) })
    }

    /// The replay waits unless this node takes it, whatever `node` is.
    fn replay_on<'a>(
        &'a self,
        number: u64,
        node: Option<&'a str>,
        by: Instant,
    ) -> QueueCall<'a, ReplayOutcome> {
        Box::pin(async move {
            let Some(row) = self.0.dead_row(number, by).await? else {
                return Ok(ReplayOutcome::NotFound);
            };
            let (letter, _) = self.0.letter_of(&row)?;
            let letter = match node.and_then(|node| letter.moved_to(node)) {
                Some(moved) => self.0.release_key(letter, by).await.map(|()| moved)?,
                None => letter,
            };
            if !self.0.give_back(letter, ReplayOrder { letter: number, skip: false }, by).await? {
                return Ok(ReplayOutcome::Waiting);
            }
            self.0.remove(&[row], by).await.map(|_| ReplayOutcome::Sent)
        })
    }

    fn discard(&self, number: u64, by: Instant) -> QueueCall<'_, bool> {
        Box::pin(async move {
            let Some(row) = self.0.dead_row(number, by).await? else { return Ok(false) };
            let replays =
                self.0.read(RowQuery::Tagged { tag: &replay_tag(number), skip: 0 }, PAGE_MAX, by).await?;
            self.0.remove(&replays, by).await?;
            self.0.release_key(letter_of(&row)?.0, by).await?;
            Ok(!self.0.remove(&[row], by).await?.is_empty())
        })
    }
}
