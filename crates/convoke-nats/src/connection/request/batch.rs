use std::{
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use async_nats::{Client, HeaderMap, PublishError, Subject, client::PublishErrorKind};
use bytes::Bytes;
use convoke_core::backend::{
    sync::requeue,
    transport::{TransportError, TransportErrorKind},
};
use uuid::Uuid;

use super::pending::PendingCalls;
use crate::connection::ServerConnection;

/// A message on its way out.
#[derive(Debug, Clone)]
pub(super) struct OutgoingRequest {
    pub(super) subject: Subject,
    pub(super) reply: Option<Subject>,
    pub(super) headers: Option<HeaderMap>,
    pub(super) payload: Bytes,
    /// The id of the message, if it has an envelope.
    pub(super) message_id: Option<Uuid>,
}

impl OutgoingRequest {
    /// Hands the request to the client if that has room for it now.
    pub(super) fn send_now(&self, client: &Client) -> bool {
        matches!(poll_once(pin!(self.clone().publish(client))), Poll::Ready(Ok(())))
    }

    async fn publish(self, client: &Client) -> Result<(), PublishError> {
        let Self { subject, reply, headers, payload, .. } = self;
        match (reply, headers) {
            (None, _) => client.publish(subject, payload).await,
            (Some(reply), None) => client.publish_with_reply(subject, reply, payload).await,
            (Some(reply), Some(headers)) => {
                client.publish_with_reply_and_headers(subject, reply, headers, payload).await
            }
        }
    }
}

/// Sends what calls have to say, all of it at once.
///
/// The client's task is woken by the first request and writes what it finds. Handed over one by one, most requests of
/// tasks that run at the same time would get a system call each, here and at the server.
pub(super) async fn write(link: Arc<ServerConnection>, calls: Arc<PendingCalls>) {
    let client = link.client();
    let mut requests = Vec::new();
    loop {
        if calls.unsent().await {
            requeue().await; // the tasks that are ready now may have something to send
        }
        while calls.take(&mut requests) {
            let mut rest = requests.drain(..);
            while let Some((number, request)) = rest.next() {
                let mut sending = pin!(request.publish(client));
                let sent = match poll_once(sending.as_mut()) {
                    Poll::Ready(sent) => sent,
                    Poll::Pending => {
                        // no room: whoever gives up meanwhile is not sent
                        calls.put_back(&mut rest);
                        sending.await
                    }
                };
                if let Err(error) = sent {
                    calls.answer(number, Err(send_error(error)));
                }
            }
        }
    }
}

fn poll_once<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

fn send_error(error: PublishError) -> TransportError {
    match error.kind() {
        PublishErrorKind::MaxPayloadExceeded => TransportError::new(TransportErrorKind::TooLarge, error),
        PublishErrorKind::InvalidSubject => TransportError::new(TransportErrorKind::Refused, error),
        PublishErrorKind::Send => TransportError::new(TransportErrorKind::Unavailable, error),
    }
}
