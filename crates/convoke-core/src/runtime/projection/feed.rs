//! Finds a projection's next events: in the history for what the stream has dropped, and then in the stream.
//!
//! This file makes the calls, whose order guards against races. [`verdict`] decides what their results mean.
mod continuity;
mod kept;
mod verdict;

use std::{pin::pin, sync::Arc, time::Duration};

use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};
use uuid::Uuid;

use super::{Projection, Sink, writer::Halt};
use crate::{
    backend::{
        projection::{EpochAlias, LOCAL_EPOCH, Place, ProjectionRecord},
        transport::{CatchUpRounds, EventRange, EventReader, Incoming, ReadEvent},
    },
    runtime::node::NodeInner,
};
use verdict::{StreamLook, Verdict};

/// The most events in one batch.
const BATCH_MAX: usize = 256;
/// The longest time that one call to the broker may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which the position moves past events of other names, so that their expiry is not taken for a gap.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A stream with a short retention gets at least this many looks within it.
const LOOKS_PER_RETENTION: u32 = 8;

/// An event for a projection.
pub(super) struct FedEvent {
    pub(super) place: Place,
    /// The event, or the reason why it is unreadable.
    pub(super) event: Result<Arc<Incoming>, String>,
    pub(super) is_from_stream: bool,
    /// True if the stream may hold it a second time.
    pub(super) may_repeat: bool,
}

impl FedEvent {
    pub(super) fn shown(&self) -> String {
        match &self.event {
            Ok(event) => format!("event {} (`{}` {})", self.place, event.name, event.envelope.id()),
            Err(_) => format!("event {}", self.place),
        }
    }
}

/// Where the next events come from.
enum Source {
    /// The history of a node without a broker. The in-process bus appends to it.
    Local,
    /// The history, for as long as the position is before the stream. A feed returns here if the stream may have lost events.
    History,
    /// The broker's stream. The mutex is never locked. It makes the feed `Sync`.
    Stream(Mutex<Box<dyn EventReader>>),
}

/// Supplies one writer with events.
pub(super) struct Feed<'a> {
    projection: &'a Projection,
    node: &'a NodeInner,
    source: Source,
    alias: EpochAlias,
    /// The event that the reader must return first, or else the stream was restored.
    expected: Option<(u64, Uuid)>,
    rounds: CatchUpRounds,
    round_began: Instant,
    /// The newest event of the projection's names when the round began.
    target: u64,
    /// When the feed last looked at the end of the stream.
    looked: Instant,
    /// True if the last call was a look.
    has_looked: bool,
    /// The number of events that it has read from the stream.
    read: usize,
    /// True if the last events were a full batch, or came from the history.
    has_more: bool,
}

impl<'a> Feed<'a> {
    pub(super) fn new(projection: &'a Projection, node: &'a NodeInner) -> Self {
        Self {
            projection,
            node,
            source: if projection.is_local { Source::Local } else { Source::History },
            alias: EpochAlias::default(),
            expected: None,
            rounds: CatchUpRounds::for_projection(),
            round_began: Instant::now(),
            target: 0,
            looked: Instant::now(),
            has_looked: false,
            read: 0,
            has_more: false,
        }
    }

    /// Returns `true` if it has just found that no event waits behind this position.
    pub(super) fn is_idle(&self, place: Place) -> bool {
        match self.source {
            Source::Local => true,
            Source::History => false,
            Source::Stream(_) => self.has_looked && place.sequence >= self.target,
        }
    }

    /// Returns `true` if events are known to wait behind this one.
    pub(super) fn has_more(&self, place: Place) -> bool {
        self.has_more || place.sequence < self.target
    }

    /// Returns the events that follow the record's position. The caller applies all of them before it calls again.
    ///
    /// It may change the record, and may return no events. The caller stores those changes in either case.
    pub(super) async fn next(&mut self, record: &mut ProjectionRecord) -> Result<Vec<FedEvent>, Halt> {
        let ends_round = !record.has_caught_up && record.position.sequence >= self.target;
        let reader = match &mut self.source {
            Source::Local => return self.next_appended(record, ends_round).await,
            Source::History => return self.open(record).await,
            Source::Stream(reader) => reader.get_mut(),
        };
        let retention = self.node.transport.event_retention();
        let interval = retention.map_or(LOOK_EVERY, |kept| LOOK_EVERY.min(kept / LOOKS_PER_RETENTION));
        // Reads and looks alternate, however long a look and its write take.
        if !std::mem::take(&mut self.has_looked) && (ends_round || self.looked.elapsed() >= interval) {
            self.has_looked = true;
            return self.look(record).await.map(|()| Vec::new());
        }
        let read = reader.next(BATCH_MAX, Instant::now() + interval).await?;
        self.accept(read, record).await
    }

