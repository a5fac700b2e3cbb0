//! Finds a projection's next events: in the history for what the stream has dropped, and then in the stream.
mod kept;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{sync::Mutex, time::Instant};
use uuid::Uuid;

use super::{Projection, writer::Halt};
use crate::{
    backend::{
        projection::{Obstacle, Place, ProjectionRecord},
        transport::{EventRange, EventReader, Incoming, ReadEvent},
    },
    runtime::node::NodeInner,
};

/// The most events in one batch.
const BATCH_MAX: usize = 256;
/// The longest time that one call to the broker may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which the position moves past events of other names, so that their expiry is not taken for a gap.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A stream with a short retention gets at least this many looks within it.
const LOOKS_PER_RETENTION: u32 = 8;
/// A projection has caught up once it applies within this time everything that it found waiting.
const SHORT_ROUND: Duration = Duration::from_millis(500);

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
    pub(super) fn stored(&self) -> Option<SystemTime> {
        self.event.as_ref().ok()?.stored
    }

    pub(super) fn shown(&self) -> String {
        match &self.event {
            Ok(event) => format!("event {} (`{}` {})", self.place, event.name, event.envelope.id()),
            Err(_) => format!("event {}", self.place),
        }
    }
}

/// The source of one writer's events.
pub(super) struct Feed<'a> {
    projection: &'a Projection,
    node: &'a NodeInner,
    /// The mutex is never locked. It makes the feed `Sync`.
    reader: Option<Mutex<Box<dyn EventReader>>>,
    /// The event that the reader must return first, or else the stream was restored.
    expected: Option<(u64, Uuid)>,
    /// The newest event of the projection's names at the last look.
    target: u64,
    /// When the feed last looked at the end of the stream, and when it set the target.
    looked: Instant,
    round_began: Instant,
    /// True if the last call was a look.
    has_looked: bool,
    /// The number of events that it has read from the stream.
    read: usize,
    /// True if the last events were a full batch, or came from the history.
    has_more: bool,
}

impl<'a> Feed<'a> {
    pub(super) fn new(projection: &'a Projection, node: &'a NodeInner) -> Self {
        let now = Instant::now();
        Self {
            projection,
            node,
            reader: None,
            expected: None,
            target: 0,
            looked: now,
            round_began: now,
            has_looked: false,
            read: 0,
            has_more: false,
        }
    }

    /// Returns `true` if it has just found that no event waits behind this position.
    pub(super) fn is_idle(&self, place: Place) -> bool {
        self.projection.is_local
            || (self.reader.is_some() && self.has_looked && place.sequence >= self.target)
    }

    /// Returns `true` if events are known to wait behind this one.
    pub(super) fn has_more(&self, place: Place) -> bool {
        self.has_more || place.sequence < self.target
    }

    /// Returns the events that follow the record's position. The caller applies all of them before it calls again.
    ///
    /// It may change the record, and may return no events. The caller stores those changes in either case.
    pub(super) async fn next(&mut self, record: &mut ProjectionRecord) -> Result<Vec<FedEvent>, Halt> {
        if self.projection.is_local {
            return self.next_appended(record).await;
        }
        let interval = self
            .node
            .transport
            .event_retention()
            .map_or(LOOK_EVERY, |kept| LOOK_EVERY.min(kept / LOOKS_PER_RETENTION));
        if self.reader.is_none() {
            return self.open(record).await;
        }
        let ends_round = !record.has_caught_up && record.position.sequence >= self.target;
        // Reads and looks alternate, however long a look and its write take.
        if !std::mem::take(&mut self.has_looked) && (ends_round || self.looked.elapsed() >= interval) {
            self.has_looked = true;
            return self.look(record).await.map(|()| Vec::new());
        }
        let Some(reader) = &mut self.reader else { return Ok(Vec::new()) };
        let read = reader.get_mut().next(BATCH_MAX, Instant::now() + interval).await?;
        self.accept(read, record).await
    }

    async fn range(&self) -> Result<EventRange, Halt> {
        Ok(self.node.transport.event_range(Instant::now() + CALL_TIMEOUT).await?)
    }

    async fn last_event(&self) -> Result<u64, Halt> {
        Ok(self.node.transport.last_event(&self.projection.names, Instant::now() + CALL_TIMEOUT).await?)
    }

    /// Returns events from the history while the position lies before the stream, and then opens a reader.
    async fn open(&mut self, record: &mut ProjectionRecord) -> Result<Vec<FedEvent>, Halt> {
        let range = self.range().await?;
        record.end = range.last;
        if record.position < start_of(range) {
            let events = self.before_stream(record, start_of(range)).await?;
            if !events.is_empty()
                || record.position < start_of(range)
                || record.position.sequence > range.last
            {
                return Ok(events);
            }
        }
        if record.position.epoch != range.epoch {
            return Err(replaced(start_of(range)));
        }
        if record.position.sequence > range.last {
            return Err(rewound(record, range.last));
        }
        // What counts as complete must miss nothing from here on.
        if record.incomplete.is_none() && !self.projection.is_keeper() {
            record.complete_since.get_or_insert(record.position);
        }
        self.expected = record.last_read.filter(|(sequence, _)| *sequence >= range.first);
        let first = self.expected.map_or(record.position.sequence + 1, |(sequence, _)| sequence);
        let reader =
            self.node.transport.read_events(&self.projection.names, first, Instant::now() + CALL_TIMEOUT);
        self.reader = Some(Mutex::new(reader.await?));
        (self.round_began, self.has_more) = (Instant::now(), false);
        (self.looked, self.target) = (self.round_began, self.last_event().await?);
        Ok(Vec::new())
    }

