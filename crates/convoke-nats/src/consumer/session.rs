//! One attach of a consumer: from its first request for events until the link or the consumer is lost.

mod dispatch;
mod position;
mod progress;

use std::{borrow::Cow, collections::VecDeque, pin::pin, sync::atomic::Ordering, time::Duration};

use async_nats::{Message, StatusCode, Subscriber};
use convoke_core::backend::transport::{InFlightWindow, Incoming};
use futures_util::future::Fuse;
use tokio::time::{Instant, interval_at, sleep, timeout};

use super::{
    AttachedConsumer, ConsumerCursor, EventConsumer, Settling, ack::NAK, heartbeat::ServerSilence, pull,
    resume,
};
use crate::{
    base::{
        inline::{InlinePoll, ready_messages},
        subjects::{ConsumerPartitions, StreamSource},
    },
    connection::{drain::leave, fire::post, incidents::IncidentKind},
};

/// Longest wait for room in the client's queue.
const ROOM_WAIT: Duration = Duration::from_secs(2);
/// The longest time that the server may take to stop sending when a node leaves.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// The longest time that a leaving node spends on resetting its count of crashes.
const FORGET_MAX: Duration = Duration::from_millis(500);
/// Progress is not reported more often than an ack wait this short needs.
const ACK_WAIT_MIN: Duration = Duration::from_millis(20);
/// The interval at which a handler that has no room for jobs is asked again.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// Why a session ended.
pub(crate) enum SessionEnd {
    /// The reader was told to end, for example because the node leaves.
    Left,
    /// The consumer has to attach again.
    Lost(Cow<'static, str>),
    /// An event was not handled, and those behind it have to wait for it.
    HandedBack,
    /// The next event of a range has this wire name, for which only other members have a handler.
    Lacks(String),
}

/// Reads an attached consumer, and passes its messages to the handlers.
struct ConsumerSession<'a> {
    consumer: &'a EventConsumer,
    cursor: &'a mut ConsumerCursor,
    attached: AttachedConsumer,
    pull: pull::Puller,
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
    /// A group's events that wait for a place in its window. The consumer's own in-flight limit bounds them.
    backlog: VecDeque<(Incoming, u64)>,
    /// The places that waiting events had added to the window at the last pull.
    extra: usize,
    /// True if the latest job had used up a third of its deliveries. Each restart counts one for every job that the node has
    /// read, so the window then stops widening, and the rest of the backlog keeps the deliveries that it has left.
    is_worn: bool,
    /// True if the session ended at an event of a newer release.
    met_newer: bool,
}

/// Reads the attached consumer until the node leaves, or the session cannot go on.
pub(super) async fn run(
    consumer: &EventConsumer,
    attached: AttachedConsumer,
    cursor: &mut ConsumerCursor,
) -> SessionEnd {
    let client = consumer.server.link.client();
    let Ok(Ok(subscriber)) = timeout(ROOM_WAIT, client.subscribe(attached.inbox.clone())).await else {
        return SessionEnd::Lost("the connection's send buffer is full".into());
    };
    let mut session = ConsumerSession::new(consumer, attached, cursor);
    let end = session.read(subscriber).await;
    for (_, sequence) in session.backlog {
        // No handler has started on it. It is redelivered to the range's next reader, or to any member.
        if let Some(ack) = session.cursor.flight.end(sequence)
            && !consumer.in_order()
            && matches!(end, SessionEnd::Left)
        {
            consumer.server.work.handed_back.fetch_add(1, Ordering::Relaxed);
            drop(post(consumer.server.link.client(), &ack.subject, None, NAK));
        }
    }
    if matches!(end, SessionEnd::Left)
        && consumer.settling.checkpoint().is_some()
        && consumer.server.link.is_connected()
    {
        drop(timeout(FORGET_MAX, resume::forget_crashes(consumer, &session.attached.name)).await); // or one more is counted
    }
    if session.met_newer {
        drop(timeout(dispatch::NEWER_PAUSE, consumer.told_to_end()).await); // either ends the pause
    }
    end
}

