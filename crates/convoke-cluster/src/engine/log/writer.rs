use std::{
    fs::File,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::Ordering::Relaxed,
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use convoke_core::backend::sync::Mutex;
use openraft::storage::IOFlushed;
use tracing::warn;

use super::{
    LogId,
    index::{EntryPlace, LogIndex, size},
    metrics::LogCounters,
    queue::{Done, LogCommand, LogFailure, QueuedCommand},
    record::LogRecord,
    tail::LogTail,
};
use crate::{
    Durability,
    engine::{disk::unwritable, types::Types},
};

/// So much is written at once; what waits behind it goes into the next batch.
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A sync that takes longer is worth a line: elections are not far.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The thread of the log. It takes everything that waits, writes it at once, syncs it at once, and answers.
pub(super) struct LogWriter {
    pub(super) folder: PathBuf,
    pub(super) durability: Durability,
    pub(super) tail: LogTail,
    pub(super) index: Arc<Mutex<LogIndex>>,
    pub(super) counters: Arc<LogCounters>,
    pub(super) failure: Arc<LogFailure>,
    pub(super) unsynced: UnsyncedEntries,
    /// Held as long as anything may be written. The last field: it is given back when every file is closed.
    pub(super) _lock: File,
}

/// Entries that were acknowledged and are not on the disk.
#[derive(Debug, Default)]
pub(super) struct UnsyncedEntries {
    entries: u64,
    since: Option<Instant>,
}

/// The entries that are written at once, and who waits for them.
#[derive(Default)]
struct WriteBatch {
    records: Vec<LogRecord>,
    /// About how long the records are.
    bytes: usize,
    callbacks: Vec<IOFlushed<Types>>,
    /// These wait for the sync, whatever the durability.
    answers: Vec<Done>,
    /// Their places in the queue are free when the batch is done, not before.
    taken: Vec<QueuedCommand>,
}

impl LogWriter {
    /// Works until nobody can give it more.
    pub(super) fn run(mut self, commands: &Receiver<QueuedCommand>) {
        loop {
            let first = match self.next(commands) {
                Ok(first) => Some(first),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            let batch = WriteBatch::gather(first, commands);
            let result = self.perform(&batch).map_err(|error| self.failed(&error));
            let failed = result.is_err();
            batch.answer(result.as_ref().err());
            if failed {
                return self.refuse(commands);
            }
        }
        if self.unsynced.entries > 0
            && let Err(error) = self.sync()
        {
            self.failed(&error);
        }
    }

    /// The next command, or that a sync is due.
    fn next(&self, commands: &Receiver<QueuedCommand>) -> Result<QueuedCommand, RecvTimeoutError> {
        match self.due() {
            None => commands.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(due) => commands.recv_timeout(due.saturating_duration_since(Instant::now())),
        }
    }

    /// The time by which what was acknowledged must be on the disk.
    fn due(&self) -> Option<Instant> {
        match self.durability {
            Durability::Sync => None,
            Durability::Batched { interval, .. } => self.unsynced.since.map(|since| since + interval),
        }
    }

    fn perform(&mut self, batch: &WriteBatch) -> io::Result<()> {
        if self.tail.is_full() {
            self.sync()?;
            self.tail.roll()?;
        }
        let mut entries = Vec::new();
        for record in &batch.records {
            let place = self.tail.put(record)?;
            if let LogRecord::Entry(entry) = record {
                entries.push((entry.log_id, place));
            }
        }
        self.counters.bytes.fetch_add(self.tail.pending() as u64, Relaxed);
        self.tail.write()?;
        let count = entries.len() as u64;
        if self.must_sync(!batch.answers.is_empty(), count) {
            self.sync()?;
        } else if count > 0 {
            self.unsynced.entries += count;
            self.unsynced.since.get_or_insert_with(Instant::now);
        }
        if self.tail.has_purged() {
            self.tail.remove_purged()?;
        }
        self.written(entries);
        Ok(())
    }

    fn must_sync(&self, asked: bool, entries: u64) -> bool {
        // Files may go only when it is on the disk that nobody needs them.
        if asked || self.tail.has_purged() {
            return true;
        }
        match self.durability {
            Durability::Sync => entries > 0,
            Durability::Batched { threshold, .. } => {
                let too_many = entries > 0 && self.unsynced.entries + entries >= u64::from(threshold);
                too_many || self.due().is_some_and(|due| due <= Instant::now())
            }
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        let from = Instant::now();
        self.tail.sync()?;
        let took = from.elapsed();
        self.counters.synced(took);
        self.unsynced = UnsyncedEntries::default();
        if took > SLOW_SYNC {
            warn!(took_ms = took.as_millis(), "the log's disk is slow; this may cause elections");
        }
        Ok(())
    }

    fn written(&self, entries: Vec<(LogId, EntryPlace)>) {
        self.counters.entries.fetch_add(entries.len() as u64, Relaxed);
        self.counters.segments.store(self.tail.segments(), Relaxed);
        self.counters.unsynced.store(self.unsynced.entries, Relaxed);
        let mut index = self.index.lock();
        for (id, place) in entries {
            index.place(id, place);
        }
    }

    /// The error that everybody is told from now on. Nothing is tried again: a sync that failed once may succeed the
    /// next time without having written anything.
    fn failed(&self, error: &io::Error) -> io::Error {
        let error = unwritable("log", &self.folder, error);
        self.failure.set(&error);
        error
    }

    fn refuse(self, commands: &Receiver<QueuedCommand>) {
        while let Ok(first) = commands.recv() {
            WriteBatch::gather(Some(first), commands).answer(self.failure.get().as_ref());
        }
    }
}

impl WriteBatch {
    /// Everything that waits, up to a limit.
    fn gather(first: Option<QueuedCommand>, more: &Receiver<QueuedCommand>) -> Self {
        let mut batch = Self::default();
        let mut next = first;
        while let Some(queued) = next {
            batch.take(queued);
            next = if batch.bytes < BATCH_BYTES_MAX { more.try_recv().ok() } else { None };
        }
        batch
    }

    fn take(&mut self, mut queued: QueuedCommand) {
        match queued.command.take() {
            Some(LogCommand::Append { entries, done }) => {
                self.callbacks.push(done);
                self.bytes += entries.iter().map(size).sum::<usize>();
                self.records.extend(entries.into_iter().map(LogRecord::Entry));
            }
            Some(LogCommand::Vote { vote, done }) => {
                self.answers.push(done);
                self.records.push(LogRecord::Vote(vote));
            }
            Some(LogCommand::TruncateAfter { last, done }) => {
                self.answers.push(done);
                self.records.push(LogRecord::TruncateAfter(last));
            }
            Some(LogCommand::Purge(upto)) => self.records.push(LogRecord::Purge(upto)),
            Some(LogCommand::Committed(committed)) => self.records.push(LogRecord::Committed(committed)),
            None => {}
        }
        self.taken.push(queued);
    }

    fn answer(self, error: Option<&io::Error>) {
        let result = || error.map_or(Ok(()), |error| Err(io::Error::new(error.kind(), error.to_string())));
        for callback in self.callbacks {
            callback.io_completed(result());
        }
        for answer in self.answers {
            let _ = answer.send(result()); // who asked may have given up
        }
    }
}
