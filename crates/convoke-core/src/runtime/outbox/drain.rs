//! One slot, from the first row to the last: publish, wait for the broker, settle, go on.
use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, future::join_all, stream};
use tokio::{sync::oneshot, time::Instant};
use tracing::{debug, error, warn};
use uuid::Uuid;

use super::{HeldRows, OutboxRelay, RowsNotice};
use crate::{
    backend::{
        outbox::{RowBatch, RowResult, SlotLease, SlotState, StagedRow},
        trace::MessageSpan,
        transport::{Outgoing, PARTITION_UNKEYED, TransportErrorKind, TransportHealth},
    },
    runtime::{
        shared::NodeShared,
        staging::{StagedDue, StagedItem},
    },
};

/// Slots that one sweep looks at together.
const SWEEP_AT_ONCE: usize = 16;
/// The longest time that the broker may take to find out which rows it already has.
const FIND_PUBLISHED_MAX: Duration = Duration::from_secs(30);

/// The time in which one batch is published.
#[derive(Clone, Copy)]
struct PublishWindow {
    /// After this, the published rows are settled, which renews the lease. So a slow broker does not interrupt a drain.
    starts_until: Instant,
    deadline: Instant,
}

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
        stream::iter(self.slots_to_sweep().await).for_each_concurrent(SWEEP_AT_ONCE, sweep_slot).await;
    }

    /// Returns the slots that may have rows, and notes that the others are empty.
    async fn slots_to_sweep(&self) -> Vec<u16> {
        let all = 0..self.store.slots();
        let listed = self.store.slots_to_sweep(&self.outbox).await;
        let listed =
            listed.inspect_err(|error| debug!(%error, "failed to list the outbox's slots; reading each"));
        let Ok(listed) = listed else { return all.collect() };
        for slot in all.filter(|slot| !listed.contains(slot) && !self.active_drains.contains(*slot)) {
            self.lags.note(slot, &SlotState::default());
        }
        listed
    }

    /// Returns `true` if other nodes have not had their turn since this one gave a slot back.
    pub(super) fn has_just_given_back(&self) -> bool {
        self.gave_back.lock().is_some_and(|at| at.elapsed() < self.sweep_every)
    }

    /// Takes the lease of a slot, and returns its first rows.
    async fn take_slot(&self, slot: u16) -> Option<HeldRows> {
        let since = Instant::now();
        let taken = self.store.take(&self.outbox, slot).await;
        let slot_state = taken.inspect_err(|error| debug!(%error, slot, "failed to read the outbox")).ok()?;
        self.lags.note(slot, &slot_state);
        Some(HeldRows { batch: slot_state.batch?, since, waited: slot_state.oldest })
    }
}

impl NodeShared {
    /// Publishes the rows of all slots that no other node holds, and waits for that.
    pub(super) async fn drain_all_slots(&self, relay: &OutboxRelay) {
        let slots = stream::iter(relay.slots_to_sweep().await);
        slots.for_each_concurrent(SWEEP_AT_ONCE, |slot| self.drain(relay, slot, None, None)).await;
    }