impl<'a> ConsumerSession<'a> {
    fn new(consumer: &'a EventConsumer, attached: AttachedConsumer, cursor: &'a mut ConsumerCursor) -> Self {
        let ack_wait =
            attached.ack_wait.unwrap_or(Duration::MAX).max(ACK_WAIT_MIN).min(consumer.config.ack_wait);
        let tick = (ack_wait / 3).min(pull::HEARTBEAT);
        let name = format!("{}.{}", consumer.names.stream(consumer.source), attached.name);
        Self {
            pull: pull::Puller::new(&consumer.server, &name, (&*attached.inbox).into(), attached.batch_max),
            inline: InlinePoll::default(),
            silence: ServerSilence::new(tick, Instant::now()),
            tick,
            ack_wait,
            consumer,
            cursor,
            attached,
            lookup: Fuse::terminated(),
            noted: (0, Instant::now()),
            lacks: None,
            extra: 0,
            is_worn: false,
            met_newer: false,
            backlog: VecDeque::new(),
        }
    }

    async fn read(&mut self, mut subscriber: Subscriber) -> SessionEnd {
        let mut link = self.consumer.server.link.watch();
        let breaks = link.borrow_and_update().breaks;
        if !self.consumer.server.link.is_connected() {
            return SessionEnd::Lost("the connection broke".into());
        }
        let mut ticks = interval_at(Instant::now() + self.tick, self.tick);
        let mut progressed = Instant::now();
        let mut leaving = pin!(self.consumer.told_to_end());
        let window = self.window();
        loop {
            // Not in the branch of the ticks, which a steady flow of events can starve.
            if progressed.elapsed() >= self.ack_wait / 4 {
                progressed = Instant::now();
                progress::tell(self.consumer, &self.cursor.flight);
            }
            let extra = window.as_ref().map_or(0, InFlightWindow::extra);
            self.extra = if self.is_worn { extra.min(self.extra) } else { extra };
            let room = self.job_room();
            match &self.lacks {
                Some(name) if self.cursor.flight.len() == 0 => return SessionEnd::Lacks(name.clone()),
                Some(_) => {}
                None => self.ask_for_more(room),
            }
            if self.consumer.source == StreamSource::Events && !self.consumer.in_order() {
                self.tell_caught_up();
            }
            tokio::select! {
                biased;
                message = self.inline.next(&mut subscriber) => match message {
                    Some(first) => if let Some(end) = self.receive_ready(first, &mut subscriber) {
                        return end;
                    },
                    None => return SessionEnd::Lost("the connection was closed".into()),
                },
                () = &mut leaving => return self.leave(subscriber).await,
                () = self.cursor.flight.settled.notified() => if self.cursor.flight.is_broken() {
                    return SessionEnd::HandedBack;
                },
                place = self.consumer.settling.place(), if !self.backlog.is_empty() => self.hand_over_next(place),
                () = widened(window.as_ref(), self.extra), if self.pull.outstanding() == 0 && !self.is_worn => {}
                () = async { sleep(ASK_EVERY).await }, if room == Some(0) => {}
                found = &mut self.lookup => found.iter().for_each(|found| self.looked_up(found)),
                changed = link.changed() => {
                    if changed.is_err() || link.borrow_and_update().breaks != breaks {
                        return SessionEnd::Lost("the connection broke".into());
                    }
                }
                _ = ticks.tick() => {
                    if self.consumer.settling.checkpoint().is_some() && self.consumer.consume.needs_resume() {
                        return SessionEnd::Lost("the checkpoint has moved back".into());
                    }
                    self.look_up();
                    if self.pull.is_borrowing() {
                        self.silence.heard(Instant::now());
                    }
                    if self.silence.lasts(Instant::now()) && self.pull.outstanding() > 0 {
                        return SessionEnd::Lost("the server is not responding".into());
                    }
                }
            }
        }
    }

    /// The window that widens while messages wait.
    fn window(&self) -> Option<InFlightWindow> {
        let EventConsumer { consume, source, spec, .. } = self.consumer;
        match source {
            StreamSource::Events => consume.window(),
            StreamSource::Jobs | StreamSource::Due => consume.job_window(spec.names.first()?),
            _ => None,
        }
    }

