//! Requests come in.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_nats::{Message, Subject, Subscriber, client::PublishErrorKind};
use convoke_core::{
    BoxFuture, DeliveryError,
    backend::{
        sync::{Mutex, requeue},
        transport::{Incoming, Payload, Response, Serve},
    },
    codec::Codec,
};
use tokio::time::Instant;

pub(crate) mod discovery_responder;
mod stuck;
mod unsent_replies;

use crate::{
    base::inline::{FirstPoll, InlinePoll, caught, ready_messages},
    connection::{ServerConnection, drain::leave, fire::post, incidents::IncidentKind, stall::StallDetector},
    server::ServerAccess,
    wire::{
        self,
        answer::{self, WrittenAnswer},
    },
};
use stuck::StuckHandlers;
use unsent_replies::UnsentReplies;

/// The longest time that the server may take to stop.
const STOP_WAIT: Duration = Duration::from_secs(5);
/// The interval at which a member that is stuck looks whether it gets on.
const STUCK_LOOK: Duration = Duration::from_millis(100);

/// A member of a queue group.
pub(crate) struct RequestResponder {
    pub(crate) name: Arc<str>,
    /// Of what is sent to this node by its id, the wire name is in the subject, after so many bytes.
    pub(crate) name_after: Option<usize>,
    pub(crate) subject: String,
    pub(crate) group: String,
    pub(crate) server: ServerAccess,
    pub(crate) serve: Arc<dyn Serve>,
    pub(crate) stall_detector: Arc<StallDetector>,
}

/// The state of a member between requests.
#[derive(Default)]
struct ResponderState {
    inline: InlinePoll,
    /// The number of requests that were finished where they were read, and in tasks.
    finished: u64,
    finished_later: Arc<AtomicU64>,
    stuck: StuckHandlers,
    replies: Arc<Mutex<UnsentReplies>>,
}

impl ResponderState {
    fn finished(&self) -> u64 {
        self.finished + self.finished_later.load(Ordering::Relaxed)
    }
}

impl RequestResponder {
    pub(crate) async fn join(&self) -> Result<Subscriber, async_nats::SubscribeError> {
        self.server.link.client().queue_subscribe(self.subject.clone(), self.group.clone()).await
    }

    /// Reads until the node leaves. Never waits for a handler.
    pub(crate) async fn run(self, mut subscriber: Subscriber) {
        let work = Arc::clone(&self.server.work);
        let mut leaving = pin!(work.leaving.cancelled());
        let mut reading = ResponderState::default();
        let moves = self.server.link.moves();
        let (mut membership, mut moving) = (moves.joined(), Box::pin(moves.leaving()));
        loop {
            if moves.is_leaving() {
                Box::pin(self.leave(subscriber, &mut reading)).await;
                drop(membership);
                let Some(anew) = Box::pin(self.rejoin_after_move()).await else { return };
                (subscriber, membership) = (anew, moves.joined());
            }
            tokio::select! {
                biased;
                // Under a flood there is always a next message, which must not keep the node from leaving.
                message = reading.inline.next(&mut subscriber), if !work.leaving.is_cancelled() => match message {
                    Some(message) => if self.accept_and_reply(message, &mut subscriber, &mut reading) {
                        let Some(anew) = Box::pin(self.step_aside(subscriber, &mut reading)).await else { return };
                        subscriber = anew;
                    },
                    None => return, // the connection was closed
                },
                () = &mut leaving => return self.leave(subscriber, &mut reading).await,
                () = &mut moving => moving.set(moves.leaving()),
            }
        }
    }

    /// Subscribes once the connection has moved to another server. `None` if the node leaves or the connection is closed.
    async fn rejoin_after_move(&self) -> Option<Subscriber> {
        let rejoin = async {
            self.server.link.moves().may_rejoin().await;
            self.join().await.ok()
        };
        self.server.work.leaving.run_until_cancelled(rejoin).await?
    }

    /// The handlers are stuck: others get the requests until one of ours is done. `None` when the node leaves.
    async fn step_aside(&self, subscriber: Subscriber, reading: &mut ResponderState) -> Option<Subscriber> {
        let name = &*self.name;
        tracing::warn!(name, "the handlers are stuck; leaving the queue group until one of them finishes");
        self.server.link.troubles().tell(
            IncidentKind::Stuck,
            format!("the handlers of {name} were stuck and got no requests for a while: check what is blocking them"),
        );
        self.leave(subscriber, reading).await;
        let then = reading.finished();
        loop {
            tokio::select! {
                () = tokio::time::sleep(STUCK_LOOK) => {}
                () = self.server.work.leaving.cancelled() => return None,
            }
            if reading.finished() > then
                && let Ok(anew) = self.join().await
            {
                tracing::info!(name, "the handlers recovered; rejoined the queue group");
                return Some(anew);
            }
        }
    }

    async fn leave(&self, subscriber: Subscriber, reading: &mut ResponderState) {
        let deadline = Instant::now() + STOP_WAIT;
        send_replies(&self.server.link, &reading.replies);
        let accept = |message| {
            self.accept(message, reading); // whether they are stuck matters no more
            send_replies(&self.server.link, &reading.replies);
        };
        leave(subscriber, &self.server.link, &self.server.requests, deadline, accept).await;
    }

    /// Handles a request and those that have come behind it, and sends their replies. Returns `true` if the handlers are stuck.
    fn accept_and_reply(
        &self,
        first: Message,
        subscriber: &mut Subscriber,
        reading: &mut ResponderState,
    ) -> bool {
        let stuck = ready_messages(first, subscriber).any(|message| {
            // Replies that are ready get a task before the next handler runs. As a rule it runs after this read, but a handler
            // that calls `block_in_place` lets it run at once.
            if reading.replies.lock().schedule_send() {
                let (link, replies) = (Arc::clone(&self.server.link), Arc::clone(&reading.replies));
                tokio::spawn(async move { send_replies(&link, &replies) });
            }
            self.accept(message, reading)
        });
        if !reading.replies.lock().is_send_scheduled() {
            send_replies(&self.server.link, &reading.replies);
        }
        stuck
    }

