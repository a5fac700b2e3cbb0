//! One slot, from the first row to the last: publish, wait for the broker, settle, go on.
use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, future::join_all, stream};
use tokio::{sync::oneshot, time::Instant};
use tracing::{debug, error, warn};

use super::{OutboxRelay, RowsNotice};
use crate::{
    PARTITION_UNKEYED, RowBatch, RowResult, SlotLease, StagedRow, TransportErrorKind, TransportHealth,
    shared::NodeShared,
    staging::{StagedDue, StagedItem},
    trace::MessageSpan,
};

/// Slots that one sweep looks at together.
const SWEEP_AT_ONCE: usize = 16;

impl OutboxRelay {
    /// Takes the slots whose rows nobody publishes, and hands them to the relay's task. It does not wait until they are empty, which
    /// a busy slot may never be.
    pub(super) async fn sweep(&self) {
        let sweep_slot = |slot| async move {
            if !self.active_drains.contains(slot)
                && let Some(batch) = self.take_slot(slot).await
            {
                let notice = RowsNotice { slot, batch: Some(batch), relayed: None };
                let _ = self.notices.send(notice).await; // it fails only when the node has stopped
            }
        };
        stream::iter(0..self.store.slots()).for_each_concurrent(SWEEP_AT_ONCE, sweep_slot).await;
    }

    /// Takes the lease of a slot, and returns its first rows with the time at which it asked for the lease.
    async fn take_slot(&self, slot: u16) -> Option<(RowBatch, Instant)> {
        let since = Instant::now();
        let taken = self.store.take(&self.outbox, slot).await;
        let slot_state =
            taken.inspect_err(|error| debug!(%error, slot, "the outbox cannot be looked at")).ok()?;
        self.lags.note(slot, &slot_state);
        Some((slot_state.batch?, since))
    }
}

impl NodeShared {
    /// Publishes the rows of all slots that no other node holds, and waits for that.
    pub(super) async fn drain_all_slots(&self, relay: &OutboxRelay) {
        let slots = stream::iter(0..relay.store.slots());
        slots.for_each_concurrent(SWEEP_AT_ONCE, |slot| self.drain(relay, slot, None, None)).await;
    }

    /// Publishes the rows of one slot while there are any.
    pub(super) async fn drain(
        &self,
        relay: &OutboxRelay,
        slot: u16,
        batch: Option<(RowBatch, Instant)>,
        mut relayed: Option<oneshot::Sender<()>>,
    ) {
        let _draining = relay.active_drains.enter(slot);
        let batch = if batch.is_some() { batch } else { relay.take_slot(slot).await };
        let Some((first, mut since)) = batch else { return };
        let mut next = Some(first);
        while let Some(RowBatch { fence, rows }) = next {
            let slot_lease = SlotLease { slot, fence };
            // Within this no other relay can have the slot: the store's clock started the lease no earlier.
            let deadline = since + relay.outbox.lease.mul_f64(0.6);
            let settled = self.publish_rows(&rows, deadline).await;
            let all = settled.len() == rows.len();
            if let Some(relayed) = relayed.take_if(|_| all) {
                let _ = relayed.send(()); // nobody may be waiting
            }
            since = Instant::now();
            next = self.settle_rows(relay, slot_lease, &settled, all).await;
        }
    }

    /// Settles rows, and returns what comes next when all went well.
    async fn settle_rows(
        &self,
        relay: &OutboxRelay,
        slot_lease: SlotLease,
        settled: &[RowResult],
        all: bool,
    ) -> Option<RowBatch> {
        if !settled.is_empty() {
            match relay.store.settle(&relay.outbox, slot_lease, settled).await {
                Ok(slot_state) => {
                    relay.lags.note(slot_lease.slot, &slot_state);
                    if all {
                        return slot_state.batch;
                    }
                }
                Err(error) => {
                    // The lease ends by itself, and whoever finds the rows publishes them under the same ids.
                    warn!(%error, slot = slot_lease.slot, "published rows could not be settled");
                    return None;
                }
            }
        }
        if !all && let Err(error) = relay.store.give_back(&relay.outbox, slot_lease).await {
            debug!(%error, slot = slot_lease.slot, "a slot was not given back; its lease will end");
        }
        None
    }

    /// Publishes rows: of equal keys one after the other, up to the first that fails, others together. Answers
    /// those that the broker has, or will never take.
    async fn publish_rows(&self, rows: &[(String, StagedRow)], deadline: Instant) -> Vec<RowResult> {
        let mut partitions: BTreeMap<(u8, usize), Partition<'_>> = BTreeMap::new();
        for (index, (place, row)) in rows.iter().enumerate() {
            let staged = row.staged();
            let partition = match &staged {
                Ok(staged) if staged.message.partition != PARTITION_UNKEYED => (staged.message.partition, 0),
                _ => (PARTITION_UNKEYED, index),
            };
            partitions.entry(partition).or_default().push((place, staged));
        }
        let partitions =
            partitions.into_values().map(|partition| self.publish_partition(partition, deadline));
        join_all(partitions).await.into_iter().flatten().collect()
    }

    async fn publish_partition(&self, partition: Partition<'_>, deadline: Instant) -> Vec<RowResult> {
        let mut settled = Vec::with_capacity(partition.len());
        for (place, staged) in partition {
            let set_aside = match staged {
                Ok(staged) => match self.publish_staged(staged, deadline).await {
                    Ok(set_aside) => set_aside,
                    Err(()) => break,
                },
                Err(problem) => Some(problem),
            };
            if let Some(problem) = &set_aside {
                error!(problem, "a message of the outbox is put aside: the broker will never take it");
            }
            settled.push(RowResult { place: place.to_owned(), set_aside });
        }
        settled
    }

    /// `Err`: not now.
    async fn publish_staged(&self, staged: StagedItem, deadline: Instant) -> Result<Option<String>, ()> {
        let StagedItem { mut message, due } = staged;
        let name = message.name;
        let span = MessageSpan::publish(name, &mut message.envelope);
        let stored = async {
            match due {
                StagedDue::Published => self.transport.publish(message, deadline).await,
                StagedDue::Enqueued(due) => self.transport.enqueue(message, due, deadline).await,
            }
        };
        let away = || TransportErrorKind::TimedOut.into();
        let stored = tokio::time::timeout_at(deadline + GRACE, stored).await.unwrap_or_else(|_| Err(away()));
        match stored {
            Ok(_) => Ok(None),
            Err(error) => {
                if let Some(span) = span {
                    span.fail(|| error.to_string());
                }
                match error.kind() {
                    TransportErrorKind::TooLarge => Ok(Some(error.to_string())),
                    TransportErrorKind::Refused if self.transport.health() == TransportHealth::Up => {
                        Ok(Some(error.to_string()))
                    }
                    _ => {
                        debug!(name, %error, "a message of the outbox waits");
                        Err(())
                    }
                }
            }
        }
    }
}

/// Rows that keep an order, and where they lie; an error for what cannot be read.
type Partition<'a> = Vec<(&'a str, Result<StagedItem, String>)>;

/// The time by which a transport may be late.
const GRACE: Duration = Duration::from_millis(50);
