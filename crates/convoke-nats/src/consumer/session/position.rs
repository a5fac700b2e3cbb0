//! Keeps a session's position up to date: from deliveries, from heartbeats and by asking the server.

use std::time::Duration;

use async_nats::Message;
use convoke_core::{
    BoxFuture,
    backend::transport::{StreamGap, StreamNotice, Subscription},
};
use futures_util::{
    FutureExt,
    future::{Fuse, FusedFuture},
};
use tokio::time::Instant;

use super::{ConsumerSession, SessionEnd};
use crate::consumer::{ConsumerCursor, EventConsumer, delivery::DeliveryInfo};

/// The longest interval at which an idle consumer records how far it has looked.
const NOTE_EVERY_MAX: Duration = Duration::from_secs(60);

/// A question to the server, answered while the session goes on. `None`: it failed, and is asked again at the next tick.
pub(super) type PendingLookup = Fuse<BoxFuture<'static, Option<StreamLookup>>>;

/// The state of the stream at one moment.
pub(super) struct StreamLookup {
    first_kept: u64,
    last: u64,
    /// The number of events that the consumer has not delivered, if a view asked for it.
    waiting: Option<u64>,
}

impl EventConsumer {
    /// Notes a delivery. Returns an end if an earlier one is missing.
    pub(super) fn note_delivery(
        &self,
        delivery: &DeliveryInfo,
        session: &mut ConsumerSession,
    ) -> Option<SessionEnd> {
        let is_asking = session.pull.outstanding() > 0;
        match session.consumer.position.as_mut()?.delivered(delivery, is_asking) {
            Err(_) => return Some(SessionEnd::Lost("a delivery did not arrive".into())),
            Ok(Some(skipped)) if session.checkpoint_batch.is_some() => {
                self.consume.passed_over(session.consumer.epoch, skipped)
            }
            Ok(_) => {}
        }
        if delivery.sequence < std::mem::take(&mut session.consumer.acknowledged) {
            self.consume.notice(StreamNotice::Gap(StreamGap::CheckpointBehind { from: delivery.sequence }));
        }
        None
    }

    /// Notes how far the server has looked for events, which only its heartbeats tell.
    pub(super) fn note_heartbeat(
        &self,
        heartbeat: &Message,
        session: &mut ConsumerSession,
        cursor: &mut ConsumerCursor,
    ) {
        let header = |name: &str| heartbeat.headers.as_ref()?.get(name)?.as_str().parse::<u64>().ok();
        let (Some(position), Some(number), Some(sequence)) =
            (&mut session.consumer.position, header("Nats-Last-Consumer"), header("Nats-Last-Stream"))
        else {
            return;
        };
        // With events in flight, the server's own position says what is still to be settled.
        if !position.idle(number, sequence) || position.may_miss_events() || cursor.flight.len() > 0 {
            return;
        }
        let (noted, noted_at) = session.noted;
        if self.spec.subscription == Subscription::View {
            cursor.read_until = Some(sequence);
        } else if sequence > noted && noted_at.elapsed() >= NOTE_EVERY_MAX.min(self.config.events.max_age / 8)
        {
            session.noted = (sequence, Instant::now());
            let (consumer, name) = (self.clone(), session.consumer.name.clone());
            tokio::spawn(async move {
                if let Err(error) = consumer.note_read_until(&name, sequence).await {
                    tracing::debug!(consumer = name, %error, "failed to record the consumer's position");
                }
            });
        }
    }

    /// Asks the server about the stream, if the answer is needed and no question is open.
    pub(super) fn look_up(&self, session: &mut ConsumerSession, cursor: &ConsumerCursor) {
        let Some(position) = &session.consumer.position else { return };
        let needs_aim = cursor.caught_up.needs_aim();
        if !session.lookup.is_terminated() || !(needs_aim || position.may_miss_events()) {
            return;
        }
        let (consumer, name) = (self.clone(), session.consumer.name.clone());
        let lookup: BoxFuture<'static, _> = Box::pin(async move {
            let stream = consumer.events().info().await.ok()?;
            let mut waiting = None;
            if needs_aim {
                let info = consumer.progress(&consumer.names.stream(consumer.source), &name).await;
                waiting = Some(info.ok()?.num_pending);
            }
            Some(StreamLookup { first_kept: stream.first_kept(), last: stream.state.last_seq, waiting })
        });
        session.lookup = lookup.fuse();
    }

    pub(super) fn looked_up(
        &self,
        found: &StreamLookup,
        session: &mut ConsumerSession,
        cursor: &mut ConsumerCursor,
    ) {
        if let Some(gap) =
            session.consumer.position.as_mut().and_then(|position| position.compare(found.first_kept))
        {
            self.consume.notice(StreamNotice::Gap(gap));
        }
        if let Some(waiting) = found.waiting {
            cursor.caught_up.aim(waiting, found.last);
        }
    }

    /// Tells the consumer when it has caught up, or starts a view's next round.
    pub(super) fn tell_caught_up(&self, session: &mut ConsumerSession, cursor: &mut ConsumerCursor) {
        if cursor.caught_up.needs_aim() {
            return;
        }
        if cursor.caught_up.tell(cursor.flight.oldest(), self.spec.subscription == Subscription::View) {
            self.consume.caught_up();
        } else if cursor.caught_up.needs_aim() {
            self.look_up(session, cursor);
        }
    }
}
