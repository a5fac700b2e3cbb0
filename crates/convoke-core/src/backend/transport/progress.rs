//! A group's record of progress, which remembers handled events by position after their claims have expired.
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use tokio::sync::{RwLock, RwLockReadGuard};

use super::{Position, StreamMark};
use crate::{
    backend::{
        format::{RecordFormat, UnknownFields},
        store::{InboxStore, RecordContent, StoreError, VersionedRecord},
    },
    base::sync::Mutex,
};

/// A record with this many ranges for one handler covers no further claims, until its floor moves.
const RANGES_MAX: usize = 4096;
/// The most dead-lettered or parked events that a rewind runs again, per handler and record. The newest are kept.
const UNHANDLED_MAX: usize = 1024;
/// The most results that wait for the next save. Claims are covered up to half of it.
const UNSAVED_MAX: usize = 65_536;

/// One node's access to the progress of one of a group's consumers. See [`Consume::with_progress`](super::Consume::with_progress).
#[doc(hidden)]
pub struct GroupProgress {
    store: Arc<dyn InboxStore>,
    scope: String,
    /// How long a covered claim lasts.
    pub retention: Duration,
    /// The wire name and the name of each handler on this node.
    handlers: Vec<(&'static str, String)>,
    /// Returns `false` while the store may belong to another broker, whose positions mean other events.
    is_paired: Box<dyn Fn() -> bool + Send + Sync>,
    /// True once the node has logged that its store lacks records.
    is_loss_logged: Arc<AtomicBool>,
    state: Mutex<ProgressState>,
    /// Is held for reading from the choice of a short claim until its result is noted.
    commits: RwLock<()>,
}

#[derive(Default)]
struct ProgressState {
    known: ProgressRecord,
    /// The handler's index, the sequence number, and whether the event was handled.
    unsaved: Vec<(usize, u64, bool)>,
    /// The last event in stream order that was passed to the handlers.
    entered: Option<StreamMark>,
    covers_claims: bool,
    is_closed: bool,
}

/// What the store knows of one of a group's consumers.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProgressRecord {
    /// Counts the saves, and is 0 before the first. A copy in the broker reveals a restored store.
    pub serial: u64,
    /// Changes when the stream or the store goes back, so that no writer adds what it learned before.
    pub era: u64,
    /// The first sequence number that may be unsettled.
    pub floor: u64,
    /// The wire names that the floor applies to.
    pub names: BTreeSet<String>,
    /// The time, sequence number and epoch of the newest event that the record may cover.
    newest: Option<(SystemTime, u64, u64)>,
    /// By wire name and handler, so that a rewind gives a new handler the events that the others have handled.
    handlers: BTreeMap<String, BTreeMap<String, HandledEvents>>,
    #[serde(skip)]
    version: Option<u64>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct HandledEvents {
    /// The first and last sequence number of each range. They are sorted and apart, except during a save.
    ranges: Vec<(u64, u64)>,
    /// The events in the ranges that were dead-lettered or parked. Their claims say whether they were handled later.
    unhandled: BTreeSet<u64>,
}

impl RecordContent for ProgressRecord {
    const FORMAT: RecordFormat = RecordFormat::new("progress record", 1);
}

impl GroupProgress {
    /// The name of the part that has the events without a key.
    pub const UNKEYED: &str = "unkeyed";

