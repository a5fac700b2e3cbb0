//! Reads the event stream from a position, for a caller that keeps the position itself.
//!
//! It has a consumer like that of a view, and never attaches again. After any doubt it fails, and the caller opens another.

use std::time::Duration;

use async_nats::{Message, StatusCode, Subject, Subscriber};
use convoke_core::{
    BoxFuture,
    backend::transport::{
        EventReader, Incoming, Payload, Position, ReadEvent, Subscription, TransportError, TransportErrorKind,
    },
};
use futures_util::{FutureExt, StreamExt};
use serde_json::Value;
use tokio::{
    runtime::Handle,
    sync::watch,
    task::unconstrained,
    time::{Instant, sleep_until},
};
use uuid::Uuid;

use super::{
    ConsumerInfo, declaration,
    delivery::DeliveryInfo,
    pull::{self, Puller},
};
use crate::{
    base::{
        config::Config,
        subjects::{NodeSubjects, StreamSource},
    },
    connection::LinkState,
    jetstream::{consumer_limits, event_index::EventIndex},
    server::ServerAccess,
    wire,
};

/// The most events that are requested and not yet returned. Each request is limited in bytes too.
const READ_AHEAD: usize = 512;
/// The reader fails if the server misses two heartbeats.
const SILENCE_MAX: Duration = pull::HEARTBEAT.saturating_mul(2).saturating_add(Duration::from_secs(1));

pub(crate) struct PositionReader {
    consumer: OwnedConsumer,
    names: NodeSubjects,
    epoch: u64,
    subscriber: Subscriber,
    pull: Puller,
    link: watch::Receiver<LinkState>,
    /// The connection's breaks when the reader was opened.
    breaks: u64,
    /// The number of the last delivery.
    delivered: u64,
    heard: Instant,
    /// Once it is set, the reader returns nothing more.
    failure: Option<String>,
}

/// Deletes a consumer when it is dropped. If that fails, the server removes the consumer after a minute.
struct OwnedConsumer {
    server: ServerAccess,
    stream: String,
    name: String,
}

impl PositionReader {
    /// Creates a consumer of these subjects that starts at the sequence number `first`. The caller sets the deadline.
    pub(crate) async fn open(
        server: &ServerAccess,
        names: &NodeSubjects,
        config: &Config,
        subjects: &[String],
        first: u64,
    ) -> Result<Self, TransportError> {
        let name = names.consumer(&Subscription::View, &Uuid::now_v7().simple().to_string())?;
        let consumer =
            OwnedConsumer { server: server.clone(), stream: names.stream(StreamSource::Events), name };
        let OwnedConsumer { stream, name, .. } = &consumer;
        let mut declared = declaration(&Subscription::View, name, subjects, READ_AHEAD, config);
        declared["deliver_policy"] = "by_start_sequence".into();
        declared["opt_start_seq"] = first.max(1).into();
        let created = server.requests.write_consumer::<ConsumerInfo>(stream, name, declared, "create").await;
        let info =
            created.map_err(|error| lost(consumer_limits::failure(&server.health, stream, name, &error)))?;
        let link = server.link.watch();
        let breaks = link.borrow().breaks;
        // In this order, a stream that was recreated in between has taken the consumer with it.
        let epoch = EventIndex { requests: &server.requests, names }.info().await.map_err(lost)?.epoch();
        let inbox = Subject::from(server.link.client().new_inbox());
        let batch_max = consumer_limits::batch_max(&info.config);
        Ok(Self {
            subscriber: server.link.client().subscribe(inbox.clone()).await.map_err(lost)?,
            pull: Puller::new(server, &format!("{stream}.{name}"), inbox, batch_max),
            names: names.clone(),
            delivered: 0,
            heard: Instant::now(),
            failure: None,
            consumer,
            epoch,
            link,
            breaks,
        })
    }

