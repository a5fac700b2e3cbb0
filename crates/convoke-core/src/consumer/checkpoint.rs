//! Which events each handler of this node has handled: in memory, and in one small record that is written
//! before an event is acknowledged, many events with one write.
mod group_commit;
mod ranges;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::RangeInclusive,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep_until},
};
use tracing::{error, warn};

use self::{group_commit::WriteTurns, ranges::NumberRanges};
use crate::{
    Codec, CompletionRecord, Limits, Position, StagedRow, StoreError, Writes,
    backend::sync::Mutex,
    outbox::{CommitError, RecordedUnit, UnitOfWork, rows_of},
    shared::{AWAY_PAUSE, NodeShared},
    staging::StagedMessages,
};

/// Ranges of handled events that are written down. More than can be in flight, so that whatever was handled but not yet
/// acknowledged when the process died is among them.
const RANGES_WRITTEN_MIN: usize = 1024;

/// After a write that told of so many changes, as under load, the next one waits a little, so that it tells of more.
const CHANGES_MANY: u64 = 8;
/// The time for which it waits at most. Handlers do not wait for it, only acknowledgements.
const WRITE_PAUSE: Duration = Duration::from_millis(2);

/// The checkpoint of one node.
pub(super) struct NodeCheckpoint {
    scope: Arc<str>,
    ranges_written_max: usize,
    loaded: OnceCell<()>,
    state: Mutex<CheckpointState>,
    /// Lets one writer in at a time; whoever waited usually finds its change already written.
    turns: WriteTurns,
}

#[derive(Default)]
struct CheckpointState {
    epoch: u64,
    /// Events whose handlers are all done.
    done: NumberRanges,
    /// Handlers that are done with an event whose other handlers are not.
    partial: BTreeMap<u64, BTreeSet<String>>,
    changes: u64,
    written: u64,
    /// The time at which the next write should begin, after one that told of many changes.
    next_write: Option<Instant>,
    /// The rows that handlers staged whose checkpoint is not written yet, in order: they are recorded with them.
    rows: Vec<StagedRow>,
}

/// The record as it is written.
#[derive(Serialize, Deserialize)]
struct CheckpointRecord<'a> {
    epoch: u64,
    done: Vec<(u64, u64)>,
    partial: Cow<'a, BTreeMap<u64, BTreeSet<String>>>,
}

impl NodeCheckpoint {
    pub(super) fn new(node: &NodeShared) -> Self {
        let identity = &node.identity;
        Self {
            scope: format!("{}:{}:{}", identity.namespace, identity.service, identity.node).into(),
            ranges_written_max: RANGES_WRITTEN_MIN.max(node.config.in_flight_max.saturating_mul(2)),
            loaded: OnceCell::new(),
            state: Mutex::default(),
            turns: WriteTurns::default(),
        }
    }

    /// Makes ready for an event. Reads the record at the first one; `false` when the node stops before that.
    pub(super) async fn open(&self, position: Position, node: &NodeShared) -> bool {
        if !self.load_once(node).await {
            return false;
        }
        let mut state = self.state();
        if state.epoch != position.epoch {
            // Another stream took its place: its numbers mean other events.
            *state = CheckpointState {
                epoch: position.epoch,
                changes: state.changes,
                written: state.written,
                rows: mem::take(&mut state.rows),
                ..CheckpointState::default()
            };
        }
        true
    }

    /// Reads the record if it was not read yet; `false` when the node stops before that.
    pub(super) async fn load_once(&self, node: &NodeShared) -> bool {
        self.loaded.initialized() || Box::pin(self.loaded.get_or_try_init(|| self.load(node))).await.is_ok()
    }