    pub(crate) fn new(
        store: Arc<dyn InboxStore>,
        scope: String,
        retention: Duration,
        handlers: Vec<(&'static str, String)>,
        is_paired: Box<dyn Fn() -> bool + Send + Sync>,
        is_loss_logged: Arc<AtomicBool>,
    ) -> Self {
        Self {
            store,
            scope,
            retention,
            handlers,
            is_paired,
            is_loss_logged,
            state: Mutex::default(),
            commits: RwLock::new(()),
        }
    }

    /// Notes that an event is passed to its handlers.
    pub(crate) fn enter(&self, mark: StreamMark) {
        let entered = &mut self.state.lock().entered;
        *entered = entered.filter(|last| last.position.sequence > mark.position.sequence).or(Some(mark));
    }

    pub(crate) fn has_handled(&self, name: &str, handler: &str, mark: StreamMark) -> bool {
        self.state.lock().known.has_handled(name, handler, mark)
    }

    /// Returns a guard if the next save will cover a claim that completes now. Hold it until the result is noted.
    ///
    /// An event without a key is not covered if it has other handlers. Should one of them never finish, the broker gives the
    /// event up for all, and its replay asks only the claims.
    pub(crate) fn cover(&self, has_other_handlers: bool) -> Option<RwLockReadGuard<'_, ()>> {
        let may_be_given_up = has_other_handlers && self.scope.ends_with(Self::UNKEYED);
        let (guard, state) = (self.commits.try_read().ok().filter(|_| !may_be_given_up), self.state.lock());
        guard.filter(|_| state.covers_claims && !state.is_closed && state.unsaved.len() < UNSAVED_MAX / 2)
    }

    /// Notes that a handler has handled an event, or that the event was dead-lettered or parked.
    pub(crate) fn note(&self, name: &str, handler: &str, sequence: u64, is_handled: bool) {
        let index = self.handlers.iter().position(|known| known.0 == name && known.1 == handler);
        let unsaved = &mut self.state.lock().unsaved;
        if let Some(index) = index.filter(|_| unsaved.len() < UNSAVED_MAX) {
            unsaved.push((index, sequence, is_handled));
        }
    }

    /// Returns `true` if the caller should log that the record is missing. All consumers of a node find that at the same time.
    pub fn is_first_loss(&self) -> bool {
        !self.is_loss_logged.swap(true, Ordering::Relaxed)
    }

    pub fn has_unsaved(&self) -> bool {
        !self.state.lock().unsaved.is_empty()
    }

    /// The last event in stream order that was passed to the handlers.
    pub fn entered(&self) -> Option<StreamMark> {
        self.state.lock().entered
    }

    /// Makes claims last as long as the stream keeps their events, until the next save.
    pub fn stop_covering(&self) {
        self.state.lock().covers_claims = false;
    }

    /// Covers no further claim, and waits for the covered ones that are being committed. Call it before the last save.
    pub async fn close(&self) {
        self.state.lock().is_closed = true;
        drop(self.commits.write().await);
    }

    /// # Errors
    /// Returns an error if the store fails, or if it is not known to belong to this broker.
    pub async fn load(&self) -> Result<ProgressRecord, StoreError> {
        if !(self.is_paired)() {
            return Err(StoreError::unavailable("the store is not paired with this broker"));
        }
        let stored = VersionedRecord::<ProgressRecord>::load(&self.store, self.scope.clone()).await?;
        Ok(ProgressRecord { version: stored.version(), ..stored.value })
    }

    /// Moves the floor, given that the group has settled all events before `next` except the sorted `unsettled` ones.
    /// `starts` has the wire names that the consumer reads, each with the position before which it delivers none.
    pub fn settle(
        &self,
        record: &mut ProgressRecord,
        next: u64,
        unsettled: &[u64],
        starts: BTreeMap<String, u64>,
    ) {
        let next = next.min(record.newest.map_or(1, |(_, newest, _)| newest + 1));
        let ends = || unsettled.iter().copied().filter(|sequence| *sequence < next).chain([next]);
        for (name, handler) in &self.handlers {
            let Some(start) = starts.get(*name) else { continue };
            let mut first = record.floor;
            let ranges = &mut record.handled(name, handler).ranges;
            if ranges.is_empty() {
                first = first.max(*start);
            }
            for end in ends() {
                ranges.extend((first < end).then(|| (first, end - 1)));
                first = first.max(end + 1);
            }
        }
        (record.floor, record.names) = (ends().next().unwrap_or(next), starts.into_keys().collect());
    }

