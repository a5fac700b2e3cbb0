//! Stores, lists and cancels delayed jobs.
use std::time::SystemTime;

use tokio::time::Instant;
use uuid::Uuid;

use super::{
    DurableBus,
    rows::{continues_after, message_of, since_1970, time},
    within,
};
use crate::{
    backend::{
        queue::{PAGE_MAX, QueueRow, RowQuery},
        transport::{Cancellation, DelayedCommand, DelayedPage, Receipt, TransportError},
    },
    base::clock::unix_ms,
    message::payload::Payload,
};

impl DurableBus {
    /// The copies of a job that has an idempotency key share a tag.
    pub(super) async fn delay(
        &self,
        row: QueueRow,
        payload: &Payload,
        due: SystemTime,
        copy_of: Option<u128>,
        by: Instant,
    ) -> Result<Receipt, TransportError> {
        let tag = copy_of.map(|job| format!("{job:x}")).unwrap_or_default();
        let due = since_1970(due).saturating_add(1); // rounded up, so that it is never early and never 0
        let id = row.id;
        let mut receipt =
            self.append_sent(vec![QueueRow { tag: tag.clone(), due, ..row }], payload, by).await?;
        // The job is stored, so a failed lookup must not fail the call.
        if copy_of.is_some()
            && let Ok(copies) = self.read(RowQuery::Tagged { tag: &tag, skip: 0 }, PAGE_MAX, by).await
        {
            receipt.duplicate |=
                copies.iter().any(|copy| copy.id != id && copy.number < receipt.sequence && is_ahead(copy));
        }
        Ok(receipt)
    }

    pub(in crate::in_process) async fn delayed(
        &self,
        after: u64,
        limit: usize,
        by: Instant,
    ) -> Result<DelayedPage, TransportError> {
        let limit = limit.clamp(1, PAGE_MAX);
        let page = self.read(RowQuery::Stored { is_delayed: true, after }, limit, by).await?;
        let commands = page.iter().filter(|row| is_ahead(row)).filter_map(command).collect();
        Ok(DelayedPage::new(commands, continues_after(&page, limit)))
    }

    pub(in crate::in_process) async fn find_delayed(
        &self,
        id: Uuid,
        by: Instant,
    ) -> Result<Option<DelayedCommand>, TransportError> {
        Ok(self.delayed_row(id, by).await?.as_ref().and_then(command))
    }

    pub(in crate::in_process) async fn delayed_copies(
        &self,
        id: Uuid,
        by: Instant,
    ) -> Result<Vec<DelayedCommand>, TransportError> {
        let Some(job) = self.delayed_row(id, by).await?.filter(|job| !job.tag.is_empty()) else {
            return Ok(Vec::new());
        };
        let copies = self.read(RowQuery::Tagged { tag: &job.tag, skip: 0 }, PAGE_MAX, by).await?;
        Ok(copies.iter().filter(|row| is_ahead(row)).filter_map(command).collect())
    }

    async fn delayed_row(&self, id: Uuid, by: Instant) -> Result<Option<QueueRow>, TransportError> {
        if !self.settings.store.is_held_by_caller() {
            self.unless_app_writes(within(by, self.write_deferred())).await.transpose()?;
        }
        Ok(self.read(RowQuery::Id(id), PAGE_MAX, by).await?.into_iter().find(is_ahead))
    }

    pub(in crate::in_process) async fn cancel(
        &self,
        id: Uuid,
        with_copies: bool,
        by: Instant,
    ) -> Result<Cancellation, TransportError> {
        let is_deferred = self.settings.store.is_held_by_caller();
        let Some(job) = self.delayed_row(id, by).await? else { return Ok(Cancellation::Missed) };
        let mut copies = if with_copies && !job.tag.is_empty() {
            self.read(RowQuery::Tagged { tag: &job.tag, skip: 0 }, PAGE_MAX, by).await?
        } else {
            vec![job.clone()]
        };
        let is_whole = copies.len() == 1 || continues_after(&copies, PAGE_MAX).is_none();
        let is_whole = is_whole && copies.iter().all(is_ahead);
        copies.retain(is_ahead);
        let is_removed = if !is_deferred
            && let Some(removed) = self.unless_app_writes(self.remove(&copies, by)).await.transpose()?
        {
            // A reader may have taken a copy that became due during the removal. If none has, it must still run.
            if let Some(late) = copies.iter().find(|copy| removed.contains(&copy.id) && !is_ahead(copy)) {
                return self.append(vec![late.clone()], by).await.map(|_| Cancellation::Missed);
            }
            removed.contains(&job.id)
        } else {
            self.deferred.lock().cancelled.extend(copies.iter().map(|copy| copy.id));
            self.poll_now.notify_one();
            true
        };
        Ok(if is_whole && is_removed {
            Cancellation::Removed(command(&job).map(Box::new))
        } else {
            Cancellation::Missed
        })
    }
}

fn is_ahead(row: &QueueRow) -> bool {
    row.due > unix_ms()
}

fn command(row: &QueueRow) -> Option<DelayedCommand> {
    let message = message_of(row.id, &row.message).ok()?;
    Some(
        DelayedCommand::new(row.number, message.name, message.envelope, time(row.due))
            .with_payload(message.payload),
    )
}
