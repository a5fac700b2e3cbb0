//! The outbox of stores within one process: for tests, since it ends with the process.
use std::{
    collections::{HashMap, HashSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    pin::pin,
};

use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{InProcessStores, StoresState};
use crate::{
    BoxFuture,
    backend::{
        outbox::{
            AwaitedRows, CommitReceipt, Committed, CompletionRecord, OutboxCommit, OutboxStore, RelayOwner,
            RelaySettings, RowBatch, RowResult, RowsBySlot, SlotLease, SlotState, SplitCommit, StagedRow,
        },
        store::{StoreError, StoredOutcome},
    },
};

/// Slots, so that tests see several.
const SLOTS: u16 = 4;
/// Commits without a record that are known when they are repeated.
const CALLS_MAX: usize = 1024;

/// The rows of all services.
#[derive(Debug, Default)]
pub(super) struct OutboxSlots {
    rooms: HashMap<(String, u16), OutboxSlot>,
    calls: VecDeque<Uuid>,
    /// Names places: it only grows.
    places: u64,
}

/// A slot of one service.
#[derive(Debug, Default)]
struct OutboxSlot {
    rows: VecDeque<WaitingRows>,
    set_aside: usize,
    relay: Option<Uuid>,
    until: Option<Instant>,
    fence: u64,
}

#[derive(Debug)]
struct WaitingRows {
    place: String,
    row: StagedRow,
    since: Instant,
}

impl OutboxSlot {
    fn is_free_for(&self, relay: Uuid, now: Instant) -> bool {
        self.relay == Some(relay) || self.until.is_none_or(|until| until <= now)
    }

    fn lease(&mut self, outbox: &RelaySettings, now: Instant) -> u64 {
        self.fence += 1;
        (self.relay, self.until) = (Some(outbox.relay), Some(now + outbox.lease));
        self.fence
    }

    fn is_held(&self, outbox: &RelaySettings, fence: u64) -> bool {
        self.relay == Some(outbox.relay) && self.fence == fence
    }

    /// Removes the rows at these places. They are near the front, so it reads no further than the last one.
    fn remove(&mut self, mut places: HashSet<&str>) {
        let mut index = 0;
        while let Some(waiting) = self.rows.get(index).filter(|_| !places.is_empty()) {
            if places.remove(&*waiting.place) {
                self.rows.remove(index);
            } else {
                index += 1;
            }
        }
    }

    fn end_lease(&mut self) {
        (self.relay, self.until) = (None, None);
    }

    fn slot_state(&self, outbox: &RelaySettings, fence: Option<u64>, now: Instant) -> SlotState {
        let mut bytes = 0;
        let rows = self.rows.iter().take(outbox.batch_max).take_while(|waiting| {
            let has_room = bytes < RowBatch::BYTES_MAX;
            bytes += waiting.row.bytes.len();
            has_room
        });
        let rows: Vec<_> = rows.map(|waiting| (waiting.place.clone(), waiting.row.clone())).collect();
        SlotState {
            waiting: self.rows.len() as u64,
            oldest: self.rows.front().map(|waiting| now - waiting.since),
            set_aside: self.set_aside as u64,
            batch: fence.filter(|_| !rows.is_empty()).map(|fence| RowBatch { fence, rows }),
        }
    }
}

impl StoresState {
    fn commit(
        &mut self,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
        slots: RowsBySlot,
    ) -> Result<SplitCommit, StoreError> {
        if !commit.writes.is_empty() {
            return Err(StoreError::refused("in-process stores do not support application writes"));
        }
        let known = match commit.record {
            CompletionRecord::Alone { call, .. } => self.outbox.calls.contains(&call),
            CompletionRecord::Claim { key, .. } => {
                self.records.get(key).is_some_and(|record| record.done.is_some())
            }
            CompletionRecord::Checkpoint { .. } => false,
        };
        let overflows = |(slot, rows): (&u16, &Vec<StagedRow>)| {
            (self.outbox.room(outbox, *slot).rows.len() + rows.len()) as u64 > outbox.rows_max
        };
        if !known && slots.iter().any(overflows) {
            return Ok(SplitCommit::Full);
        }
        let mut version = 0;
        match commit.record {
            CompletionRecord::Claim { key, holder, outcome, retention } => {
                if outcome.answer.len() > StoredOutcome::BYTES_MAX {
                    return Err(StoreError::refused("the outcome is larger than 256 KiB"));
                }
                if !self.complete(key, holder, outcome.clone(), retention) {
                    return Ok(SplitCommit::Fenced);
                }
            }
            CompletionRecord::Checkpoint { scope, record, expected } => {
                version = self.save(scope, record.clone(), expected)?
            }
            CompletionRecord::Alone { call, .. } => self.outbox.remember(call),
        }
        let add = |(slot, rows): (u16, Vec<StagedRow>)| {
            (self.outbox.add(outbox, slot, version, if known { &[] } else { &rows }), rows)
        };
        Ok(SplitCommit::Stored(slots.into_iter().map(add).collect()))
    }
}

impl OutboxSlots {
    pub(super) fn waiting(&self) -> usize {
        self.rooms.values().map(|room| room.rows.len()).sum()
    }

    /// Returns `true` if the service has an awaited row whose place is below `end`.
    fn has_rows_before(&self, scope: &str, awaited: &AwaitedRows, end: u64) -> bool {
        let own = self.rooms.iter().filter(|((known, _), _)| known == scope);
        own.filter_map(|(_, room)| room.rows.iter().find(|waiting| awaited.includes(&waiting.row)))
            .any(|row| row.place.parse().is_ok_and(|place: u64| place < end))
    }

    fn room(&mut self, outbox: &RelaySettings, slot: u16) -> &mut OutboxSlot {
        self.rooms.entry((outbox.scope.clone(), slot)).or_default()
    }

    fn remember(&mut self, call: Uuid) {
        if self.calls.len() == CALLS_MAX {
            self.calls.pop_front();
        }
        self.calls.push_back(call);
    }

    fn add(&mut self, outbox: &RelaySettings, slot: u16, version: u64, rows: &[StagedRow]) -> CommitReceipt {
        let (now, first) = (Instant::now(), self.places);
        self.places += rows.len() as u64;
        let room = self.room(outbox, slot);
        let is_first = room.rows.is_empty();
        let places: Vec<_> = (first..).take(rows.len()).map(|place| place.to_string()).collect();
        for (place, row) in places.iter().cloned().zip(rows.iter().cloned()) {
            room.rows.push_back(WaitingRows { place, row, since: now });
        }
        let is_free = room.until.is_none_or(|until| until <= now);
        let relay = match (room.rows.is_empty(), is_free, is_first) {
            (true, ..) | (_, false, _) => RelayOwner::Others,
            (_, true, true) => RelayOwner::Yours { fence: room.lease(outbox, now), places },
            (_, true, false) => RelayOwner::Take,
        };
        CommitReceipt { version, slot, waiting: room.rows.len() as u64, relay }
    }
}

impl OutboxStore for InProcessStores {
    fn slots(&self) -> u16 {
        SLOTS
    }

    fn commit<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<Committed, StoreError>> {
        Box::pin(async move {
            let committed = self.state().commit(outbox, commit, commit.rows_in_slot(slot_of(&commit)));
            self.changed.notify_waiters();
            committed.map(SplitCommit::into_one_slot)
        })
    }

    fn commit_by_key<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        commit: OutboxCommit<'a>,
    ) -> BoxFuture<'a, Result<SplitCommit, StoreError>> {
        Box::pin(async move {
            let slots = commit.rows_by_slot(slot_of(&commit), hashed_slot);
            let committed = self.state().commit(outbox, commit, slots);
            self.changed.notify_waiters();
            committed
        })
    }

    fn take<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot: u16,
    ) -> BoxFuture<'a, Result<SlotState, StoreError>> {
        Box::pin(async move {
            let (mut state, now) = (self.state(), Instant::now());
            let room = state.outbox.room(outbox, slot);
            let can = !room.rows.is_empty() && room.is_free_for(outbox.relay, now);
            let fence = can.then(|| room.lease(outbox, now));
            Ok(room.slot_state(outbox, fence, now))
        })
    }

    fn settle<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
        rows: &'a [RowResult],
    ) -> BoxFuture<'a, Result<SlotState, StoreError>> {
        Box::pin(async move {
            let (mut state, now) = (self.state(), Instant::now());
            let room = state.outbox.room(outbox, slot_lease.slot);
            if !room.is_held(outbox, slot_lease.fence) {
                return Ok(room.slot_state(outbox, None, now));
            }
            let before = room.rows.len();
            self.settled.notify_waiters(); // they look when the lock is free
            room.remove(rows.iter().map(|settle| &*settle.place).collect());
            room.set_aside +=
                rows.iter().filter(|row| row.set_aside.is_some()).count().min(before - room.rows.len());
            if room.rows.is_empty() {
                room.end_lease();
                return Ok(room.slot_state(outbox, None, now));
            }
            room.until = Some(now + outbox.lease);
            Ok(room.slot_state(outbox, Some(slot_lease.fence), now))
        })
    }

    fn drained<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { self.drained_for(outbox, &AwaitedRows::all(), deadline).await })
    }

    fn drained_for<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        awaited: &'a AwaitedRows,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let end = self.state().outbox.places;
            loop {
                let mut settled = pin!(self.settled.notified());
                settled.as_mut().enable(); // before the look, so that no change is missed
                if !self.state().outbox.has_rows_before(&outbox.scope, awaited, end) {
                    return Ok(());
                }
                timeout_at(deadline, settled)
                    .await
                    .map_err(|_| StoreError::unavailable("the outbox did not drain in time"))?;
            }
        })
    }

    fn give_back<'a>(
        &'a self,
        outbox: &'a RelaySettings,
        slot_lease: SlotLease,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut state = self.state();
            let room = state.outbox.room(outbox, slot_lease.slot);
            if room.is_held(outbox, slot_lease.fence) {
                room.end_lease();
            }
            Ok(())
        })
    }
}

/// The slot of a commit that is not split, and of messages without a key.
fn slot_of(commit: &OutboxCommit<'_>) -> u16 {
    match commit.record {
        CompletionRecord::Claim { key, .. } => {
            commit.message_slot_key().map_or_else(|| hashed_slot(key), |slot_key| hashed_slot(&slot_key))
        }
        CompletionRecord::Checkpoint { scope: text, .. } | CompletionRecord::Alone { slot_key: text, .. } => {
            hashed_slot(text)
        }
    }
}

fn hashed_slot<T: Hash + ?Sized>(value: &T) -> u16 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    u16::try_from(hasher.finish() % u64::from(SLOTS)).expect("less than the number of slots")
}
