//! Lists and erases the messages in the streams.

use convoke_core::{
    BoxFuture,
    backend::transport::{
        CopyPlace, Incoming, Payload, StoredCopies, StoredCopy, Subscription, TransportError,
        TransportErrorKind,
    },
};
use serde_json::{Value, json};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use super::Transport;
use crate::{
    base::subjects::StreamSource,
    dead_letters::large_payload,
    jetstream::{
        api,
        declare::{ERASED_START, StreamInfo},
        event_index::EventIndex,
        stream_reader::{StoredMessage, StreamReader},
    },
    wire::{self, dead_letter_headers},
};

/// Held from the look at the start of the stream until the event is deleted, because each deletion can move that start.
static ERASING_EVENT: Mutex<()> = Mutex::const_new(());

impl StoredCopies for Transport {
    fn copies_after(
        &self,
        place: CopyPlace,
        after: u64,
        by: Instant,
    ) -> BoxFuture<'_, Result<Vec<(u64, StoredCopy)>, TransportError>> {
        Box::pin(async move {
            let (stream, filter) = self.stream_of(place)?;
            let next = StreamReader::new(&self.server.requests, stream).next(&filter, after + 1, by).await?;
            let Some(stored) = next else { return Ok(Vec::new()) };
            let mut copy = self.copy(place, &stored)?;
            if let StoredCopy::Letter(letter) = &mut copy {
                large_payload::restore(&self.server.requests, self.names()?, &mut letter.message, by).await?;
            }
            Ok(vec![(stored.sequence, copy)])
        })
    }

    fn erase<'a>(
        &'a self,
        place: CopyPlace,
        number: u64,
        message: &'a Incoming,
        by: Instant,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(async move {
            let ((stream, _), id) = (self.stream_of(place)?, message.envelope.id());
            large_payload::erase(&self.server.requests, self.names()?, id, (&stream, number), by).await?;
            let _turn;
            if let CopyPlace::Events(_) = place {
                _turn = timeout_at(by, ERASING_EVENT.lock()).await.map_err(failed)?;
                self.keep_start(&stream, number, by).await?;
            }
            // Without `no_erase`, the server overwrites the message in its file.
            self.change(&format!("STREAM.MSG.DELETE.{stream}"), &json!({ "seq": number }), by).await
        })
    }

    fn is_erased(&self, sequence: u64, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        Box::pin(async move {
            let events = StreamReader::new(&self.server.requests, self.names()?.stream(StreamSource::Events));
            Ok(sequence <= self.confirmed_range(by).await?.last && events.at(sequence, by).await?.is_none())
        })
    }
}

impl Transport {
    /// The stream of a place, and the subjects in it.
    fn stream_of(&self, place: CopyPlace) -> Result<(String, String), TransportError> {
        let names = self.names()?;
        let own = |verb: &str| format!("{}.{verb}.{}.>", names.namespace, names.service);
        Ok(match place {
            CopyPlace::Events(partition) => {
                (names.stream(StreamSource::Events), format!("{}.evt.{partition:02}.>", names.namespace))
            }
            CopyPlace::Queued => (names.stream(StreamSource::Jobs), ">".to_owned()),
            CopyPlace::Delayed => (names.stream(StreamSource::Due), ">".to_owned()),
            CopyPlace::Parked => (names.parked_stream(), own("park.wait")),
            CopyPlace::DeadLetters => (names.dead_stream(), own("dead")),
            CopyPlace::Replays => (names.stream(StreamSource::Replays), own("replay")),
        })
    }

    fn copy(&self, place: CopyPlace, stored: &StoredMessage) -> Result<StoredCopy, TransportError> {
        let (names, message, time) = (self.names()?, &stored.message, stored.time.into());
        let read = wire::read_stored(message, stored.sequence, time);
        let (Ok(()), Ok(read)) = (wire::check_format(message), read) else {
            return Ok(StoredCopy::Unreadable);
        };
        let target = message.headers.as_ref().and_then(|headers| headers.get("Nats-Schedule-Target"));
        let subject =
            target.filter(|_| place == CopyPlace::Delayed).map_or(&*message.subject, |to| to.as_str());
        let name = names.stored_name(subject).unwrap_or_default();
        Ok(match place {
            CopyPlace::Parked => {
                StoredCopy::Letter(dead_letter_headers::read_parked(&names.service, message))
            }
            CopyPlace::DeadLetters | CopyPlace::Replays => {
                let mut letter = dead_letter_headers::read(&names.service, name, 0, time, message).letter;
                // A replay has its target in the subject.
                match subject.split('.').collect::<Vec<_>>()[..] {
                    [_, "replay", _, "group", group, ..] => {
                        letter.subscription = Subscription::Group(group.to_owned())
                    }
                    [_, "replay", _, "node", node, ..] => node.clone_into(&mut letter.node),
                    _ => {}
                }
                StoredCopy::Letter(letter)
            }
            _ => StoredCopy::Message(Incoming {
                name: name.into(),
                payload: Payload::Bytes { codec: read.codec, bytes: message.payload.clone() },
                envelope: read.envelope,
                received: Instant::now(),
                position: None,
                stored: Some(time),
            }),
        })
    }

    /// Deleting the oldest event moves the start of the stream, as expiry does. The metadata tells readers the difference.
    async fn keep_start(&self, name: &str, sequence: u64, by: Instant) -> Result<(), TransportError> {
        let events = EventIndex { requests: &self.server.requests, names: self.names()? };
        let stream: StreamInfo = timeout_at(by, events.info()).await.map_err(failed)?.map_err(failed)?;
        if stream.state.first_seq != sequence {
            return Ok(());
        }
        let next = timeout_at(by, events.next(sequence + 1)).await.map_err(failed)?.map_err(failed)?;
        let next = next.map_or(stream.state.last_seq + 1, |(next, _)| next);
        let (first, mut config) = (stream.first_kept(), stream.config);
        config["metadata"][ERASED_START] = format!("{first} {next}").into();
        self.change(&format!("STREAM.UPDATE.{name}"), &config, by).await
    }

    async fn change(&self, verb: &str, body: &Value, by: Instant) -> Result<(), TransportError> {
        let requests = &self.server.requests;
        match timeout_at(by, requests.api_if_permitted::<Value>(verb, body)).await.map_err(failed)? {
            Ok(Some(_)) => Ok(()),
            Ok(None) => {
                let subject = requests.link().api_subject(verb);
                let text = format!("the NATS user may not publish to {subject}; add that to its permissions");
                Err(TransportError::new(TransportErrorKind::Refused, text))
            }
            Err(error) if api::NO_SUCH_MESSAGE.contains(&error.err_code()) => Ok(()),
            Err(error) => Err(failed(error)),
        }
    }
}

fn failed(cause: impl ToString) -> TransportError {
    TransportError::new(TransportErrorKind::Unavailable, cause.to_string())
}