    async fn read(&mut self, limit: usize, deadline: Instant) -> Result<Vec<ReadEvent>, String> {
        let mut events = Vec::new();
        loop {
            // Without `unconstrained`, tokio would end the batch after 128 messages.
            while events.len() < limit
                && self.failure.is_none()
                && let Some(message) = unconstrained(self.subscriber.next()).now_or_never()
            {
                events.extend(self.receive(message)?);
            }
            if let Some(failure) = &self.failure {
                return if events.is_empty() { Err(failure.clone()) } else { Ok(events) };
            }
            if self.link.borrow_and_update().breaks != self.breaks {
                return Err("the connection broke".into());
            }
            // The next events travel while the caller handles these.
            self.ask_for_more()?;
            if !events.is_empty() {
                return Ok(events);
            }
            tokio::select! {
                biased;
                message = self.subscriber.next() => events.extend(self.receive(message)?),
                changed = self.link.changed() => changed.map_err(|_| "the connection was closed")?,
                () = sleep_until(self.heard + SILENCE_MAX) => if self.pull.is_borrowing() {
                    self.heard = Instant::now();
                } else {
                    return Err("the server is not responding".into());
                },
                () = sleep_until(deadline) => return Ok(events),
            }
        }
    }

    fn ask_for_more(&mut self) -> Result<(), String> {
        if self.pull.ask(0, READ_AHEAD).map_err(|error| error.to_string())? {
            self.heard = Instant::now();
        }
        Ok(())
    }

    /// Takes an event or a status from the server. `None` stands for the end of the subscription.
    fn receive(&mut self, message: Option<Message>) -> Result<Option<ReadEvent>, String> {
        let mut message = message.ok_or("the connection was closed")?;
        self.heard = Instant::now();
        let Some(status) = message.status else {
            // The reply subject names no sender.
            let delivery = message.reply.take().and_then(|ack| DeliveryInfo::read(&ack));
            let delivery = delivery.ok_or("a message did not come from the stream")?;
            self.pull.arrived(message.length, delivery.waiting);
            self.delivered += 1;
            self.expect_delivered(delivery.number)?;
            // It is not unreadable, which a caller may skip. The events before it are still returned.
            if let Err(newer) = wire::check_format(&message) {
                self.consumer.server.health.newer_records.report(&newer);
                self.failure = Some(format!("stream sequence {}: {newer}", delivery.sequence));
                return Ok(None);
            }
            return Ok(Some(self.event(message, &delivery)));
        };
        match status {
            StatusCode::IDLE_HEARTBEAT => {
                if let Some(number) = wire::number(&message, "Nats-Last-Consumer") {
                    self.expect_delivered(number)?;
                }
            }
            StatusCode::NOT_FOUND | StatusCode::TIMEOUT => self.pull.ended(&message),
            StatusCode::REQUEST_TERMINATED if pull::is_complete(&message) => self.pull.ended(&message),
            _ => {
                let why = message.description.as_deref().unwrap_or("it does not exist");
                return Err(format!("the server ended the consumer: {why}"));
            }
        }
        Ok(None)
    }

    fn expect_delivered(&self, number: u64) -> Result<(), String> {
        if number == self.delivered { Ok(()) } else { Err("a delivery did not arrive".into()) }
    }

    fn event(&self, message: Message, &DeliveryInfo { sequence, stored, .. }: &DeliveryInfo) -> ReadEvent {
        match wire::read_stored(&message, sequence, stored) {
            Err(problem) => ReadEvent::Unreadable { sequence, problem },
            Ok(read) => ReadEvent::Event(Incoming {
                name: self.names.stored_name(&message.subject).unwrap_or(&message.subject).into(),
                payload: Payload::Bytes { codec: read.codec, bytes: message.payload },
                envelope: read.envelope,
                received: self.heard,
                position: Some(Position { epoch: self.epoch, sequence }),
                stored: Some(stored),
            }),
        }
    }
}

impl EventReader for PositionReader {
    fn next(
        &mut self,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<ReadEvent>, TransportError>> {
        Box::pin(async move {
            let read = match self.failure.take() {
                Some(failure) => Err(failure),
                None => self.read(limit.max(1), deadline).await,
            };
            read.map_err(|failure| lost(self.failure.insert(failure)))
        })
    }
}

impl Drop for OwnedConsumer {
    fn drop(&mut self) {
        let Ok(runtime) = Handle::try_current() else { return };
        let (server, verb) = (self.server.clone(), format!("CONSUMER.DELETE.{}.{}", self.stream, self.name));
        runtime.spawn(async move {
            if let Err(error) = server.requests.api::<Value>(&verb, &Value::Null).await {
                tracing::debug!(%error, "failed to delete a reader's consumer; it will expire");
            }
        });
    }
}

fn lost(cause: impl std::fmt::Display) -> TransportError {
    TransportError::new(TransportErrorKind::Unavailable, format!("failed to read the event stream: {cause}"))
}
