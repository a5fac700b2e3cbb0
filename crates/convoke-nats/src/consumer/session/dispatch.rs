//! Reads each event that a session receives, and hands it to the node's handlers.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime},
};

use async_nats::{Message, Subject};
use bytes::Bytes;
use convoke_core::{
    BoxFuture,
    backend::format::NewerFormat,
    backend::transport::{
        Consume, Envelope, InFlightPlace, Incoming, Payload, Position, Settled, StreamNotice, Subscription,
        TransportErrorKind,
    },
    dead_letter::DeadLetter,
};
use tokio::time::{Instant, timeout};

use super::{ConsumerSession, SessionEnd};
use crate::{
    base::{
        inline::{FirstPoll, caught},
        subjects::{ConsumerPartitions, StreamSource},
    },
    connection::fire::post,
    consumer::{
        ConsumerCursor, EventConsumer,
        ack::{ACK, EventSettlement, NAK_PAUSE, nak_after, pause},
        delivery::DeliveryInfo,
        in_flight::AckSubject,
    },
    dead_letters::ReplayDelivery,
    wire::{self, dead_letter_headers},
};

/// The longest time that a dead letter may take.
const DEAD_LETTER_MAX: Duration = Duration::from_secs(10);
/// The time for which a handled replay is remembered when letters are kept for ever.
const KEEP_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The interval at which a node meets a message of a newer release again.
pub(super) const NEWER_PAUSE: Duration = Duration::from_secs(2);

impl EventConsumer {
    /// Takes a delivery. Returns an end if the session cannot go on.
    pub(super) fn receive(
        &self,
        mut message: Message,
        received: Instant,
        session: &mut ConsumerSession,
        cursor: &mut ConsumerCursor,
    ) -> Option<SessionEnd> {
        // The reply subject is for the acknowledgement, and names no sender.
        let ack = message.reply.take().unwrap_or_else(|| Subject::from_static(""));
        let Some(delivery) = DeliveryInfo::read(&ack) else {
            tracing::warn!(consumer = self.name, "dropped a message that did not come from a stream");
            return None;
        };
        if let Some(end) = self.note_delivery(&delivery, session) {
            return Some(end);
        }
        let DeliveryInfo { sequence, deliveries, stored, .. } = delivery;
        if self.partitions != ConsumerPartitions::All
            && !self.is_for_this_member(&message, &ack, &delivery, session)
        {
            return None;
        }
        let newer = wire::check_format(&message).err();
        if let Some(newer) = newer.as_ref().filter(|_| self.keeps_order()) {
            // Its key is unknown, so all later events wait with it. The next attach starts at this one again.
            self.server.health.newer_records.report(newer);
            session.met_newer = true;
            return Some(SessionEnd::Lost(format!("stream sequence {sequence}: {newer}").into()));
        }
        if cursor.flight.begin(sequence, AckSubject { subject: ack, deliveries, stored }) {
            if let Some(newer) = newer {
                let leave = || self.leave_to_newer_node(newer, deliveries);
                self.hand_over(received, sequence, None, session, cursor, leave);
                return None;
            }
            if session.extra > self.spec.in_flight_max {
                // A payload is a slice of the connection's read buffer, which it would keep alive while it waits.
                message.payload = Bytes::copy_from_slice(&message.payload);
            }
            self.dispatch(message, &delivery, received, session, cursor);
        }
        None
    }

    /// Returns `true` if only this node reads the consumer, and handles the events of a key in order.
    fn keeps_order(&self) -> bool {
        self.source == StreamSource::Events
            && (self.in_order() || matches!(self.spec.subscription, Subscription::Node | Subscription::View))
    }