    /// Publishes the rows of one slot while there are any.
    pub(super) async fn drain(
        &self,
        relay: &OutboxRelay,
        slot: u16,
        batch: Option<HeldRows>,
        mut relayed: Option<oneshot::Sender<()>>,
    ) {
        let _draining = relay.active_drains.enter(slot);
        let batch = if batch.is_some() { batch } else { relay.take_slot(slot).await };
        let Some(held) = batch else { return };
        // Without a commit that waits, these are rows that any node may have left.
        if let Some(pairing) = self.pairing.as_ref().filter(|_| relayed.is_none())
            && !Box::pin(pairing.is_paired_now()).await
        {
            self.settle_rows(relay, SlotLease { slot, fence: held.batch.fence }, &[], false).await;
            return;
        }
        let (mut next, mut unchecked) = (Some(held), relay.outbox.batch_max);
        while let Some(held) = next {
            let Some((held, published)) = self.without_repeats(relay, slot, held).await else { return };
            let HeldRows { batch: RowBatch { fence, rows }, since, waited } = held;
            let slot_lease = SlotLease { slot, fence };
            // Within this no other relay can have the slot: the store's clock started the lease no earlier.
            let deadline = since + relay.outbox.lease.mul_f64(0.6);
            let window = PublishWindow { starts_until: since + relay.outbox.lease / 4, deadline };
            let (settled, goes_on) = self.publish_rows(&rows, &published, window).await;
            if let Some(relayed) = relayed.take_if(|_| settled.len() == rows.len()) {
                let _ = relayed.send(()); // nobody may be waiting
            }
            // An earlier relay's batch may reach further than one that the store has ended at its limit in bytes.
            unchecked = unchecked.saturating_sub(settled.len());
            let is_cut = || rows.iter().map(|(_, row)| row.bytes.len()).sum::<usize>() >= RowBatch::BYTES_MAX;
            let waited = waited.filter(|_| unchecked > 0 && is_cut()).map(|waited| waited + since.elapsed());
            let since = Instant::now();
            let batch = self.settle_rows(relay, slot_lease, &settled, goes_on).await;
            next = batch.map(|batch| HeldRows { batch, since, waited });
        }
    }

    /// Returns the rows to go on with, and the ids of those that the broker already has.
    ///
    /// A relay that died or lost its connection may have published the slot's first batch without settling it. The broker
    /// drops such a repeat only within its duplicate window.
    async fn without_repeats(
        &self,
        relay: &OutboxRelay,
        slot: u16,
        held: HeldRows,
    ) -> Option<(HeldRows, Vec<Uuid>)> {
        let Some(waited) = held.waited else { return Some((held, Vec::new())) };
        let staged = held.batch.rows.iter().filter_map(|(_, row)| row.staged().ok());
        let events: Vec<_> =
            staged.filter(|row| matches!(row.due, StagedDue::Published)).map(|row| row.message).collect();
        let asked = self.transport.find_published(
            &events,
            waited + held.since.elapsed(),
            Instant::now() + FIND_PUBLISHED_MAX,
        );
        let published = match asked.await {
            Ok(published) => published,
            Err(error) if error.kind() == TransportErrorKind::TimedOut => {
                warn!(
                    slot,
                    "failed to find out in time whether outbox events were published; they may be handled twice"
                );
                Vec::new()
            }
            Err(error) => {
                debug!(slot, %error, "failed to find out whether outbox events were published; retrying");
                self.settle_rows(relay, SlotLease { slot, fence: held.batch.fence }, &[], false).await;
                return None;
            }
        };
        let is_lease_fresh = held.since.elapsed() < relay.outbox.lease / 4;
        Some((if is_lease_fresh { held } else { relay.take_slot(slot).await? }, published))
    }

    /// Settles rows, and returns the next ones if the drain goes on.
    async fn settle_rows(
        &self,
        relay: &OutboxRelay,
        slot_lease: SlotLease,
        settled: &[RowResult],
        goes_on: bool,
    ) -> Option<RowBatch> {
        if !goes_on {
            *relay.gave_back.lock() = Some(Instant::now());
        }
        if !settled.is_empty() {
            match relay.store.settle(&relay.outbox, slot_lease, settled).await {
                Ok(slot_state) => {
                    relay.lags.note(slot_lease.slot, &slot_state);
                    if goes_on {
                        return slot_state.batch;
                    }
                }
                Err(error) => {
                    // The lease ends by itself, and whoever finds the rows publishes them under the same ids.
                    if let Some(batches) = relay.unsettled.count() {
                        warn!(%error, slot = slot_lease.slot, batches, "failed to mark outbox rows as published");
                    }
                    return None;
                }
            }
        }
        if !goes_on && let Err(error) = relay.store.give_back(&relay.outbox, slot_lease).await {
            debug!(%error, slot = slot_lease.slot, "failed to release an outbox slot; its lease will expire");
        }
        None
    }