    /// The number of further jobs that the handler can use. Others stay at the server, which counts each delivery.
    fn job_room(&self) -> Option<usize> {
        // Like jobs, a group's events without a key go to whichever member asks for them.
        if matches!(self.consumer.partitions, ConsumerPartitions::Unkeyed)
            && self.consumer.consume.stands_by()
        {
            return Some(0);
        }
        self.cursor.window.as_ref()?;
        self.consumer.consume.job_room(self.consumer.spec.names.first()?)
    }

    fn ask_for_more(&mut self, room: Option<usize>) {
        let has_suspects = self.cursor.has_suspects();
        // The consumers of a group share the extra places, so each also counts the events for which it has no place.
        let extra = if has_suspects { 0 } else { self.extra };
        let in_flight = self.cursor.flight.len().saturating_sub(extra).max(self.backlog.len());
        let limit = match &mut self.cursor.window {
            Some(window) => window.limit(in_flight, self.pull.outstanding()),
            None if has_suspects => 1,
            None => self.consumer.spec.in_flight_max.max(1),
        };
        let limit = room.map_or(limit, |room| limit.min(in_flight.saturating_add(room)));
        // If the request is lost, the server's heartbeats stop and the consumer attaches again.
        if self.pull.ask(in_flight, limit).unwrap_or(true) {
            self.silence.heard(Instant::now());
        }
    }

    /// Takes a message and those that are ready behind it, and saves one checkpoint for their events. Returns an end if the
    /// session cannot go on.
    fn receive_ready(&mut self, first: Message, subscriber: &mut Subscriber) -> Option<SessionEnd> {
        let end = ready_messages(first, subscriber).find_map(|message| {
            let received = Instant::now();
            self.silence.heard(received);
            match message.status {
                None => self.receive(message, received),
                Some(status) => self.receive_status(status, &message),
            }
        });
        if let Settling::Checkpoint(batch) = &self.consumer.settling {
            batch.start_save();
        }
        end
    }

    /// Takes a heartbeat or the end of a pull request. Returns an end if the session cannot go on.
    fn receive_status(&mut self, status: StatusCode, message: &Message) -> Option<SessionEnd> {
        let EventConsumer { server, name, .. } = self.consumer;
        match status {
            StatusCode::IDLE_HEARTBEAT => {
                if self.pull.outstanding() > 0 {
                    self.cursor.caught_up.nothing_waits();
                }
                self.note_heartbeat(message);
            }
            StatusCode::NOT_FOUND | StatusCode::TIMEOUT => self.pull.ended(message),
            StatusCode::REQUEST_TERMINATED if pull::is_complete(message) => self.pull.ended(message),
            StatusCode::REQUEST_TERMINATED => {
                let why = message.description.as_deref().unwrap_or("no reason given");
                if why.starts_with("Exceeded") {
                    let sentence =
                        format!("the consumer {name} receives no events ({why}): raise the server's limit");
                    server.link.troubles().tell(IncidentKind::PullRefused, sentence);
                }
                return Some(SessionEnd::Lost(format!("the server ended it: {why}").into()));
            }
            StatusCode::NO_RESPONDERS => {
                return Some(SessionEnd::Lost("it does not exist on the server".into()));
            }
            other => {
                tracing::debug!(consumer = name, status = other.as_u16(), "ignored an unexpected status")
            }
        }
        None
    }

    /// Stops pulling. Once the server sends no more, it nacks the messages that arrived meanwhile.
    async fn leave(&mut self, subscriber: Subscriber) -> SessionEnd {
        let (server, mut given_back) = (&self.consumer.server, Vec::new());
        if self.pull.outstanding() > 0 {
            let deadline = Instant::now() + LEAVE_MAX;
            let take = |message| {
                if let Message { status: None, reply: Some(ack), .. } = message {
                    given_back.push(ack);
                }
            };
            // This comes before the nacks, or the server would send the messages to us again.
            leave(subscriber, &server.link, &server.requests, deadline, take).await;
        }
        if self.consumer.settling.acks() && !self.consumer.in_order() {
            for ack in &given_back {
                server.work.handed_back.fetch_add(1, Ordering::Relaxed);
                drop(post(server.link.client(), ack, None, NAK)); // else it is delivered again after the ack wait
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
