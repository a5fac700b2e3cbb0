//! The end of the event stream, and readers that start at a position.

use std::time::Duration;

use convoke_core::backend::{
    backoff::Backoff,
    transport::{
        EventRange, EventReader, Incoming, Payload, Position, ReadEvent, ResumePoint, TransportError,
        TransportErrorKind,
    },
};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Transport, no_name};
use crate::{
    base::subjects::StreamSource,
    consumer::PositionReader,
    jetstream::{
        api::ApiError,
        declare::StreamInfo,
        event_index::EventIndex,
        stream_reader::{StoredMessage, StreamReader},
    },
    wire,
};

/// The pauses while the stream has no confirmed leader.
const LEADER_BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// The most names whose last events are looked up concurrently. Each reply carries a whole event.
const LOOKUPS_MAX: usize = 16;

impl Transport {
    pub(super) async fn confirmed_range(&self, deadline: Instant) -> Result<EventRange, TransportError> {
        let stream = self.confirmed_stream(deadline).await?;
        let mut range = EventRange::new(stream.epoch(), stream.first_kept(), stream.state.last_seq);
        range.last_stored = stream.newest().map(|(_, stored)| stored);
        Ok(range)
    }

    pub(super) async fn lost_from(
        &self,
        known: ResumePoint,
        deadline: Instant,
    ) -> Result<Option<u64>, TransportError> {
        let stream = self.confirmed_stream(deadline).await?;
        by(deadline, self.event_index()?.confirmed_loss(&stream, known)).await
    }

    async fn confirmed_stream(&self, deadline: Instant) -> Result<StreamInfo, TransportError> {
        let (events, mut backoff) = (self.event_index()?, LEADER_BACKOFF);
        loop {
            let stream = by(deadline, events.info()).await?;
            if stream.is_from_confirmed_leader() {
                return Ok(stream);
            }
            let pause = backoff.next_pause();
            if Instant::now() + pause >= deadline {
                return Err(unavailable(
                    "the event stream has no leader that reaches a majority of its replicas",
                ));
            }
            sleep(pause).await;
        }
    }

    pub(super) async fn last_of(&self, names: &[&str], deadline: Instant) -> Result<u64, TransportError> {
        let (events, subjects) = (self.event_index()?, self.event_subjects(names)?);
        if self.config.copies() > 1 || self.server.limits.is_replicated() {
            // A leader that is cut off answers lookups too, and they do not show it.
            self.confirmed_range(deadline).await?;
        }
        let mut last = 0;
        for subjects in subjects.chunks(LOOKUPS_MAX) {
            let lookups = try_join_all(subjects.iter().map(|subject| events.last_of(subject)));
            last = by(deadline, lookups).await?.into_iter().flatten().fold(last, u64::max);
        }
        Ok(last)
    }

    pub(super) async fn open_reader(
        &self,
        names: &[&str],
        first: u64,
        deadline: Instant,
    ) -> Result<Box<dyn EventReader>, TransportError> {
        let subjects = self.event_subjects(names)?;
        if subjects.is_empty() {
            return Err(TransportError::new(
                TransportErrorKind::Refused,
                "a reader needs at least one event name",
            ));
        }
        let reader = PositionReader::open(&self.server, self.names()?, &self.config, &subjects, first);
        Ok(Box::new(timeout_at(deadline, reader).await.map_err(|_| unavailable(NO_RESPONSE))??))
    }

    /// A lookup needs no consumer, whose creation can make the server count every later event.
    pub(super) async fn next_event_in(
        &self,
        partition: u8,
        first: u64,
        deadline: Instant,
    ) -> Result<Option<ReadEvent>, TransportError> {
        let names = self.names()?;
        let stream = StreamReader::new(&self.server.requests, names.stream(StreamSource::Events));
        let found = stream.next(&names.events_in(partition), first.max(1), deadline).await?;
        Ok(found.map(|StoredMessage { sequence, time, message }| {
            match wire::read_stored(&message, sequence, time.into()) {
                Err(problem) => ReadEvent::Unreadable { sequence, problem },
                Ok(read) => ReadEvent::Event(Incoming {
                    name: names.stored_name(&message.subject).unwrap_or(&message.subject).into(),
                    payload: Payload::Bytes { codec: read.codec, bytes: message.payload },
                    envelope: read.envelope,
                    received: Instant::now(),
                    position: Some(Position { epoch: 0, sequence }),
                    stored: Some(time.into()),
                }),
            }
        }))
    }

    fn event_index(&self) -> Result<EventIndex<'_>, TransportError> {
        Ok(EventIndex { requests: &self.server.requests, names: self.names()? })
    }

    /// The distinct subjects of these names, in all partitions.
    fn event_subjects(&self, names: &[&str]) -> Result<Vec<String>, TransportError> {
        let node = self.names()?;
        let subject =
            |name: &&str| node.stored_in_all(StreamSource::Events, name).ok_or_else(|| no_name(name));
        let mut subjects = names.iter().map(subject).collect::<Result<Vec<_>, _>>()?;
        subjects.sort_unstable();
        subjects.dedup();
        Ok(subjects)
    }
}

const NO_RESPONSE: &str = "the event stream did not respond in time";

/// Every failure counts as an outage, because `Refused` would mean that the transport lacks these calls.
async fn by<T>(
    deadline: Instant,
    call: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, TransportError> {
    let answer = timeout_at(deadline, call).await.map_err(|_| unavailable(NO_RESPONSE))?;
    answer.map_err(|error| unavailable(&format!("failed to look up the end of the event stream: {error}")))
}

fn unavailable(text: &str) -> TransportError {
    TransportError::new(TransportErrorKind::Unavailable, text)
}
