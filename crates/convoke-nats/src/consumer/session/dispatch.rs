//! Reads each event that a session receives, and hands it to the node's handlers.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime},
};

use async_nats::{Message, Subject};
use convoke_core::{
    BoxFuture,
    backend::transport::{Envelope, Incoming, Payload, Position, Settled, Subscription},
    dead_letter::DeadLetter,
};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use uuid::Uuid;

use super::ConsumerSession;
use crate::{
    consumer::{
        ConsumerCursor, EventConsumer,
        ack::{ACK, EventSettlement, NAK_PAUSE, nak_after, pause},
        delivery::DeliveryInfo,
        in_flight::AckSubject,
    },
    dead_letter_headers,
    fire::post,
    inline::{FirstPoll, caught},
    subjects::{ConsumerPartitions, StreamSource},
    wire,
};

/// The longest time that a dead letter may take.
const DEAD_LETTER_MAX: Duration = Duration::from_secs(10);
/// The time for which a handled replay is remembered when letters are kept for ever.
const KEEP_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

impl EventConsumer {
    pub(super) fn dispatch(
        &self,
        mut message: Message,
        received: Instant,
        session: &mut ConsumerSession,
        cursor: &mut ConsumerCursor,
    ) {
        // The reply subject is for the acknowledgement, and names no sender.
        let ack = message.reply.take().unwrap_or_else(|| Subject::from_static(""));
        let Some(delivery) = DeliveryInfo::read(&ack) else {
            tracing::warn!(consumer = self.name, "a message that no stream delivered was dropped");
            return;
        };
        if self.resumes() {
            self.report_gap(&delivery, session);
        }
        let DeliveryInfo { sequence, deliveries, stored, waiting, .. } = delivery;
        if self.partitions == ConsumerPartitions::Unkeyed && !self.names.is_unkeyed(&message.subject) {
            // handed out before the partitions were divided: the reader of its partition has it too
            drop(post(self.server.link.client(), &ack, None, ACK));
            return;
        }
        if !self.wants(&message.subject) {
            return self.nak_unwanted(&ack, deliveries);
        }
        if !cursor.flight.begin(sequence, AckSubject { subject: ack, deliveries }) {
            return;
        }
        cursor.last_seen = Some(cursor.last_seen.unwrap_or(0).max(sequence));
        cursor.caught_up.handed_over(sequence, waiting);
        let position = Position { epoch: session.epoch, sequence };
        let replay = (self.source == StreamSource::Replays).then(|| {
            let keep = Some(self.config.dead.max_age).filter(|age| !age.is_zero()).unwrap_or(KEEP_MAX);
            dead_letter_headers::read_replay(message.headers.as_ref(), keep)
        });
        match (self.incoming(message, (position, stored), received), replay) {
            (Ok(incoming), None) if session.checkpoint_batch.is_some() => {
                let handle = || self.consume.consume_before_checkpoint(incoming);
                self.hand_over(received, sequence, None, session, cursor, handle)
            }
            (Ok(incoming), None) if self.room.is_none() => {
                let handle = || self.consume.consume(incoming);
                self.hand_over(received, sequence, None, session, cursor, handle)
            }
            (Ok(incoming), None) => {
                session.backlog.push_back((incoming, sequence));
                self.hand_over_what_has_room(session, cursor);
            }
            (Ok(incoming), Some((replay, position))) => {
                let incoming = Incoming { position, ..incoming };
                let handle = || self.consume.replay(incoming, replay);
                self.hand_over(received, sequence, None, session, cursor, handle)
            }
            // the other consumers dead-letter it; a view reads it again at every start
            (Err(_), _) if self.spec.subscription == Subscription::View => {
                self.settle(sequence, None, cursor).done(Settled::Done)
            }
            (Err(mut letter), replay) => {
                (letter.replays, letter.holds) =
                    replay.map_or((0, false), |(replay, _)| (replay.number, replay.holds));
                self.dead_letter(letter, sequence, cursor)
            }
        }
    }

    /// Tells that the stream has nothing for the node between two messages that came for the first time, one after the other.
    fn report_gap(&self, delivery: &DeliveryInfo, session: &mut ConsumerSession) {
        let is_new = delivery.deliveries == 1;
        let before = session.last_new;
        session.last_new = is_new.then_some((delivery.number, delivery.sequence));
        if let Some((number, sequence)) = before
            && is_new
            && number + 1 == delivery.number
            && sequence + 1 < delivery.sequence
        {
            self.consume.passed_over(session.epoch, sequence + 1..=delivery.sequence - 1);
        }
    }

    /// Nodes of two versions share a consumer while one replaces the other, and each knows its own names.
    fn wants(&self, subject: &str) -> bool {
        // a replay that nobody wants any more is told so, and becomes a dead letter again
        let shared = matches!(self.spec.subscription, Subscription::Group(_) | Subscription::Jobs);
        let shared = shared && self.source != StreamSource::Replays;
        !shared || self.names.stored_name(subject).is_none_or(|name| self.spec.names.contains(&name))
    }

