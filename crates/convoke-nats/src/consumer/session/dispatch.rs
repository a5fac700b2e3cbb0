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
        Consume, InFlightPlace, Incoming, Payload, Position, Settled, StreamNotice, TransportErrorKind,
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
        EventConsumer, Settling,
        ack::{ACK, EventSettlement, NAK_PAUSE, nak_after, pause},
        delivery::DeliveryInfo,
        in_flight::AckSubject,
    },
    dead_letters::ReplayDelivery,
    jobs::CopyMarkers,
    wire::{self, dead_letter_headers},
};

/// The longest time that a dead letter may take.
const DEAD_LETTER_MAX: Duration = Duration::from_secs(10);
/// The time for which a handled replay is remembered when letters are kept for ever.
const KEEP_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The interval at which a node meets a message of a newer release again.
pub(super) const NEWER_PAUSE: Duration = Duration::from_secs(2);

impl ConsumerSession<'_> {
    /// Takes a delivery. Returns an end if the session cannot go on.
    pub(super) fn receive(&mut self, mut message: Message, received: Instant) -> Option<SessionEnd> {
        let consumer = self.consumer;
        // The reply subject is for the acknowledgement, and names no sender.
        let ack = message.reply.take().unwrap_or_else(|| Subject::from_static(""));
        let Some(delivery) = DeliveryInfo::read(&ack) else {
            tracing::warn!(consumer = consumer.name, "dropped a message that did not come from a stream");
            return None;
        };
        self.pull.arrived(message.length, delivery.waiting);
        if let Some(end) = self.note_delivery(&delivery) {
            return Some(end);
        }
        let DeliveryInfo { sequence, deliveries, stored, .. } = delivery;
        self.is_worn =
            self.cursor.window.is_some() && deliveries > i64::from(consumer.config.deliveries_max / 3).max(1);
        if consumer.partitions != ConsumerPartitions::All
            && !self.is_for_this_member(&message, &ack, &delivery)
        {
            return None;
        }
        let newer = wire::check_format(&message).err();
        if let Some(newer) = &newer
            && (consumer.is_exclusive() || !consumer.settling.acks())
        {
            // Only this node reads the consumer, and it handles the events of a key in order. This event's key is unknown, so
            // all later events wait with it. The next attach starts at this one again.
            consumer.server.health.newer_records.report(newer);
            self.met_newer = true;
            return Some(SessionEnd::Lost(format!("stream sequence {sequence}: {newer}").into()));
        }
        if self.cursor.flight.begin(sequence, AckSubject { subject: ack, deliveries, stored }) {
            if let Some(newer) = newer {
                let leave = || leave_to_newer_node(consumer, newer, deliveries);
                self.hand_over(received, sequence, None, leave);
                return None;
            }
            if self.extra > consumer.spec.in_flight_max {
                // A payload is a slice of the connection's read buffer, which it would keep alive while it waits.
                message.payload = Bytes::copy_from_slice(&message.payload);
            }
            self.dispatch(message, &delivery, received);
        }
        None
    }

    /// Returns `true` if this member is to handle an event of its group. Members of two versions know different names.
    fn is_for_this_member(&mut self, message: &Message, ack: &Subject, delivery: &DeliveryInfo) -> bool {
        if self.lacks.is_some() {
            return false; // the range's next reader gets it again
        }
        let Some(name) = self.consumer.names.stored_name(&message.subject) else { return true };
        let is_before_start = self
            .attached
            .starts
            .get(name)
            .is_some_and(|start| start.skips(delivery.sequence, delivery.stored));
        let answer = if is_before_start || self.attached.handled.has_handled(name, delivery.sequence) {
            ACK
        } else if self.consumer.spec.names.contains(&name) {
            return true;
        } else if self.consumer.in_order() {
            self.lacks = Some(name.to_owned());
            return false;
        } else {
            self.consumer.server.work.handed_back.fetch_add(1, Ordering::Relaxed);
            let is_counted = !self.consumer.is_unkeyed_successor(&self.attached.name);
            nak_after(if is_counted { NAK_PAUSE.max(pause(delivery.deliveries)) } else { NAK_PAUSE })
        };
        drop(post(self.consumer.server.link.client(), ack, None, answer)); // else it is delivered again after the ack wait
        false
    }

    /// Reads the envelope of a message, and passes the message on as the consumer's `Settling` requires.
    fn dispatch(
        &mut self,
        message: Message,
        &DeliveryInfo { sequence, stored, waiting, .. }: &DeliveryInfo,
        received: Instant,
    ) {
        let EventConsumer { server, names, config, consume, source, settling, .. } = self.consumer;
        self.cursor.last_seen = Some(self.cursor.last_seen.unwrap_or(0).max(sequence));
        self.cursor.newest = self.cursor.newest.max(Some((sequence, stored)));
        self.cursor.caught_up.handed_over(sequence, waiting);
        if let Some(window) = &mut self.cursor.window {
            window.delivered(waiting);
        }
        let position = Position { epoch: self.attached.epoch, sequence };
        let replay = (*source == StreamSource::Replays).then(|| {
            let keep =
                Some(server.limits.dead_letter_age(config)).filter(|age| !age.is_zero()).unwrap_or(KEEP_MAX);
            let (replay, position) = dead_letter_headers::read_replay(message.headers.as_ref(), keep);
            (replay, position, ReplayDelivery::new(server, names, &message))
        });
        let markers =
            (*source == StreamSource::Due).then(|| CopyMarkers::of(server, names, &message)).flatten();
        match (self.incoming(message, (position, stored), received), replay) {
            (Ok(incoming), None) if let Some(markers) = markers => {
                self.hand_over(received, sequence, None, || {
                    let (id, handled) = (incoming.envelope.id(), consume.consume(incoming));
                    Box::pin(async move {
                        let settled = handled.await;
                        if settled == Settled::Done {
                            markers.remove(id).await;
                        }
                        settled
                    })
                })
            }
            (Ok(incoming), None) => match settling {
                Settling::Checkpoint(_) => {
                    self.hand_over(received, sequence, None, || consume.consume_before_checkpoint(incoming))
                }
                Settling::Window(window) => {
                    self.backlog.push_back((incoming, sequence));
                    while !self.backlog.is_empty()
                        && !self.cursor.flight.is_broken()
                        && let Some(place) = window.try_enter()
                    {
                        self.hand_over_next(Some(place));
                    }
                }
                Settling::Singly | Settling::Job | Settling::Never => {
                    self.hand_over(received, sequence, None, || consume.consume(incoming))
                }
            },
            (Ok(incoming), Some((replay, position, delivery))) => {
                let incoming = Incoming { position, ..incoming };
                self.hand_over(received, sequence, None, || delivery.hand_over(consume, incoming, replay))
            }
            // A view would dead-letter it at every start. The other consumers do so once.
            (Err(_), _) if !settling.acks() => {
                consume.notice(StreamNotice::Skipped(position));
                consume.passed_over(position.epoch, sequence..=sequence);
                self.settle(sequence, None).done(Settled::Done)
            }
            (Err(mut letter), replay) => {
                (letter.replays, letter.holds) =
                    replay.map_or((0, false), |(replay, ..)| (replay.number, replay.holds));
                self.dead_letter(letter, sequence)
            }
        }
    }

    fn incoming(
        &self,
        message: Message,
        (position, stored): (Position, SystemTime),
        received: Instant,
    ) -> Result<Incoming, Box<DeadLetter>> {
        let name: Arc<str> =
            self.consumer.names.stored_name(&message.subject).unwrap_or(&message.subject).into();
        let incoming = |wire::ReadEnvelope { envelope, codec, .. }, bytes| Incoming {
            name,
            payload: Payload::Bytes { codec, bytes },
            envelope,
            received,
            position: Some(position),
            stored: Some(stored),
        };
        match wire::read_stored(&message, position.sequence, stored) {
            Ok(read) => Ok(incoming(read, message.payload)),
            Err(error) => Err(Box::new(DeadLetter {
                message: incoming(wire::read_leniently(&message, position.sequence, stored), message.payload),
                handler: String::new(),
                node: self.consumer.names.node.clone(),
                subscription: self.consumer.spec.subscription.clone(),
                errors: vec![error],
                attempts: 1,
                replays: 0,
                holds: false,
            })),
        }
    }

    /// Hands the oldest event of the backlog to its handlers.
    pub(super) fn hand_over_next(&mut self, place: Option<InFlightPlace>) {
        if self.cursor.flight.is_broken() {
            return; // later events must wait for the one that was not handled
        }
        if let Some((incoming, sequence)) = self.backlog.pop_front() {
            let (received, consume) = (incoming.received, &self.consumer.consume);
            self.inline.waited(); // it waited for a place, and not for the poll of another one
            self.hand_over(received, sequence, place, || consume.consume(incoming));
            self.inline.waited();
        }
    }

    fn settle(&self, sequence: u64, place: Option<InFlightPlace>) -> EventSettlement {
        EventSettlement {
            link: Arc::clone(&self.consumer.server.link),
            work: Arc::clone(&self.consumer.server.work),
            flight: Arc::clone(&self.cursor.flight),
            acks: self.consumer.settling.acks(),
            sequence,
            in_order: self.consumer.in_order(),
            _place: place,
        }
    }

    /// Starts the handlers of a message, and settles it when they end. They get a task only if the first poll is pending.
    fn hand_over(
        &mut self,
        received: Instant,
        sequence: u64,
        place: Option<InFlightPlace>,
        handle: impl FnOnce() -> BoxFuture<'static, Settled>,
    ) {
        let (settle, consumer) = (self.settle(sequence, place), self.consumer);
        match self.inline.first(received, handle) {
            FirstPoll::Ready(Settled::Done) if let Some(batch) = consumer.settling.checkpoint() => {
                batch.add(settle)
            }
            FirstPoll::Ready(settled) => settle.done(settled),
            FirstPoll::Panicked(text) => settle.failed(&text),
            FirstPoll::Pending(future) => {
                let (running, work) = (consumer.server.work.begin(), Arc::clone(&consumer.server.work));
                let checkpoint_batch = consumer.settling.checkpoint().cloned();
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
    fn dead_letter(&self, letter: Box<DeadLetter>, sequence: u64) {
        let settle = self.settle(sequence, None);
        let EventConsumer { server, names, consume, settling, .. } = self.consumer;
        let (running, publisher) = (server.work.begin(), Arc::clone(&server.publisher));
        let (subject, is_job) = (names.dead(&letter.message.name), matches!(settling, Settling::Job));
        let checkpoint =
            settling.checkpoint().and(letter.message.position).map(|at| (Arc::clone(consume), at));
        tracing::error!(sequence, error = letter.errors[0], "failed to decode an event; dead-lettering it");
        tokio::spawn(async move {
            let _running = running;
            match publisher.dead_letter(&subject, &letter, Instant::now() + DEAD_LETTER_MAX).await {
                Ok(_) => settle.done(skip(checkpoint).await),
                // An event stays in its stream. An enqueued command would be lost, so it is delivered again.
                Err(error) if error.kind() == TransportErrorKind::NoRoom && !is_job => {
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

/// Nacks a message of a newer release, so that a node of that release can take it. Once half of its deliveries are used up,
/// this node keeps it until it stops, or the server would give it up.
fn leave_to_newer_node(
    consumer: &EventConsumer,
    newer: NewerFormat,
    deliveries: i64,
) -> BoxFuture<'static, Settled> {
    let (consumer, keeps) = (consumer.clone(), deliveries >= i64::from(consumer.config.deliveries_max / 2));
    Box::pin(async move {
        loop {
            consumer.server.health.newer_records.report(&newer);
            if timeout(NEWER_PAUSE, consumer.told_to_end()).await.is_ok() || !keeps {
                return Settled::HandBack;
            }
        }
    })
}

/// Moves a node's checkpoint past an event that its handlers never saw.
async fn skip(checkpoint: Option<(Arc<dyn Consume>, Position)>) -> Settled {
    let Some((consume, position)) = checkpoint else { return Settled::Done };
    consume.notice(StreamNotice::Skipped(position));
    consume.save_checkpoint().await
}
