//! Keeps a session's position up to date: from deliveries, from heartbeats and by asking the server.

use std::time::Duration;

use async_nats::Message;
use convoke_core::{
    BoxFuture,
    backend::transport::{StreamGap, StreamNotice},
};
use futures_util::{
    FutureExt,
    future::{Fuse, FusedFuture},
};
use tokio::time::Instant;

use super::{ConsumerSession, SessionEnd};
use crate::consumer::delivery::DeliveryInfo;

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

impl ConsumerSession<'_> {
    /// Notes a delivery. Returns an end if an earlier one is missing.
    pub(super) fn note_delivery(&mut self, delivery: &DeliveryInfo) -> Option<SessionEnd> {
        let is_asking = self.pull.outstanding() > 0;
        let position = self.attached.position.as_mut()?;
        // A range's record of progress takes every event before a delivered one for delivered too.
        let lacks_first = self.consumer.in_order() && !position.has_delivery() && delivery.number > 1;
        match position.delivered(delivery, is_asking) {
            result if result.is_err() || lacks_first => {
                return Some(SessionEnd::Lost("a delivery did not arrive".into()));
            }
            Ok(Some(skipped)) if self.consumer.settling.checkpoint().is_some() => {
                self.consumer.consume.passed_over(self.attached.epoch, skipped)
            }
            _ => {}
        }
        if delivery.sequence < std::mem::take(&mut self.attached.acknowledged) {
            let gap = StreamGap::CheckpointBehind { from: delivery.sequence };
            self.consumer.consume.notice(StreamNotice::Gap(gap));
        }
        None
    }

    /// Notes how far the server has looked for events, which only its heartbeats tell.
    pub(super) fn note_heartbeat(&mut self, heartbeat: &Message) {
        let header = |name: &str| heartbeat.headers.as_ref()?.get(name)?.as_str().parse::<u64>().ok();
        let (Some(position), Some(number), Some(sequence)) =
            (&mut self.attached.position, header("Nats-Last-Consumer"), header("Nats-Last-Stream"))
        else {
            return;
        };
        // With events in flight, the server's own position says what is still to be settled.
        if !position.idle(number, sequence) || position.may_miss_events() || self.cursor.flight.len() > 0 {
            return;
        }
        let (noted, noted_at) = self.noted;
        if !self.consumer.settling.acks() {
            self.cursor.read_until = Some(sequence); // the server keeps no position for a view
        } else if sequence > noted
            && noted_at.elapsed() >= NOTE_EVERY_MAX.min(self.consumer.config.events.max_age / 8)
        {
            self.noted = (sequence, Instant::now());
            let (consumer, name) = (self.consumer.clone(), self.attached.name.clone());
            tokio::spawn(async move {
                if let Err(error) = consumer.note_read_until(&name, sequence).await {
                    tracing::debug!(consumer = name, %error, "failed to record the consumer's position");
                }
            });
        }
    }

    /// Asks the server about the stream, if the answer is needed and no question is open.
    pub(super) fn look_up(&mut self) {
        let Some(position) = &self.attached.position else { return };
        let needs_aim = self.cursor.caught_up.needs_aim();
        if !self.lookup.is_terminated() || !(needs_aim || position.may_miss_events()) {
            return;
        }
        let (consumer, name) = (self.consumer.clone(), self.attached.name.clone());
        let lookup: BoxFuture<'static, _> = Box::pin(async move {
            let stream = consumer.events().info().await.ok()?;
            let mut waiting = None;
            if needs_aim {
                let info = consumer.progress(&consumer.names.stream(consumer.source), &name).await;
                waiting = Some(info.ok()?.num_pending);
            }
            Some(StreamLookup { first_kept: stream.first_kept(), last: stream.state.last_seq, waiting })
        });
        self.lookup = lookup.fuse();
    }

    pub(super) fn looked_up(&mut self, found: &StreamLookup) {
        if let Some(gap) =
            self.attached.position.as_mut().and_then(|position| position.compare(found.first_kept))
        {
            self.consumer.consume.notice(StreamNotice::Gap(gap));
        }
        if let Some(waiting) = found.waiting {
            self.cursor.caught_up.aim(waiting, found.last);
        }
    }

    /// Tells the consumer when it has caught up, or starts a view's next round.
    pub(super) fn tell_caught_up(&mut self) {
        if self.cursor.caught_up.needs_aim() {
            return;
        }
        let is_view = !self.consumer.settling.acks();
        if self.cursor.caught_up.tell(self.cursor.flight.oldest(), is_view) {
            self.consumer.consume.caught_up();
        } else if self.cursor.caught_up.needs_aim() {
            self.look_up();
        }
    }
}