    /// Handles a request, and returns `true` if the handlers are stuck.
    fn accept(&self, message: Message, reading: &mut ResponderState) -> bool {
        let received = Instant::now();
        if let Some(reply) = message.reply.as_ref().filter(|reply| !wire::is_inbox(reply)) {
            let sentence = format!(
                "a request for {} was rejected: its reply subject {reply} is not an inbox. Use one that begins with \
                 _INBOX.",
                message.subject
            );
            self.server.link.troubles().tell(IncidentKind::ForeignReply, sentence);
            return false;
        }
        let (envelope, codec) = match wire::read(&message) {
            Ok(read) => (read.envelope, read.codec),
            Err(text) => {
                let failed = Response::Failed(DeliveryError::Undecodable(text));
                answer(
                    &self.server.link,
                    message.reply.as_ref(),
                    wire::codec_of_unreadable(&message),
                    failed,
                );
                return false;
            }
        };
        let held_up = self.stall_detector.held_up(received);
        if !held_up.is_zero() && envelope.expiry.is_some_and(|expiry| expiry.remaining <= held_up) {
            self.server.link.troubles().count(IncidentKind::StaleRequest);
            let failed = Response::Failed(DeliveryError::Overloaded); // it did not run
            answer(&self.server.link, message.reply.as_ref(), codec, failed);
            return false;
        }
        let payload = Payload::Bytes { codec, bytes: message.payload };
        let arrived = received.checked_sub(held_up).unwrap_or(received);
        let name = match self.name_after {
            None => Arc::clone(&self.name),
            Some(bytes) => message.subject.get(bytes..).unwrap_or_default().into(),
        };
        let incoming = Incoming { name, payload, envelope, received: arrived, position: None, stored: None };
        match reading.inline.first(received, || self.serve.serve(incoming)) {
            FirstPoll::Ready(answered) => {
                let refused = matches!(answered, Response::Failed(DeliveryError::Overloaded));
                reading.finished += u64::from(!refused);
                self.server.work.finished.fetch_add(1, Ordering::Relaxed);
                keep_or_send(&self.server.link, &reading.replies, message.reply, codec, answered);
                if refused {
                    return reading.stuck.refused(received, reading.finished());
                }
            }
            FirstPoll::Panicked(text) => {
                let failed = Response::Failed(DeliveryError::fault(text));
                answer(&self.server.link, message.reply.as_ref(), codec, failed);
            }
            FirstPoll::Pending(future) => self.finish_in_a_task(future, message.reply, codec, reading),
        }
        false
    }

    /// Runs a handler to its end in a task, which answers the request.
    fn finish_in_a_task(
        &self,
        handling: BoxFuture<'static, Response>,
        reply: Option<Subject>,
        codec: Codec,
        reading: &ResponderState,
    ) {
        let running = self.server.work.begin();
        let (work, link) = (Arc::clone(&self.server.work), Arc::clone(&self.server.link));
        let (finished, replies) = (Arc::clone(&reading.finished_later), Arc::clone(&reading.replies));
        tokio::spawn(async move {
            let _running = running;
            let Some(outcome) = work.cut.run_until_cancelled(caught(handling)).await else { return };
            work.finished.fetch_add(1, Ordering::Relaxed);
            if !matches!(outcome, Ok(Response::Failed(DeliveryError::Overloaded))) {
                finished.fetch_add(1, Ordering::Relaxed);
            }
            let answered = outcome.unwrap_or_else(|text| Response::Failed(DeliveryError::fault(text)));
            keep_or_send(&link, &replies, reply, codec, answered);
            if replies.lock().schedule_send() {
                requeue().await; // handlers that were woken with this one add their replies
                send_replies(&link, &replies);
            }
        });
    }
}

/// Keeps an answer for the next batch if it fits into one, and otherwise sends it now.
fn keep_or_send(
    link: &ServerConnection,
    replies: &Mutex<UnsentReplies>,
    reply: Option<Subject>,
    codec: Codec,
    answered: Response,
) {
    let Some(reply) = reply else { return };
    let written = answer::write(answered, codec);
    if UnsentReplies::takes(&written) {
        replies.lock().add(reply, written.payload);
    } else {
        send_answer(link, &reply, codec, written);
    }
}

fn send_replies(link: &ServerConnection, replies: &Mutex<UnsentReplies>) {
    replies.lock().send(|subject, reply| post(link.client(), subject, reply.headers, reply.payload).is_ok());
}

fn answer(link: &ServerConnection, reply: Option<&Subject>, asked: Codec, answered: Response) {
    let Some(reply) = reply else { return }; // somebody published it, and waits for nothing
    send_answer(link, reply, asked, answer::write(answered, asked));
}

/// Sends an answer, or a failure if it exceeds `max_payload`, so that the caller need not wait for its deadline.
fn send_answer(link: &ServerConnection, reply: &Subject, asked: Codec, written: WrittenAnswer) {
    let bytes = written.payload.len();
    let sent = post(link.client(), reply, written.headers, written.payload);
    if sent.is_err_and(|error| error.kind() == PublishErrorKind::MaxPayloadExceeded) {
        let text = format!("the reply has {bytes} bytes, more than the server's max_payload allows");
        let written = answer::write_failed(&DeliveryError::fault(text), asked);
        drop(post(link.client(), reply, written.headers, written.payload)); // it is small
    }
}
