//! Loads and saves a node's checkpoint. It is saved before events are acknowledged, many events with one write.
mod group_commit;
mod progress;
mod ranges;

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};
use tracing::{error, warn};

use self::{
    group_commit::WriteTurns,
    progress::{Adopted, EncodedProgress, Progress},
};
use crate::{
    backend::{
        outbox::{CompletionRecord, StagedRow, Writes},
        store::StoreError,
        transport::{ResumePoint, StreamMark, StreamNotice},
    },
    base::sync::Mutex,
    runtime::{
        outbox::{CommitError, Conflict, RecordedUnit, UnitOfWork, rows_of},
        shared::{AWAY_PAUSE, NodeShared},
        staging::StagedMessages,
    },
};

/// Ranges of handled events that are written down. More than can be in flight, so that whatever was handled but not yet
/// acknowledged when the process died is among them.
const RANGES_WRITTEN_MIN: usize = 1024;

/// After a write that told of so many changes, as under load, the next one waits a little, so that it tells of more.
const CHANGES_MANY: u64 = 8;
/// The time for which it waits at most. Handlers do not wait for it, only acknowledgements.
const WRITE_PAUSE: Duration = Duration::from_millis(2);

/// A large checkpoint is written at no more than this rate, unless a handler commits it with its own writes.
const WRITTEN_BYTES_PER_MS: u64 = 16 * 1024;

/// The checkpoint of one node.
pub(super) struct NodeCheckpoint {
    scope: Arc<str>,
    ranges_written_min: usize,
    /// Lets one reader ask the store, while the others wait for its result.
    loading: tokio::sync::Mutex<()>,
    state: Mutex<CheckpointState>,
    /// Lets one writer in at a time; whoever waited usually finds its change already written.
    turns: WriteTurns,
}

#[derive(Default)]
struct CheckpointState {
    progress: Progress,
    stored: StoredRecord,
    changes: u64,
    written: u64,
    /// The time at which the next write should begin, after one that told of many changes.
    next_write: Option<Instant>,
    /// The rows that handlers staged whose checkpoint is not written yet, in order: they are recorded with them.
    rows: Vec<StagedRow>,
    /// True once the transport has said where it starts.
    is_resumed: bool,
    /// True from when the store turns out to have lost writes until the transport has gone back to what it has.
    needs_resume: bool,
}

/// What is known of the record in the store.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum StoredRecord {
    #[default]
    Unread,
    Adopted,
    /// A newer release wrote it, so it is unknown which events are handled. No handler starts until that changes.
    Newer,
}

/// A handler whose own writes commit with the checkpoint. It counts as done only once they have.
#[derive(Clone, Copy)]
struct HandlerCommit<'a> {
    mark: StreamMark,
    handler: &'a str,
    rows: &'a [StagedRow],
    writes: &'a [Writes],
}

impl NodeCheckpoint {
    pub(super) fn new(node: &NodeShared) -> Self {
        let identity = &node.identity;
        Self {
            scope: identity.checkpoint_scope().into(),
            ranges_written_min: RANGES_WRITTEN_MIN.max(node.config.in_flight_max.saturating_mul(2)),
            loading: tokio::sync::Mutex::default(),
            state: Mutex::default(),
            turns: WriteTurns::default(),
        }
    }

    /// Prepares for an event, and loads the record at the first one. Returns `false` if the event must be handed back.
    pub(super) async fn open(&self, mark: StreamMark, node: &NodeShared) -> bool {
        if !self.load_once(node).await {
            return false;
        }
        let mut state = self.state.lock();
        state.progress.open(mark);
        !state.needs_resume
    }

    /// Waits until the record is adopted; `false` when the node stops before that.
    pub(super) async fn load_once(&self, node: &NodeShared) -> bool {
        self.is(StoredRecord::Adopted) || Box::pin(self.load(node)).await
    }

    async fn load(&self, node: &NodeShared) -> bool {
        let _loading = self.loading.lock().await;
        while !self.is(StoredRecord::Adopted) {
            if node.is_stopping() {
                return false;
            }
            match node.stores.inbox.load(&self.scope).await {
                Ok(stored) => self.adopt(stored.as_ref(), node),
                Err(error) => warn!(%error, "failed to read the checkpoint; events are delayed"),
            }
            if !self.is(StoredRecord::Adopted) {
                node.pause(AWAY_PAUSE).await;
            }
        }
        true
    }

    fn is(&self, stored: StoredRecord) -> bool {
        self.state.lock().stored == stored
    }

