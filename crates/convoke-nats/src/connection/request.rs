//! One subscription for all answers.

mod batch;
mod pending;

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use async_nats::{HeaderMap, Message, StatusCode, Subject, Subscriber};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use convoke_core::backend::transport::{Envelope, TransportError, TransportErrorKind};
use futures_util::StreamExt;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    base::{error::Error, task::spawn_owned},
    connection::ServerConnection,
    wire::{
        reply_batch,
        token::{self, ReplyToken},
    },
};
use batch::OutgoingRequest;
use pending::{Answer, PendingCalls, WaitingCall};

/// Sends requests and hands each answer to the call that waits for it.
///
/// In place of `async_nats::Client::request`, which keeps an entry for ever after a timeout, waits without limit
/// for room while the server is away, and does not notice a lost connection before its timeout.
#[derive(Debug)]
pub(crate) struct RequestInbox {
    link: Arc<ServerConnection>,
    prefix: String,
    calls: Arc<PendingCalls>,
    _tasks: [AbortOnDropHandle<()>; 3],
}

impl RequestInbox {
    pub(crate) async fn open(link: Arc<ServerConnection>) -> Result<Self, Error> {
        let prefix = reply_prefix(&link.client().new_inbox());
        let subscriber = link.client().subscribe(format!("{prefix}*")).await.map_err(Error::unavailable)?;
        let calls = Arc::new(PendingCalls::default());
        let tasks = [
            spawn_owned(route_replies(subscriber, prefix.len(), Arc::clone(&calls))),
            spawn_owned(fail_on_breaks(Arc::clone(&link), Arc::clone(&calls))),
            spawn_owned(batch::write(Arc::clone(&link), Arc::clone(&calls))),
        ];
        Ok(Self { link, prefix, calls, _tasks: tasks })
    }

    /// Sends a message and waits for its answer. The token carries the envelope.
    pub(crate) fn request(
        &self,
        subject: impl Into<Subject>,
        headers: Option<HeaderMap>,
        payload: Bytes,
        envelope: Option<&Envelope>,
        deadline: Instant,
    ) -> impl Future<Output = Result<Message, TransportError>> + Send + '_ {
        let call = self.calls.number();
        let reply = match envelope {
            Some(envelope) => ReplyToken::of(envelope, call).subject(&self.prefix),
            None => token::bare_subject(&self.prefix, call),
        };
        let (reply, message_id) = (Some(reply.into()), envelope.map(Envelope::id));
        self.call(
            call,
            deadline,
            OutgoingRequest { subject: subject.into(), reply, headers, payload, message_id },
        )
    }

    /// Waits until the server has processed what this connection sent before: a message to ourselves came back.
    pub(crate) async fn barrier(&self, deadline: Instant) -> Result<(), TransportError> {
        let call = self.calls.number();
        let subject = token::bare_subject(&self.prefix, call).into();
        let request =
            OutgoingRequest { subject, reply: None, headers: None, payload: Bytes::new(), message_id: None };
        self.call(call, deadline, request).await.map(drop)
    }

    /// Begins before there is a future, so that the one which waits is small.
    fn call(
        &self,
        number: u32,
        deadline: Instant,
        request: OutgoingRequest,
    ) -> impl Future<Output = Result<Message, TransportError>> + Send + '_ {
        let begun = if deadline <= Instant::now() {
            Err(TransportErrorKind::TimedOut)
        } else {
            let connected = || self.link.is_connected();
            let send = |request: &OutgoingRequest| request.send_now(self.link.client());
            self.calls.begin(number, request, connected, send).ok_or(TransportErrorKind::Unavailable)
        };
        async move {
            let (waiting, answered) = begun?;
            outcome(waiting, answered, deadline).await
        }
    }

    pub(crate) fn link(&self) -> &ServerConnection {
        &self.link
    }

    /// Returns `true` if a request waits for a handler's reply.
    pub(super) fn awaits_handlers(&self) -> bool {
        self.calls.awaits_handlers()
    }

    /// Fails every call in flight.
    pub(super) fn fail_calls(&self) {
        self.calls.fail();
    }

    /// Calls that wait for an answer.
    pub(crate) fn waiting(&self) -> usize {
        self.calls.waiting()
    }
}

/// Replaces the id of an inbox by a shorter one, and adds the dot before a call's token. The server copies, hashes and matches each
/// byte of a reply subject several times.
fn reply_prefix(inbox: &str) -> String {
    let configured = inbox.rsplit_once('.').map_or(inbox, |(configured, _id)| configured);
    let random = RandomState::new().hash_one(inbox);
    format!("{configured}.{}.", URL_SAFE_NO_PAD.encode(random.to_be_bytes()))
}

async fn outcome(
    waiting: WaitingCall<'_>,
    answered: oneshot::Receiver<Answer>,
    deadline: Instant,
) -> Result<Message, TransportError> {
    let Ok(answer) = timeout_at(deadline, answered).await else {
        return Err(if waiting.give_up() {
            TransportErrorKind::TimedOut.into()
        } else {
            TransportError::new(TransportErrorKind::Unavailable, "the connection's send buffer is full") // not sent
        });
    };
    waiting.answered();
    match answer {
        Ok(Ok(message)) if message.status == Some(StatusCode::NO_RESPONDERS) => {
            Err(TransportErrorKind::NoHandler.into())
        }
        Ok(answer) => answer,
        Err(_) => Err(TransportErrorKind::Disconnected.into()),
    }
}

/// Hands each answer to its call, also those that came in a batch.
async fn route_replies(mut subscriber: Subscriber, prefix_bytes: usize, calls: Arc<PendingCalls>) {
    while let Some(message) = subscriber.next().await {
        if reply_batch::is_batch(&message) {
            for (call, payload) in reply_batch::read(message.payload) {
                calls.answer_from_batch(call, message_from_batched_reply(payload));
            }
        } else if let Some(call) = message.subject.get(prefix_bytes..).and_then(token::call_of) {
            calls.answer(call, Ok(message));
        }
    }
    calls.fail(); // the connection was closed
}

fn message_from_batched_reply(payload: Bytes) -> Message {
    let (subject, length) = (Subject::from_static(""), payload.len());
    Message { subject, reply: None, payload, headers: None, status: None, description: None, length }
}

async fn fail_on_breaks(link: Arc<ServerConnection>, calls: Arc<PendingCalls>) {
    let mut state = link.watch();
    let mut breaks = state.borrow_and_update().breaks;
    while state.changed().await.is_ok() {
        let now = state.borrow_and_update().breaks;
        if now != breaks {
            breaks = now;
            if link.moves().caused(now) { calls.fail_all_but_handlers() } else { calls.fail() }
        }
    }
}