    async fn load(&self, node: &NodeShared) -> Result<(), ()> {
        while !node.is_stopping() {
            match node.stores.inbox.load(&self.scope).await {
                Ok(None) => return Ok(()),
                Ok(Some((bytes, version))) => {
                    match Codec::MessagePack.decode::<CheckpointRecord<'_>>(&bytes, &Limits::default()) {
                        Ok(record) => self.state().restore(record),
                        Err(error) => {
                            error!(%error, scope = &*self.scope, "the checkpoint is unreadable: events may repeat")
                        }
                    }
                    *self.turns.lock().await.version = Some(version);
                    return Ok(());
                }
                Err(error) => {
                    warn!(%error, "the checkpoint cannot be read, events wait");
                    node.pause(AWAY_PAUSE).await;
                }
            }
        }
        Err(())
    }

    /// Returns `true` if the handler is done with the event.
    pub(super) fn contains(&self, position: Position, handler: &str) -> bool {
        let state = self.state();
        state.done.contains(position.sequence)
            || state.partial.get(&position.sequence).is_some_and(|done| done.contains(handler))
    }

    /// Returns `true` if the handler is done with an event that may be of a stream that is gone.
    pub(super) fn contains_of_epoch(&self, position: Position, handler: &str) -> bool {
        self.state().epoch == position.epoch && self.contains(position, handler)
    }

    /// Notes that the handler is done with the event.
    pub(super) fn handler_done(&self, position: Position, handler: &str) {
        let mut state = self.state();
        state.partial.entry(position.sequence).or_default().insert(handler.into());
        state.changes += 1;
    }

    /// Notes that all handlers are done with the event.
    pub(super) fn event_done(&self, position: Position) {
        let mut state = self.state();
        state.partial.remove(&position.sequence);
        state.done.insert(position.sequence);
        state.changes += 1;
    }

    /// Notes that the stream has nothing for this node at these sequences: without gaps the record stays small.
    pub(super) fn pass_over(&self, epoch: u64, places: RangeInclusive<u64>) {
        let mut state = self.state();
        if state.epoch == epoch {
            state.done.insert_all(places);
        }
    }

    /// The scope of the checkpoint: the node it belongs to.
    pub(super) fn scope(&self) -> Arc<str> {
        self.scope.clone()
    }

    /// Records that the handler is done with the event, together with what it staged. Any error but a conflict or a refusal
    /// means that the node stops.
    pub(super) async fn add_staged(
        &self,
        position: Position,
        handler: &str,
        staging: &StagedMessages,
        at_once: bool,
        node: &NodeShared,
    ) -> Result<RecordedUnit, CommitError> {
        let rows = rows_of(staging)?;
        if !staging.writes.is_empty() {
            return self.add_with_writes((position, handler), rows, &staging.writes, node).await;
        }
        self.add_with_rows(position, handler, rows);
        if !at_once || self.save(node).await {
            return Ok(RecordedUnit::default()); // whoever writes the checkpoint hands the rows to the relay
        }
        Err(CommitError::Unavailable(StoreError::unavailable("the node stops")))
    }

    /// Adds the handler and its rows together, so that no write takes the one without the other. Answers how many rows lie
    /// before these.
    fn add_with_rows(&self, position: Position, handler: &str, rows: Vec<StagedRow>) -> usize {
        let mut state = self.state();
        let before = state.rows.len();
        state.rows.extend(rows);
        state.partial.entry(position.sequence).or_default().insert(handler.into());
        state.changes += 1;
        before
    }

    /// Writes the checkpoint for this handler alone: an application's writes have conditions, and those of one event must
    /// not keep others from their checkpoint.
    async fn add_with_writes(
        &self,
        (position, handler): (Position, &str),
        rows: Vec<StagedRow>,
        writes: &[Writes],
        node: &NodeShared,
    ) -> Result<RecordedUnit, CommitError> {
        let mut writing = self.turns.lock_for_handler().await;
        if self.contains_of_epoch(position, handler) {
            return Err(CommitError::Conflict); // another process has handled it, as a write found out meanwhile
        }
        let count = rows.len();
        let before = self.add_with_rows(position, handler, rows); // nobody else writes while the lock is held
        loop {
            match self.write(&mut writing.version, writes, node).await {
                Ok(recorded) => return Ok(recorded),
                // without room others may still be acknowledged: whoever waits for it does so without the lock
                Err(error)
                    if error.is_final() || matches!(error, CommitError::Full) || node.is_stopping() =>
                {
                    self.take_back((position, handler), before, count);
                    if matches!(error, CommitError::Conflict) {
                        self.merge_stored(&mut writing.version, node).await;
                    }
                    return Err(error);
                }
                Err(_) => node.pause(AWAY_PAUSE).await,
            }
        }
    }

    /// Adds what another process has handled for this node, while this one stood still.
    async fn merge_stored(&self, version: &mut Option<u64>, node: &NodeShared) {
        let Ok(Some((bytes, stored))) = node.stores.inbox.load(&self.scope).await else { return };
        if self.merge_record(&bytes) {
            *version = Some(stored);
        }
    }

    /// Adds the events of a stored checkpoint to those in memory. `false`: it is unreadable.
    fn merge_record(&self, bytes: &[u8]) -> bool {
        let record = Codec::MessagePack.decode::<CheckpointRecord<'_>>(bytes, &Limits::default());
        record.map(|record| self.state().merge(record)).is_ok()
    }

    /// Undoes `add_with_rows` after a failed write.
    fn take_back(&self, (position, handler): (Position, &str), at: usize, rows: usize) {
        let mut state = self.state();
        state.rows.drain(at..at + rows);
        if let Some(done) = state.partial.get_mut(&position.sequence) {
            done.remove(handler);
        }
        state.changes += 1;
    }

    /// Writes the checkpoint down, also for whoever else waits. `false` when the node stops first.
    pub(super) async fn save(&self, node: &NodeShared) -> bool {
        if !node.stores.inbox.outlives_node() && self.state().rows.is_empty() {
            return true;
        }
        let wanted = self.state().changes;
        while !node.is_stopping() || self.state().written < wanted {
            if self.state().written >= wanted {
                return true;
            }
            let Some(mut writing) = self.turns.lock_or_ended().await else { continue };
            let next_write = self.state().next_write.take();
            if let Some(at) = next_write {
                sleep_until(at).await;
            }
            let write = self.write(&mut writing.version, &[], node);
            let written = if node.stores.inbox.has_one_writer() {
                tokio::select! {
                    biased;
                    written = write => written,
                    // The handler's transaction keeps us from writing, and it writes the checkpoint with all changes.
                    () = self.turns.handler_waits() => continue,
                }
            } else {
                write.await
            };
            drop(writing);
            match written {
                Ok(recorded) => {
                    node.relay_rows(recorded).await;
                    return true;
                }
                Err(_) if node.is_stopping() => return false,
                Err(_) => node.pause(AWAY_PAUSE).await,
            }
        }
        true
    }

    /// Writes the checkpoint once, with the rows that handlers staged and these writes.
    async fn write(
        &self,
        version: &mut Option<u64>,
        writes: &[Writes],
        node: &NodeShared,
    ) -> Result<RecordedUnit, CommitError> {
        let (changes, bytes, rows) = self.encoded();
        let (scope, count) = (&*self.scope, rows.len());
        let record = |expected| CompletionRecord::Checkpoint { scope, record: &bytes, expected };
        let mut unit = UnitOfWork { record: record(*version), rows, writes };
        loop {
            let error = match unit.commit(node).await {
                Ok(recorded) => {
                    *version = Some(recorded.version);
                    self.note_written(changes, count);
                    return Ok(recorded);
                }
                Err(CommitError::StaleVersion) => match node.stores.inbox.load(scope).await {
                    // Our own write, whose answer was lost. A sweep finds its rows.
                    Ok(Some((found, new))) if found == bytes => {
                        *version = Some(new);
                        self.note_written(changes, count);
                        return Ok(RecordedUnit::default());
                    }
                    Ok(found) => {
                        warn!(scope, "another process wrote this node's checkpoint");
                        *version = found.as_ref().map(|(_, version)| *version);
                        if !writes.is_empty() {
                            return Err(CommitError::Conflict); // it may have handled this event
                        }
                        // The last commit of a killed process can arrive after its successor has read the checkpoint.
                        if let Some((found, _)) = found {
                            self.merge_record(&found);
                        }
                        unit.record = record(*version);
                        continue;
                    }
                    Err(error) => error.into(),
                },
                Err(CommitError::Conflict) => return Err(CommitError::Conflict),
                Err(error) => error,
            };
            warn!(%error, "the checkpoint cannot be written, events wait for their acknowledgement");
            // An application's writes may have been made. Only the same unit tells: a new one would find them in its way.
            let may_be_made = matches!(error, CommitError::Unavailable(_)) && !writes.is_empty();
            if !may_be_made || node.is_stopping() {
                return Err(error);
            }
            node.pause(AWAY_PAUSE).await;
        }
    }

    fn note_written(&self, changes: u64, rows: usize) {
        let mut state = self.state();
        let many = changes.saturating_sub(state.written) >= CHANGES_MANY;
        state.next_write = many.then(|| Instant::now() + WRITE_PAUSE);
        state.written = changes;
        state.rows.drain(..rows); // what came since is behind them
    }

    fn encoded(&self) -> (u64, Bytes, Vec<StagedRow>) {
        let state = self.state();
        let record = CheckpointRecord {
            epoch: state.epoch,
            done: state.done.newest(self.ranges_written_max),
            partial: Cow::Borrowed(&state.partial),
        };
        let bytes = Codec::MessagePack.encode(&record).expect("numbers and names encode");
        (state.changes, bytes, state.rows.clone())
    }

    fn state(&self) -> MutexGuard<'_, CheckpointState> {
        self.state.lock()
    }
}

impl CheckpointState {
    fn merge(&mut self, record: CheckpointRecord<'_>) {
        if record.epoch != self.epoch {
            return;
        }
        record.done.into_iter().for_each(|(first, last)| self.done.insert_all(first..=last));
        for (sequence, handlers) in record.partial.into_owned() {
            self.partial.entry(sequence).or_default().extend(handlers);
        }
        self.changes += 1;
    }

    fn restore(&mut self, record: CheckpointRecord<'_>) {
        self.epoch = record.epoch;
        self.partial = record.partial.into_owned();
        self.done = record.done.into_iter().collect();
    }
}