    fn adopt(&self, stored: Option<&(Bytes, u64)>, node: &NodeShared) {
        let mut state = self.state.lock();
        state.stored = StoredRecord::Adopted;
        match state.progress.adopt(&self.scope, stored) {
            Adopted::Newer(newer) => {
                (state.stored, state.needs_resume) = (StoredRecord::Newer, state.is_resumed);
                node.newer_records.report(&newer);
            }
            Adopted::Merged => {}
            Adopted::Older => {
                state.needs_resume = state.is_resumed;
                error!(scope = &*self.scope, "the store has lost writes to the checkpoint; was it restored?");
            }
            Adopted::Unreadable => {
                error!(scope = &*self.scope, "failed to decode the checkpoint; events may be handled again")
            }
        }
    }

    /// The point from which the node continues. `None` if there is no checkpoint, or if the node is stopping.
    pub(super) async fn resume_point(&self, node: &NodeShared) -> Option<ResumePoint> {
        self.load_once(node).await.then_some(())?;
        let mut state = self.state.lock();
        // A store that ends with the node has only the checkpoints that were saved with staged messages.
        // A custom transport may not say where it starts either, so only one with a stream of known size tells them apart.
        let is_of_bus = state.progress.is_of_bus() && node.transport.event_stream_size().is_some();
        let is_reliable = state.is_resumed || node.stores.inbox.outlives_node() && !is_of_bus;
        state.progress.resume_point().filter(|_| is_reliable)
    }

    /// Returns `true` if events must be handed back, because the store has an older record or one of a newer release.
    pub(super) fn needs_resume(&self) -> bool {
        let state = self.state.lock();
        state.needs_resume || state.stored == StoredRecord::Newer
    }

    pub(super) fn notice(&self, notice: StreamNotice) {
        let mut state = self.state.lock();
        match notice {
            StreamNotice::Resumed(point) => {
                (state.is_resumed, state.needs_resume) = (true, false);
                state.changes += u64::from(state.progress.resume(point));
                return;
            }
            StreamNotice::Replaced(from) => state.progress.replace(from),
            StreamNotice::Skipped(position) => state.progress.skip(position),
            StreamNotice::Gap(_) | StreamNotice::Repeats(_) => return,
        }
        state.changes += 1;
    }

    /// Returns `true` if the handler is done with the event.
    pub(super) fn contains(&self, mark: StreamMark, handler: &str) -> bool {
        self.state.lock().progress.contains(mark, handler)
    }

    /// Notes that the handler is done with the event.
    pub(super) fn handler_done(&self, mark: StreamMark, handler: &str) {
        let mut state = self.state.lock();
        state.progress.handler_done(mark, handler);
        state.changes += 1;
    }

    /// Notes that all handlers are done with the event.
    pub(super) fn event_done(&self, mark: StreamMark) {
        let mut state = self.state.lock();
        state.progress.event_done(mark);
        state.changes += 1;
    }

    /// Notes that the stream has nothing for this node at these sequences: without gaps the record stays small.
    pub(super) fn pass_over(&self, epoch: u64, places: RangeInclusive<u64>) {
        self.state.lock().progress.pass_over(epoch, places);
    }

    /// The scope of the checkpoint: the node it belongs to.
    pub(super) fn scope(&self) -> &Arc<str> {
        &self.scope
    }

    /// Records that the handler is done with the event, together with what it staged. Any error but a conflict or a refusal
    /// means that the node stops.
    pub(super) async fn add_staged(
        &self,
        mark: StreamMark,
        handler: &str,
        staging: &StagedMessages,
        at_once: bool,
        node: &NodeShared,
    ) -> Result<RecordedUnit, CommitError> {
        let rows = rows_of(staging)?;
        if !staging.writes.is_empty() {
            return self
                .commit(HandlerCommit { mark, handler, rows: &rows, writes: &staging.writes }, node)
                .await;
        }
        {
            // Under one lock, so that no write takes the handler without its rows.
            let mut state = self.state.lock();
            state.rows.extend(rows);
            state.progress.handler_done(mark, handler);
            state.changes += 1;
        }
        if !at_once || self.save(node).await {
            return Ok(RecordedUnit::default()); // whoever writes the checkpoint hands the rows to the relay
        }
        Err(CommitError::Unavailable(StoreError::unavailable("the node is stopping")))
    }

    /// Writes the checkpoint for this handler alone: an application's writes have conditions, and those of one event must
    /// not keep others from their checkpoint.
    async fn commit(
        &self,
        commit: HandlerCommit<'_>,
        node: &NodeShared,
    ) -> Result<RecordedUnit, CommitError> {
        let _turn = self.turns.lock_for_handler().await;
        if self.needs_resume() || self.contains(commit.mark, commit.handler) {
            return Err(CommitError::Conflict(Conflict::Race)); // an earlier write found another record in the store
        }
        loop {
            match self.write(Some(commit), node).await {
                Ok(recorded) => return Ok(recorded),
                // without room others may still be acknowledged: whoever waits for it does so without the lock
                Err(error)
                    if error.is_final() || matches!(error, CommitError::Full) || node.is_stopping() =>
                {
                    return Err(error);
                }
                Err(_) => node.pause(AWAY_PAUSE).await,
            }
        }
    }