    /// Adds the handlers' results to a loaded record, and stores it. Handlers skip what it covers, even if that fails.
    ///
    /// # Errors
    /// Returns an error if the store fails, or if the record has changed since it was loaded.
    pub async fn save(&self, mut record: ProgressRecord) -> Result<(), StoreError> {
        let (saved, mut longest) = (self.add_results(&mut record), 0);
        for handled in record.handlers.values_mut().flat_map(BTreeMap::values_mut) {
            handled.compact();
            longest = handled.ranges.len().max(longest);
        }
        self.state.lock().known = record.clone();
        let mut stored = VersionedRecord::empty(&self.store, self.scope.clone());
        if let Some(version) = record.version {
            stored.committed_as(version);
        }
        stored.value = record;
        stored.save().await?;
        let mut state = self.state.lock();
        state.unsaved.drain(..saved);
        state.covers_claims = longest < RANGES_MAX;
        Ok(())
    }

    /// Returns the number of results that it added.
    fn add_results(&self, record: &mut ProgressRecord) -> usize {
        let state = self.state.lock();
        record.extend_to(state.entered);
        for &(index, sequence, is_handled) in &state.unsaved {
            let (name, handler) = &self.handlers[index];
            let handled = record.handled(name, handler);
            if is_handled {
                handled.ranges.push((sequence, sequence));
                handled.unhandled.remove(&sequence);
            } else {
                handled.unhandled.insert(sequence);
            }
        }
        state.unsaved.len()
    }
}

impl fmt::Debug for GroupProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupProgress").field("scope", &self.scope).finish_non_exhaustive()
    }
}

impl ProgressRecord {
    pub(crate) fn is_in_epoch(&self, epoch: u64) -> bool {
        self.newest.is_some_and(|(.., own)| own == epoch)
    }

    pub(crate) fn has_handled(&self, name: &str, handler: &str, mark: StreamMark) -> bool {
        let handled = self.handlers.get(name).and_then(|handlers| handlers.get(handler));
        // A restored stream gives the same numbers to later events.
        self.newest.is_some_and(|(newest, ..)| mark.stored <= newest)
            && handled.is_some_and(|handled| handled.contains(mark.position.sequence))
    }

    /// The newest event that the record may cover.
    pub fn newest(&self) -> Option<StreamMark> {
        self.newest.map(|(stored, sequence, epoch)| StreamMark::new(Position { epoch, sequence }, stored))
    }

    /// Lets the record cover events up to this one.
    pub fn extend_to(&mut self, mark: Option<StreamMark>) {
        self.newest = self.newest.max(mark.map(|at| (at.stored, at.position.sequence, at.position.epoch)));
    }

    /// Forgets this sequence number and all higher ones, because the stream has given them to other events.
    pub fn forget_from(&mut self, lost: u64) {
        (self.floor, self.newest) = (self.floor.min(lost), None);
        for handled in self.handlers.values_mut().flat_map(BTreeMap::values_mut) {
            handled.unhandled.retain(|sequence| *sequence < lost);
            handled.ranges.retain(|(first, _)| *first < lost);
            handled.ranges.iter_mut().for_each(|(_, last)| *last = (*last).min(lost - 1));
        }
    }

    fn handled(&mut self, name: &str, handler: &str) -> &mut HandledEvents {
        self.handlers.entry(name.to_owned()).or_default().entry(handler.to_owned()).or_default()
    }
}

impl HandledEvents {
    fn contains(&self, sequence: u64) -> bool {
        let range = self.ranges.get(self.ranges.partition_point(|(_, last)| *last < sequence));
        range.is_some_and(|(first, _)| *first <= sequence) && !self.unhandled.contains(&sequence)
    }

    fn compact(&mut self) {
        self.ranges.sort_unstable();
        self.ranges.dedup_by(|(first, last), (_, end)| {
            let touches = *first <= end.saturating_add(1);
            if touches {
                *end = (*last).max(*end);
            }
            touches
        });
        while self.unhandled.len() > UNHANDLED_MAX {
            self.unhandled.pop_first();
        }
    }
}