    /// Looks at the end of the stream, and moves there if no event of the projection's names is waiting.
    async fn look(&mut self, record: &mut ProjectionRecord) -> Result<(), Halt> {
        let (range, position) = (self.range().await?, record.position.sequence);
        // The event that proves the stream to be the same has not come back, and never will.
        if let Some((sequence, _)) = self.expected.filter(|(sequence, _)| *sequence >= range.first)
            && self.last_event().await? < sequence
            && self.range().await?.first <= sequence
        {
            return Err(rewound(record, sequence - 1));
        }
        let newest = if range.last > position { self.last_event().await? } else { 0 };
        self.looked = Instant::now();
        // An event that expired just before `last_event` shows only in a later range.
        let later = if range.last > position && newest <= position { self.range().await? } else { range };
        if !continues(record, range) || (newest <= position && !is_complete(record, later, position)) {
            self.reader = None;
            return Ok(());
        }
        record.end = range.last;
        if newest <= position {
            (record.position.sequence, record.behind_since, record.obstacle) = (range.last, None, None);
        }
        if newest <= position || position >= self.target {
            if newest <= position || self.round_began.elapsed() <= SHORT_ROUND {
                if !std::mem::replace(&mut record.has_caught_up, true) {
                    self.note_gaps(record).await?;
                }
                record.complete_since.get_or_insert(record.position);
            }
            (self.target, self.round_began) = (newest, self.looked);
        }
        Ok(())
    }

    /// Checks that the events follow the position without a loss.
    async fn accept(
        &mut self,
        read: Vec<ReadEvent>,
        record: &mut ProjectionRecord,
    ) -> Result<Vec<FedEvent>, Halt> {
        self.has_more = read.len() >= BATCH_MAX;
        let mut events: Vec<_> =
            read.into_iter().map(|event| fed(event, record.position.epoch)).collect::<Result<_, _>>()?;
        if let Some(first) = events.first()
            && let Some((sequence, id)) = self.expected.take()
            && !(first.place.sequence == sequence
                && first.event.as_ref().is_ok_and(|event| event.envelope.id() == id))
            && self.range().await?.first <= sequence
        {
            return Err(rewound(record, sequence - 1));
        }
        events.retain(|event| event.place > record.position);
        // A reader does not notice that the stream drops events ahead of it. They can only be missing where numbers jump.
        let mut numbers = (record.position.sequence..).zip(&events);
        let jump =
            numbers.find(|(before, event)| event.place.sequence != before + 1).map(|(before, _)| before);
        if let Some(before) = jump.filter(|_| record.complete_since.is_some())
            && !is_complete(record, self.range().await?, before)
        {
            self.reader = None;
            events.retain(|event| event.place.sequence <= before);
        }
        // A stream that is full drops its oldest events all the time, so a projection that starts late gets a head start.
        if self.read >= BATCH_MAX {
            record.complete_since.get_or_insert(record.position);
        }
        self.read = self.read.saturating_add(events.len());
        Ok(events)
    }
}

fn continues(record: &ProjectionRecord, range: EventRange) -> bool {
    range.epoch == record.position.epoch && range.last >= record.position.sequence
}

/// Returns `true` if the stream has dropped nothing behind `sequence`. A new projection starts from what there is.
fn is_complete(record: &ProjectionRecord, range: EventRange, sequence: u64) -> bool {
    continues(record, range) && (record.complete_since.is_none() || range.first <= sequence + 1)
}

/// The position just before the stream's oldest event.
fn start_of(range: EventRange) -> Place {
    Place { epoch: range.epoch, sequence: range.first - 1 }
}

fn fed(read: ReadEvent, epoch: u64) -> Result<FedEvent, Halt> {
    let (place, event) = match read {
        ReadEvent::Event(event) => match event.position.filter(|position| position.epoch == epoch) {
            Some(position) => (position.into(), Ok(Arc::new(event))),
            None => return Err(Halt::Outage("the reader returned an event of another stream".to_owned())),
        },
        ReadEvent::Unreadable { sequence, problem } => (Place { epoch, sequence }, Err(problem)),
    };
    Ok(FedEvent { place, event, is_from_stream: true, may_repeat: true })
}

fn gap(problem: String, skip_to: Place) -> Halt {
    Halt::Obstacle(Obstacle { problem, skip_to, is_gap: true })
}

fn replaced(skip_to: Place) -> Halt {
    gap(
        "its position belongs to another event stream, so events may be missing or repeated".to_owned(),
        skip_to,
    )
}

/// `last` is the newest sequence number that may still mean the same event.
fn rewound(record: &ProjectionRecord, last: u64) -> Halt {
    match &record.obstacle {
        // The stream grows while the projection waits, and a skip must not pass those events.
        Some(first) if first.is_gap && first.skip_to < record.position => Halt::Obstacle(first.clone()),
        _ => gap(
            format!(
                "the stream has lost events up to {}, because it was restored or lost power",
                record.position
            ),
            Place { sequence: last, ..record.position },
        ),
    }
}