    /// Writes the checkpoint down, also for whoever else waits. `false` when the node stops first, or a newer release
    /// has written the record.
    pub(super) async fn save(&self, node: &NodeShared) -> bool {
        if !node.stores.inbox.outlives_node() && self.state.lock().rows.is_empty() {
            return true;
        }
        let wanted = self.state.lock().changes;
        while self.state.lock().written < wanted {
            if self.is(StoredRecord::Newer) {
                return false;
            }
            let Some(turn) = self.turns.lock_or_ended().await else { continue };
            let next_write = self.state.lock().next_write.take();
            if let Some(at) = next_write {
                sleep_until(at).await;
            }
            let write = self.write(None, node);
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
            drop(turn);
            match written {
                Ok(recorded) => {
                    node.relay_rows(recorded).await;
                    return true;
                }
                Err(CommitError::StaleVersion) => {} // the other record is merged, so the next write has its content
                Err(_) if node.is_stopping() => return false,
                Err(_) => node.pause(AWAY_PAUSE).await,
            }
        }
        true
    }

    /// Writes the checkpoint once, with the rows that handlers staged. The caller has the write turn.
    async fn write(
        &self,
        commit: Option<HandlerCommit<'_>>,
        node: &NodeShared,
    ) -> Result<RecordedUnit, CommitError> {
        let (changes, mut rows, EncodedProgress { bytes, expected }) = {
            let mut state = self.state.lock();
            let with = commit.map(|commit| (commit.mark, commit.handler));
            (state.changes, state.rows.clone(), state.progress.encode(self.ranges_written_min, with))
        };
        let (scope, shared_rows) = (&*self.scope, rows.len());
        rows.extend_from_slice(commit.map_or(&[], |commit| commit.rows));
        let record = CompletionRecord::Checkpoint { scope, record: &bytes, expected };
        let mut unit = UnitOfWork { record, rows, writes: commit.map_or(&[], |commit| commit.writes) };
        loop {
            let error = match unit.commit(node).await {
                Ok(recorded) => {
                    self.note_written(recorded.version, (changes, shared_rows), commit);
                    self.pace(bytes.len());
                    return Ok(recorded);
                }
                Err(rejected @ (CommitError::StaleVersion | CommitError::Conflict(_))) => {
                    match node.stores.inbox.load(scope).await {
                        // Our own write, whose answer was lost. A sweep finds its rows.
                        Ok(Some((found, version))) if found == bytes => {
                            self.note_written(version, (changes, shared_rows), commit);
                            return Ok(RecordedUnit::default());
                        }
                        Ok(found) => {
                            // The last commit of a killed process can arrive after its successor has read the checkpoint.
                            if found.as_ref().map(|(_, version)| *version) != expected {
                                warn!(scope, "another process wrote this node's checkpoint");
                                self.adopt(found.as_ref(), node);
                            }
                            // A handler's transaction is gone, and the other process may have handled its event.
                            return Err(match rejected {
                                CommitError::StaleVersion if commit.is_some() => {
                                    CommitError::Conflict(Conflict::Race)
                                }
                                rejected => rejected,
                            });
                        }
                        Err(error) => error.into(),
                    }
                }
                Err(error) => error,
            };
            warn!(%error, "failed to write the checkpoint; acknowledgements are delayed");
            // An application's writes may have been made. Only the same unit tells: a new one would find them in its way.
            let may_be_made = matches!(error, CommitError::Unavailable(_)) && commit.is_some();
            if !may_be_made || node.is_stopping() {
                return Err(error);
            }
            node.pause(AWAY_PAUSE).await;
        }
    }

    fn note_written(&self, version: u64, (changes, rows): (u64, usize), commit: Option<HandlerCommit<'_>>) {
        let mut state = self.state.lock();
        state.progress.saved(version);
        if let Some(commit) = commit {
            state.progress.handler_done(commit.mark, commit.handler);
        }
        let many = changes.saturating_sub(state.written) >= CHANGES_MANY;
        state.next_write = many.then(|| Instant::now() + WRITE_PAUSE);
        state.written = changes;
        state.rows.drain(..rows); // what came since is behind them
    }

    /// Delays the next write in proportion to the size of the last one.
    fn pace(&self, bytes: usize) {
        let pause = Duration::from_millis(bytes as u64 / WRITTEN_BYTES_PER_MS);
        if pause > WRITE_PAUSE {
            self.state.lock().next_write = Some(Instant::now() + pause);
        }
    }
}