    /// Nacks a message of a newer release, so that a node of that release can take it. Once half of its deliveries are used up,
    /// this node keeps it until it stops, or the server would give it up.
    fn leave_to_newer_node(&self, newer: NewerFormat, deliveries: i64) -> BoxFuture<'static, Settled> {
        let (consumer, keeps) = (self.clone(), deliveries >= i64::from(self.config.deliveries_max / 2));
        Box::pin(async move {
            loop {
                consumer.server.health.newer_records.report(&newer);
                if timeout(NEWER_PAUSE, consumer.told_to_end()).await.is_ok() || !keeps {
                    return Settled::HandBack;
                }
            }
        })
    }

    /// Returns `true` if this member is to handle an event of its group. Members of two versions know different names.
    fn is_for_this_member(
        &self,
        message: &Message,
        ack: &Subject,
        delivery: &DeliveryInfo,
        session: &mut ConsumerSession,
    ) -> bool {
        if session.lacks.is_some() {
            return false; // the range's next reader gets it again
        }
        let Some(name) = self.names.stored_name(&message.subject) else { return true };
        let answer = if session.consumer.handled.has_handled(name, delivery.sequence) {
            ACK
        } else if self.spec.names.contains(&name) {
            return true;
        } else if self.in_order() {
            session.lacks = Some(name.to_owned());
            return false;
        } else {
            self.server.work.handed_back.fetch_add(1, Ordering::Relaxed);
            let is_counted = !self.is_unkeyed_successor(&session.consumer.name);
            nak_after(if is_counted { NAK_PAUSE.max(pause(delivery.deliveries)) } else { NAK_PAUSE })
        };
        drop(post(self.server.link.client(), ack, None, answer)); // else it is delivered again after the ack wait
        false
    }

    fn dispatch(
        &self,
        message: Message,
        &DeliveryInfo { sequence, stored, waiting, .. }: &DeliveryInfo,
        received: Instant,
        session: &mut ConsumerSession,
        cursor: &mut ConsumerCursor,
    ) {
        cursor.last_seen = Some(cursor.last_seen.unwrap_or(0).max(sequence));
        cursor.newest = cursor.newest.max(Some((sequence, stored)));
        cursor.caught_up.handed_over(sequence, waiting);
        if let Some(window) = &mut cursor.window {
            window.delivered(waiting);
        }
        let position = Position { epoch: session.consumer.epoch, sequence };
        let replay = (self.source == StreamSource::Replays).then(|| {
            let keep = Some(self.server.limits.dead_letter_age(&self.config))
                .filter(|age| !age.is_zero())
                .unwrap_or(KEEP_MAX);
            let (replay, position) = dead_letter_headers::read_replay(message.headers.as_ref(), keep);
            (replay, position, ReplayDelivery::new(&self.server, &self.names, &message))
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
            (Ok(incoming), Some((replay, position, delivery))) => {
                let incoming = Incoming { position, ..incoming };
                let handle = || delivery.hand_over(&self.consume, incoming, replay);
                self.hand_over(received, sequence, None, session, cursor, handle)
            }
            // the other consumers dead-letter it; a view reads it again at every start
            (Err(_), _) if self.spec.subscription == Subscription::View => {
                self.consume.passed_over(position.epoch, sequence..=sequence);
                self.settle(sequence, None, cursor).done(Settled::Done)
            }
            (Err(mut letter), replay) => {
                (letter.replays, letter.holds) =
                    replay.map_or((0, false), |(replay, ..)| (replay.number, replay.holds));
                self.dead_letter(letter, sequence, cursor)
            }
        }
    }

    fn incoming(
        &self,
        message: Message,
        (position, stored): (Position, SystemTime),
        received: Instant,
    ) -> Result<Incoming, Box<DeadLetter>> {
        let name: Arc<str> = self.names.stored_name(&message.subject).unwrap_or(&message.subject).into();
        let read = wire::read_stored(&message, position.sequence, stored);
        let incoming = |envelope, codec| Incoming {
            name,
            payload: Payload::Bytes { codec, bytes: message.payload },
            envelope,
            received,
            position: Some(position),
            stored: Some(stored),
        };
        match read {
            Ok(read) => Ok(incoming(read.envelope, read.codec)),
            Err(error) => Err(Box::new(DeadLetter {
                message: incoming(
                    Envelope::with_id(wire::id_of_stored(position.sequence, stored)),
                    convoke_core::codec::Codec::default(),
                ),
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
            && let Some(place) = room.try_enter()
        {
            self.hand_over_next(Some(place), session, cursor);
        }
    }

    /// Hands the oldest event of the backlog to its handlers.
    pub(super) fn hand_over_next(
        &self,
        place: Option<InFlightPlace>,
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
        place: Option<InFlightPlace>,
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
        place: Option<InFlightPlace>,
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
        let checkpoint =
            letter.message.position.filter(|_| self.resumes()).map(|at| (Arc::clone(&self.consume), at));
        tracing::error!(sequence, error = letter.errors[0], "failed to decode an event; dead-lettering it");
        tokio::spawn(async move {
            let _running = running;
            match publisher.dead_letter(&subject, &letter, Instant::now() + DEAD_LETTER_MAX).await {
                Ok(_) => settle.done(skip(checkpoint).await),
                // An event stays in its stream. An enqueued command would be lost, so it is delivered again.
                Err(error)
                    if error.kind() == TransportErrorKind::NoRoom
                        && letter.subscription != Subscription::Jobs =>
                {
                    tracing::error!(sequence, %error, "failed to dead-letter an unreadable event; skipping it");
                    settle.done(skip(checkpoint).await);
                }
                Err(error) => {
                    settle.failed(&format!("failed to store its dead letter: {error}"));
                }
            }
        });
    }
}

/// Moves a node's checkpoint past an event that its handlers never saw.
async fn skip(checkpoint: Option<(Arc<dyn Consume>, Position)>) -> Settled {
    let Some((consume, position)) = checkpoint else { return Settled::Done };
    consume.notice(StreamNotice::Skipped(position));
    consume.save_checkpoint().await
}