    fn nak_unwanted(&self, ack: &Subject, deliveries: i64) {
        self.server.work.handed_back.fetch_add(1, Ordering::Relaxed);
        drop(post(self.server.link.client(), ack, None, nak_after(NAK_PAUSE.max(pause(deliveries))))); // else it is delivered again after the ack wait
    }

    fn incoming(
        &self,
        message: Message,
        (position, stored): (Position, SystemTime),
        received: Instant,
    ) -> Result<Incoming, Box<DeadLetter>> {
        let name: Arc<str> = self.names.stored_name(&message.subject).unwrap_or(&message.subject).into();
        let read = wire::read(&message);
        let id = Uuid::from_u64_pair(position.epoch, position.sequence);
        let incoming = |envelope, codec| Incoming {
            name,
            payload: Payload::Bytes { codec, bytes: message.payload },
            envelope,
            received,
            position: Some(position),
            stored: Some(stored),
        };
        match read {
            Ok(mut read) => {
                if read.stranger {
                    // the same id at every delivery, so that what was handled is recognised
                    read.envelope.set_id(id);
                }
                Ok(incoming(read.envelope, read.codec))
            }
            Err(error) => Err(Box::new(DeadLetter {
                message: incoming(Envelope::with_id(id), convoke_core::codec::Codec::default()),
                handler: String::new(),
                node: self.names.node.clone(),
                subscription: self.spec.subscription.clone(),
                errors: vec![error],
                attempts: 1,
                replays: 0,
                holds: false,
            })),
        }
    }

    fn hand_over_what_has_room(&self, session: &mut ConsumerSession, cursor: &ConsumerCursor) {
        while !session.backlog.is_empty()
            && !cursor.flight.is_broken()
            && let Some(room) = &self.room
            && let Ok(place) = Arc::clone(room).try_acquire_owned()
        {
            self.hand_over_next(Some(place), session, cursor);
        }
    }

    /// Hands the oldest event of the backlog to its handlers.
    pub(super) fn hand_over_next(
        &self,
        place: Option<OwnedSemaphorePermit>,
        session: &mut ConsumerSession,
        cursor: &ConsumerCursor,
    ) {
        if cursor.flight.is_broken() {
            return; // nothing more before what was not handled
        }
        if let Some((incoming, sequence)) = session.backlog.pop_front() {
            let (received, handle) = (incoming.received, || self.consume.consume(incoming));
            session.inline.waited(); // it waited for a place, and not for the poll of another one
            self.hand_over(received, sequence, place, session, cursor, handle);
            session.inline.waited();
        }
    }

    fn settle(
        &self,
        sequence: u64,
        place: Option<OwnedSemaphorePermit>,
        cursor: &ConsumerCursor,
    ) -> EventSettlement {
        EventSettlement {
            link: Arc::clone(&self.server.link),
            work: Arc::clone(&self.server.work),
            flight: Arc::clone(&cursor.flight),
            acks: self.acks(),
            sequence,
            in_order: self.in_order(),
            _place: place,
        }
    }

    fn hand_over(
        &self,
        received: Instant,
        sequence: u64,
        place: Option<OwnedSemaphorePermit>,
        session: &mut ConsumerSession,
        cursor: &ConsumerCursor,
        handle: impl FnOnce() -> BoxFuture<'static, Settled>,
    ) {
        let settle = self.settle(sequence, place, cursor);
        match session.inline.first(received, handle) {
            FirstPoll::Ready(Settled::Done) if let Some(batch) = &session.checkpoint_batch => {
                batch.add(settle)
            }
            FirstPoll::Ready(settled) => settle.done(settled),
            FirstPoll::Panicked(text) => settle.failed(&text),
            FirstPoll::Pending(future) => {
                let (running, work) = (self.server.work.begin(), Arc::clone(&self.server.work));
                let checkpoint_batch = session.checkpoint_batch.clone();
                tokio::spawn(async move {
                    let _running = running;
                    tokio::select! {
                        outcome = caught(future) => match outcome {
                            Ok(Settled::Done) if let Some(batch) = &checkpoint_batch => batch.add_and_spawn_save(settle),
                            Ok(settled) => settle.done(settled),
                            Err(text) => settle.failed(&text),
                        },
                        () = work.cut.cancelled() => settle.cut(),
                    }
                });
            }
        }
    }

    /// Stores an unreadable event as a dead letter. When that fails, the event is delivered again.
    fn dead_letter(&self, letter: Box<DeadLetter>, sequence: u64, cursor: &ConsumerCursor) {
        let settle = self.settle(sequence, None, cursor);
        let (running, publisher) = (self.server.work.begin(), Arc::clone(&self.server.publisher));
        let subject = self.names.dead(&letter.message.name);
        tracing::error!(
            sequence,
            error = letter.errors[0],
            "an event cannot be read and becomes a dead letter"
        );
        tokio::spawn(async move {
            let _running = running;
            match publisher.dead_letter(&subject, &letter, Instant::now() + DEAD_LETTER_MAX).await {
                Ok(_) => settle.done(Settled::Done),
                Err(error) => {
                    settle.failed(&format!("its dead letter could not be stored: {error}"));
                }
            }
        });
    }
}
