//! One attach of a consumer: from its first request for events until the link or the consumer is lost.

mod dispatch;
mod position;
mod progress;

use std::{
    borrow::Cow,
    collections::VecDeque,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use async_nats::{Message, StatusCode, Subject, Subscriber};
use convoke_core::backend::transport::{InFlightPlace, InFlightWindow, Incoming, Subscription};
use futures_util::future::Fuse;
use tokio::time::{Instant, interval_at, timeout};

use super::{
    AttachedConsumer, ConsumerCursor, EventConsumer, ack::NAK, checkpoint_batch::CheckpointBatch,
    heartbeat::ServerSilence, pull,
};
use crate::{
    base::{
        inline::{InlinePoll, ready_messages},
        subjects::StreamSource,
    },
    connection::{
        drain::leave,
        fire::{post, post_asking},
        incidents::IncidentKind,
    },
};

/// Longest wait for room in the client's queue.
const ROOM_WAIT: Duration = Duration::from_secs(2);
/// The longest time that the server may take to stop sending when a node leaves.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// Progress is not reported more often than an ack wait this short needs.
const ACK_WAIT_MIN: Duration = Duration::from_millis(20);

/// Why a session ended.
pub(super) enum SessionEnd {
    /// The node leaves.
    Left,
    /// The consumer has to attach again.
    Lost(Cow<'static, str>),
    /// An event was not handled, and those behind it have to wait for it.
    HandedBack,
    /// The next event of a range has this wire name, for which only other members have a handler.
    Lacks(String),
}

/// The state of a session between events.
struct ConsumerSession {
    consumer: AttachedConsumer,
    inbox: Subject,
    next: Subject,
    pull: pull::PullPlanner,
    inline: InlinePoll,
    silence: ServerSilence,
    tick: Duration,
    /// The shorter of the consumer's ack wait and the node's.
    ack_wait: Duration,
    lookup: position::PendingLookup,
    /// The position that was last recorded at the server, and when.
    noted: (u64, Instant),
    /// The wire name of an event that stops this range. The session ends when the events before it are settled.
    lacks: Option<String>,
    /// Events that came and have no place among those in hand yet: one consumer has no more than may be in hand.
    backlog: VecDeque<(Incoming, u64)>,
    /// Handled events that wait for the checkpoint. Only a node's own events have one.
    checkpoint_batch: Option<Arc<CheckpointBatch>>,
    /// The places that waiting events had added to the window at the last pull.
    extra: usize,
    /// True if the session ended at an event of a newer release.
    met_newer: bool,
}

impl EventConsumer {
    pub(super) async fn session(
        &self,
        attached: AttachedConsumer,
        cursor: &mut ConsumerCursor,
    ) -> SessionEnd {
        let client = self.server.link.client();
        let Ok(Ok(subscriber)) = timeout(ROOM_WAIT, client.subscribe(attached.inbox.clone())).await else {
            return SessionEnd::Lost("the connection's send buffer is full".into());
        };
        let mut session = self.begin(attached);
        let end = self.read(subscriber, &mut session, cursor).await;
        for (_, sequence) in session.backlog {
            // nobody has it in hand: it comes again, to the next reader of the range or to any member
            if let Some(ack) = cursor.flight.end(sequence)
                && !self.in_order()
                && matches!(end, SessionEnd::Left)
            {
                self.server.work.handed_back.fetch_add(1, Ordering::Relaxed);
                drop(post(self.server.link.client(), &ack.subject, None, NAK));
            }
        }
        if session.met_newer {
            drop(timeout(dispatch::NEWER_PAUSE, self.told_to_end()).await); // either ends the pause
        }
        end
    }

    async fn read(
        &self,
        mut subscriber: Subscriber,
        session: &mut ConsumerSession,
        cursor: &mut ConsumerCursor,
    ) -> SessionEnd {
        let mut link = self.server.link.watch();
        let breaks = link.borrow_and_update().breaks;
        if !self.server.link.is_connected() {
            return SessionEnd::Lost("the connection broke".into());
        }
        let mut ticks = interval_at(Instant::now() + session.tick, session.tick);
        let mut progressed = Instant::now();
        let mut leaving = pin!(self.told_to_end());
        let window = self.consume.window().filter(|_| self.source == StreamSource::Events);
        loop {
            // Not in the branch of the ticks, which a steady flow of events can starve.
            if progressed.elapsed() >= session.ack_wait / 4 {
                progressed = Instant::now();
                self.tell_progress(cursor);
            }
            session.extra = window.as_ref().map_or(0, InFlightWindow::extra);
            match &session.lacks {
                Some(name) if cursor.flight.len() == 0 => return SessionEnd::Lacks(name.clone()),
                Some(_) => {}
                None => self.ask_for_more(session, cursor),
            }
            if self.source == StreamSource::Events && !self.in_order() {
                self.tell_caught_up(session, cursor);
            }
            tokio::select! {
                biased;
                message = session.inline.next(&mut subscriber) => match message {
                    Some(first) => {
                        let end = self.receive_and_checkpoint(first, &mut subscriber, session, cursor);
                        if let Some(end) = end {
                            return end;
                        }
                    }
                    None => return SessionEnd::Lost("the connection was closed".into()),
                },
                () = &mut leaving => return self.leave(subscriber, session).await,
                () = cursor.flight.settled.notified() => if cursor.flight.is_broken() {
                    return SessionEnd::HandedBack;
                },
                place = self.place(), if !session.backlog.is_empty() => self.hand_over_next(place, session, cursor),
                () = widened(window.as_ref(), session.extra), if session.pull.outstanding() == 0 => {}
                found = &mut session.lookup => found.iter().for_each(|found| self.looked_up(found, session, cursor)),
                changed = link.changed() => {
                    if changed.is_err() || link.borrow_and_update().breaks != breaks {
                        return SessionEnd::Lost("the connection broke".into());
                    }
                }
                _ = ticks.tick() => {
                    if self.resumes() && self.consume.needs_resume() {
                        return SessionEnd::Lost("the checkpoint has moved back".into());
                    }
                    self.look_up(session, cursor);
                    if session.silence.lasts(Instant::now()) && session.pull.outstanding() > 0 {
                        return SessionEnd::Lost("the server is not responding".into());
                    }
                }
            }
        }
    }

    /// Waits for a place among the events in hand. `None`: they are not counted.
    async fn place(&self) -> Option<InFlightPlace> {
        Some(self.room.as_ref()?.enter().await)
    }

    fn begin(&self, consumer: AttachedConsumer) -> ConsumerSession {
        let ack_wait = consumer.ack_wait.unwrap_or(Duration::MAX).max(ACK_WAIT_MIN).min(self.config.ack_wait);
        let tick = (ack_wait / 3).min(pull::HEARTBEAT);
        let next = format!("CONSUMER.MSG.NEXT.{}.{}", self.names.stream(self.source), consumer.name);
        ConsumerSession {
            inbox: consumer.inbox.as_str().into(),
            next: self.server.link.api_subject(&next).into(),
            pull: pull::PullPlanner::new(consumer.batch_max),
            inline: InlinePoll::default(),
            silence: ServerSilence::new(tick, Instant::now()),
            tick,
            ack_wait,
            consumer,
            lookup: Fuse::terminated(),
            noted: (0, Instant::now()),
            lacks: None,
            extra: 0,
            met_newer: false,
            backlog: VecDeque::new(),
            checkpoint_batch: self
                .resumes()
                .then(|| CheckpointBatch::new(Arc::clone(&self.consume), Arc::clone(&self.server.work))),
        }
    }

    fn acks(&self) -> bool {
        self.spec.subscription != Subscription::View
    }

    fn ask_for_more(&self, session: &mut ConsumerSession, cursor: &mut ConsumerCursor) {
        // The consumers of a group share the extra places, so each also counts the events for which it has no place.
        let extra = if cursor.has_suspects() { 0 } else { session.extra };
        let in_flight = cursor.flight.len().saturating_sub(extra).max(session.backlog.len());
        let limit = match &mut cursor.window {
            Some(window) => window.limit(in_flight, session.pull.outstanding()),
            None => self.in_flight_max(cursor),
        };
        let Some(events) = session.pull.wanted(in_flight, limit) else {
            return;
        };
        let bytes_max = match self.source {
            StreamSource::Events => self.config.events.event_bytes_max,
            StreamSource::Jobs | StreamSource::Due => self.config.jobs.job_bytes_max,
            StreamSource::Replays | StreamSource::MaxDeliver => {
                self.config.events.event_bytes_max.max(self.config.jobs.job_bytes_max)
            }
        };
        let request = pull::request(events, self.server.limits.message_bytes(bytes_max));
        session.silence.heard(Instant::now());
        // one that is lost is made again when the server's heartbeats stay away
        drop(post_asking(self.server.link.client(), &session.next, &session.inbox, request));
    }

    /// Takes a message and those that have come behind it, and saves one checkpoint for their events. `Some` when the session
    /// cannot go on.
    fn receive_and_checkpoint(
        &self,
        first: Message,
        subscriber: &mut Subscriber,
        session: &mut ConsumerSession,
        cursor: &mut ConsumerCursor,
    ) -> Option<SessionEnd> {
        let end = ready_messages(first, subscriber).find_map(|message| self.heard(message, session, cursor));
        if let Some(checkpoint_batch) = &session.checkpoint_batch {
            checkpoint_batch.start_save();
        }
        end
    }

    /// A message from the consumer. `Some` when the session cannot go on.
    fn heard(
        &self,
        message: Message,
        session: &mut ConsumerSession,
        cursor: &mut ConsumerCursor,
    ) -> Option<SessionEnd> {
        let received = Instant::now();
        session.silence.heard(received);
        let Some(status) = message.status else {
            session.pull.arrived();
            return self.receive(message, received, session, cursor);
        };
        match status {
            StatusCode::IDLE_HEARTBEAT => {
                if session.pull.outstanding() > 0 {
                    cursor.caught_up.nothing_waits();
                }
                self.note_heartbeat(&message, session, cursor);
            }
            StatusCode::NOT_FOUND | StatusCode::TIMEOUT => session.pull.ended(pull::unsent(&message)),
            StatusCode::REQUEST_TERMINATED if pull::is_complete(&message) => {
                session.pull.ended(pull::unsent(&message))
            }
            StatusCode::REQUEST_TERMINATED => {
                let why = message.description.as_deref().unwrap_or("no reason given");
                if why.starts_with("Exceeded") {
                    let sentence = format!(
                        "the consumer {} receives no events ({why}): raise the server's limit",
                        self.name
                    );
                    self.server.link.troubles().tell(IncidentKind::PullRefused, sentence);
                }
                return Some(SessionEnd::Lost(format!("the server ended it: {why}").into()));
            }
            StatusCode::NO_RESPONDERS => {
                return Some(SessionEnd::Lost("it does not exist on the server".into()));
            }
            other => {
                tracing::debug!(consumer = self.name, status = other.as_u16(), "ignored an unexpected status")
            }
        }
        None
    }

    /// Stops asking, and gives back what was sent to us meanwhile once the server sends no more.
    async fn leave(&self, subscriber: Subscriber, session: &mut ConsumerSession) -> SessionEnd {
        let mut given_back = Vec::new();
        if session.pull.outstanding() > 0 {
            let deadline = Instant::now() + LEAVE_MAX;
            let take = |message| {
                if let Message { status: None, reply: Some(ack), .. } = message {
                    given_back.push(ack);
                }
            };
            // before the hand-backs, or the server would send them to us again
            leave(subscriber, &self.server.link, &self.server.requests, deadline, take).await;
        }
        if self.acks() && !self.in_order() {
            for ack in &given_back {
                self.server.work.handed_back.fetch_add(1, Ordering::Relaxed);
                drop(post(self.server.link.client(), ack, None, NAK)); // else it is delivered again after the ack wait
            }
        }
        SessionEnd::Left
    }
}

/// Waits until the window has more than `extra` extra places.
async fn widened(window: Option<&InFlightWindow>, extra: usize) {
    match window {
        Some(window) => window.wider_than(extra).await,
        None => std::future::pending().await,
    }
}