    async fn range(&self) -> Result<EventRange, Halt> {
        let range = self.node.transport.event_range(Instant::now() + CALL_TIMEOUT).await?;
        Ok(EventRange { epoch: self.alias.resolve(range.epoch), ..range })
    }

    async fn last_event(&self) -> Result<u64, Halt> {
        Ok(self.node.transport.last_event(&self.projection.names, Instant::now() + CALL_TIMEOUT).await?)
    }

    /// Given that the stream no longer has the applied event at `sequence`, fails unless it was erased or has expired. A
    /// restored stream ends before that number, or has another event under it.
    async fn check_gone(&mut self, record: &ProjectionRecord, sequence: u64) -> Result<(), Halt> {
        if self.is_erased(sequence).await? {
            self.expected = None;
            return Ok(());
        }
        Ok(verdict::check_expired(record, self.range().await?, sequence)?)
    }

    /// Returns events from the history while the position is before the stream, and then opens a reader.
    async fn open(&mut self, record: &mut ProjectionRecord) -> Result<Vec<FedEvent>, Halt> {
        let mut range = self.node.transport.event_range(Instant::now() + CALL_TIMEOUT).await?;
        if range.epoch != self.alias.reported {
            self.alias = EpochAlias { reported: range.epoch, own: self.own_epoch(record, range).await? };
        }
        (range.epoch, record.alias) =
            (self.alias.own, Some(self.alias).filter(|alias| alias.own != alias.reported));
        if let Some(read) = record.read_before_skip.take() {
            record.applied_until = self.stored_at(read).await?.or(record.applied_until);
        }
        let start = verdict::start_of(range);
        record.end = range.last;
        if record.position < start {
            let events = kept::before_stream(self.projection, self.node, record, start).await?;
            self.has_more = true;
            if !events.is_empty() || record.position < start || record.position.sequence > range.last {
                return Ok(events);
            }
        }
        if let Some(mark) = record.mark().filter(|_| record.position.epoch == range.epoch)
            && let Some(lost) = self.first_lost(record, self.alias.reported, Some(mark)).await?
        {
            return Err(verdict::rewound(record, lost.saturating_sub(1)).into());
        }
        verdict::check_position(record, range)?;
        // Tables that are not marked as incomplete must miss nothing from here on.
        if let (Sink::Handlers(_), None) = (&self.projection.sink, &record.incomplete) {
            record.complete_since.get_or_insert(record.position);
        }
        self.expected = record.last_read.filter(|(sequence, _)| *sequence >= range.first);
        let first = self.expected.map_or(record.position.sequence + 1, |(sequence, _)| sequence);
        let reader =
            self.node.transport.read_events(&self.projection.names, first, Instant::now() + CALL_TIMEOUT);
        self.source = Source::Stream(Mutex::new(reader.await?));
        (self.round_began, self.has_more) = (Instant::now(), false);
        (self.looked, self.target) = (self.round_began, self.last_event().await?);
        Ok(Vec::new())
    }

    /// Looks at the end of the stream, and moves there if no event of the projection's names is waiting.
    async fn look(&mut self, record: &mut ProjectionRecord) -> Result<(), Halt> {
        let (range, position) = (self.range().await?, record.position.sequence);
        // The reader would wait forever for an expected event that the stream no longer has.
        if let Some((sequence, _)) = self.expected.filter(|(sequence, _)| *sequence >= range.first)
            && self.last_event().await? < sequence
        {
            self.check_gone(record, sequence).await?;
        }
        let newest = if range.last > position { self.last_event().await? } else { 0 };
        self.looked = Instant::now();
        let later = if range.last > position && newest <= position { self.range().await? } else { range };
        match verdict::judge(record, &StreamLook { range, newest, later }) {
            Verdict::Reopen => self.source = Source::History,
            Verdict::Read if position < self.target => record.end = range.last,
            Verdict::Read => {
                record.end = range.last;
                if self.rounds.is_last(self.round_began.elapsed()) {
                    self.note_caught_up(record).await?;
                }
                (self.target, self.round_began) = (newest, self.looked);
            }
            Verdict::IdleAt(end) => {
                (record.position.sequence, record.end) = (end, end);
                record.set_mark(range.last_stored);
                (record.behind_since, record.obstacle) = (None, None);
                self.note_caught_up(record).await?;
                (self.target, self.round_began) = (newest, self.looked);
            }
        }
        Ok(())
    }