    /// Publishes rows: of equal keys in order, up to the first that fails, others together. Returns
    /// those that the broker has or will never take, and `false` if one failed.
    async fn publish_rows(
        &self,
        rows: &[(String, StagedRow)],
        published: &[Uuid],
        window: PublishWindow,
    ) -> (Vec<RowResult>, bool) {
        if self.unpaired().is_some() {
            return (Vec::new(), false);
        }
        let (mut settled, mut goes_on) = (Vec::new(), true);
        let mut partitions: BTreeMap<(u8, usize), Partition<'_>> = BTreeMap::new();
        for (index, (place, row)) in rows.iter().enumerate() {
            if published.contains(&row.id) {
                settled.push(RowResult { place: place.clone(), set_aside: None });
                continue;
            }
            let staged = row.staged();
            // Its key is unknown, so all later rows wait with it. The slot is given back, for a newer node to take.
            if staged.is_err()
                && let Err(newer) = row.check_format("outbox row")
            {
                self.newer_records.report(&newer);
                goes_on = false;
                break;
            }
            let partition = match &staged {
                Ok(staged) if staged.message.partition != PARTITION_UNKEYED => (staged.message.partition, 0),
                _ => (PARTITION_UNKEYED, index),
            };
            partitions.entry(partition).or_default().push((place, staged));
        }
        let partitions = partitions.into_values().map(|partition| self.publish_partition(partition, window));
        for (published, succeeded) in join_all(partitions).await {
            settled.extend(published);
            goes_on &= succeeded;
        }
        (settled, goes_on)
    }

    async fn publish_partition(
        &self,
        partition: Partition<'_>,
        window: PublishWindow,
    ) -> (Vec<RowResult>, bool) {
        let mut settled = Vec::with_capacity(partition.len());
        // The rows before `tried_until` could not go as a batch.
        let (mut rows, mut tried_until) = (partition.into_iter(), 0);
        while settled.is_empty() || Instant::now() < window.starts_until {
            if settled.len() >= tried_until {
                let events: Vec<_> =
                    rows.as_slice().iter().map_while(|(_, staged)| event_of(staged)).collect();
                let count = events.len();
                tried_until = settled.len() + count;
                if self.publish_batch(&events, window.deadline).await {
                    let published = rows.by_ref().take(count);
                    settled.extend(
                        published.map(|(place, _)| RowResult { place: place.to_owned(), set_aside: None }),
                    );
                    continue;
                }
            }
            let Some((place, staged)) = rows.next() else { break };
            let set_aside = match staged {
                Ok(staged) => match self.publish_staged(staged, window.deadline).await {
                    Ok(set_aside) => set_aside,
                    Err(()) => return (settled, false),
                },
                Err(problem) => Some(problem),
            };
            if let Some(problem) = &set_aside {
                error!(problem, "quarantined an outbox message: the broker rejects it permanently");
            }
            settled.push(RowResult { place: place.to_owned(), set_aside });
        }
        (settled, true)
    }

    /// `Err`: not now.
    async fn publish_staged(&self, staged: StagedItem, deadline: Instant) -> Result<Option<String>, ()> {
        let StagedItem { mut message, due } = staged;
        let name = message.name;
        let span = MessageSpan::publish(&*self.transport, name, &mut message.envelope);
        let stored = async {
            match due {
                StagedDue::Published => self.transport.publish(message, deadline).await,
                StagedDue::Enqueued(due) => self.store_job(message, due, deadline).await,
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
                        debug!(name, %error, "failed to publish an outbox message; retrying");
                        Err(())
                    }
                }
            }
        }
    }
}

/// Rows that keep an order, and where they lie; an error for what cannot be read.
type Partition<'a> = Vec<(&'a str, Result<StagedItem, String>)>;

fn event_of(staged: &Result<StagedItem, String>) -> Option<&Outgoing> {
    staged
        .as_ref()
        .ok()
        .filter(|staged| matches!(staged.due, StagedDue::Published))
        .map(|staged| &staged.message)
}

/// The time by which a transport may be late.
const GRACE: Duration = Duration::from_millis(50);