    async fn note_caught_up(&self, record: &mut ProjectionRecord) -> Result<(), Halt> {
        record.complete_since.get_or_insert(record.position);
        let had_caught_up = std::mem::replace(&mut record.has_caught_up, true);
        if had_caught_up { Ok(()) } else { kept::note_gaps(self.projection, record).await }
    }

    /// Checks that the events follow the position without a loss.
    async fn accept(
        &mut self,
        read: Vec<ReadEvent>,
        record: &mut ProjectionRecord,
    ) -> Result<Vec<FedEvent>, Halt> {
        self.has_more = read.len() >= BATCH_MAX;
        let mut events: Vec<_> =
            read.into_iter().map(|event| fed(event, self.alias)).collect::<Result<_, _>>()?;
        if let Some(first) = events.first()
            && let Some((sequence, id)) = self.expected.take()
            && !(first.place.sequence == sequence
                && first.event.as_ref().is_ok_and(|event| event.envelope.id() == id))
        {
            self.check_gone(record, sequence).await?;
        }
        events.retain(|event| event.place > record.position);
        // A reader does not notice that the stream drops events ahead of it.
        if let Some(before) = verdict::first_jump(record, events.iter().map(|event| event.place.sequence))
            && !verdict::is_complete(record, self.range().await?, before)
        {
            self.source = Source::History;
            events.retain(|event| event.place.sequence <= before);
        }
        // A stream that is full drops its oldest events all the time, so a projection that starts late gets a head start.
        if self.read >= BATCH_MAX {
            record.complete_since.get_or_insert(record.position);
        }
        self.read = self.read.saturating_add(events.len());
        Ok(events)
    }

    /// Returns the next events of a node without a broker, whose bus appends them to the history.
    async fn next_appended(
        &mut self,
        record: &mut ProjectionRecord,
        ends_round: bool,
    ) -> Result<Vec<FedEvent>, Halt> {
        let Projection { store, key, names, .. } = self.projection;
        let bus = self.node.transport.in_process().expect("a local projection has the in-process bus");
        if ends_round || (self.has_more && self.looked.elapsed() >= LOOK_EVERY) {
            (record.end, self.looked) = (store.last_appended(&key.scope, names).await?, Instant::now());
        }
        if ends_round {
            record.has_caught_up = self.target > 0 && self.rounds.is_last(self.round_began.elapsed());
            (self.target, self.round_began) = (record.end, self.looked);
        }
        let mut appended = pin!(bus.history_written());
        appended.as_mut().enable(); // before the read, so that no event is missed
        let end = Place { epoch: LOCAL_EPOCH, sequence: u64::MAX };
        let events = kept::page(self.projection, self.node, record.position, end).await?;
        self.has_more = events.len() >= BATCH_MAX;
        if events.is_empty() {
            let is_news = !record.has_caught_up
                || record.behind_since.is_some()
                || record.obstacle.is_some()
                || ends_round;
            (record.has_caught_up, record.behind_since, record.obstacle) = (true, None, None);
            if !is_news {
                let _ = timeout(LOOK_EVERY, appended).await; // another process may share the database
            }
        }
        Ok(events)
    }
}

fn fed(read: ReadEvent, EpochAlias { reported, own: epoch }: EpochAlias) -> Result<FedEvent, Halt> {
    let (place, event) = match read {
        ReadEvent::Event(event) => match event.position.filter(|position| position.epoch == reported) {
            Some(position) => (Place { epoch, sequence: position.sequence }, Ok(Arc::new(event))),
            None => return Err(Halt::Outage("the reader returned an event of another stream".to_owned())),
        },
        ReadEvent::Unreadable { sequence, problem } => (Place { epoch, sequence }, Err(problem)),
    };
    Ok(FedEvent { place, event, is_from_stream: true, may_repeat: true })
}
