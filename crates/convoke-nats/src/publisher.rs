//! Events, enqueued commands and dead letters go out.

pub(crate) mod batch;
mod letters;

use std::{pin::pin, sync::Arc, time::Duration};

use async_nats::{HeaderMap, Subject};
use bytes::Bytes;
use convoke_core::backend::{
    sync::Mutex,
    transport::{Receipt, TransportError, TransportErrorKind},
};
use serde::Deserialize;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    connection::{ServerConnection, health::TransportVitals, incidents::IncidentKind, request::RequestInbox},
    dead_letters::DeadLetterRoom,
    jetstream::api,
    wire,
};

/// The longest time that the server may take to confirm before the event is sent again under its id.
const CONFIRM_MAX: Duration = Duration::from_secs(2);
/// How long an acknowledgement may be missing before the health is degraded. The node stays ready for another 3 s, and must be
/// unready within 5 s.
const DEGRADED_AFTER: Duration = Duration::from_secs(1);
/// Pause after an answer that it cannot be stored now, or is being stored.
const PAUSE: Duration = Duration::from_millis(250);

/// Publishes to streams, with a bound on what is not confirmed.
#[derive(Debug)]
pub(crate) struct StreamPublisher {
    link: Arc<ServerConnection>,
    inbox: Arc<RequestInbox>,
    vitals: Arc<TransportVitals>,
    window: Semaphore,
    batch_timed_out: Mutex<Option<Instant>>,
    pub(crate) room: DeadLetterRoom,
}

#[derive(Deserialize)]
struct PubAck {
    error: Option<api::ApiErrorBody>,
    #[serde(default)]
    seq: u64,
    #[serde(default)]
    duplicate: bool,
}

/// The stream has no room for more.
#[derive(Debug, thiserror::Error)]
#[error("the stream is full ({0})")]
pub(crate) struct StreamFull(String);

impl StreamFull {
    /// Returns `true` if the stream's own limits are the reason, and not those of the server.
    pub(crate) fn is_why(error: &TransportError) -> bool {
        let full = std::error::Error::source(error).and_then(|source| source.downcast_ref::<Self>());
        full.is_some_and(|full| full.0.contains("maximum"))
    }
}

/// The result of an attempt.
enum PublishAttempt {
    Stored(Receipt),
    /// The event was not stored: nobody was there to do so.
    NotNow(TransportError),
    /// The event may have been stored.
    Unknown(TransportErrorKind),
    /// An earlier attempt is on its way to the stream's copies. It may still get lost there.
    UnderWay,
    /// Another attempt would fail in the same way.
    Never(TransportError),
}

impl StreamPublisher {
    pub(crate) fn new(
        link: Arc<ServerConnection>,
        inbox: Arc<RequestInbox>,
        vitals: Arc<TransportVitals>,
        window: usize,
    ) -> Self {
        let window = Semaphore::new(window.min(Semaphore::MAX_PERMITS));
        Self {
            link,
            inbox,
            vitals,
            window,
            batch_timed_out: Mutex::default(),
            room: DeadLetterRoom::default(),
        }
    }

    /// Returns the size of the largest message that the server takes, headers included.
    pub(crate) fn max_payload(&self) -> usize {
        self.link.client().max_payload()
    }

    /// Publishes until the server has stored it or the deadline comes, always under the same id.
    pub(crate) async fn publish(
        &self,
        subject: &str,
        message_id: &str,
        mut headers: HeaderMap,
        payload: Bytes,
        deadline: Instant,
    ) -> Result<Receipt, TransportError> {
        wire::insert(&mut headers, wire::MESSAGE_ID, message_id);
        self.publish_with(subject.into(), || headers.clone(), payload, deadline).await
    }

    /// Publishes with headers that have the id in them. They are made for each attempt: there is seldom a second one,
    /// and a copy costs as much.
    pub(crate) async fn publish_with(
        &self,
        subject: Subject,
        headers: impl Fn() -> HeaderMap + Send,
        payload: Bytes,
        deadline: Instant,
    ) -> Result<Receipt, TransportError> {
        let full = || {
            TransportError::new(
                TransportErrorKind::Unavailable,
                "too many messages are waiting for acknowledgement",
            )
        };
        let _permit = match self.window.try_acquire() {
            Ok(permit) => permit, // mostly, and without a timer
            Err(_) => match timeout_at(deadline, self.window.acquire()).await {
                Ok(permit) => permit.map_err(|_| full())?,
                Err(_) => return Err(full()),
            },
        };
        if Instant::now() >= deadline {
            return Err(full()); // room came with the deadline: too late to send it
        }
        if !self.link.is_connected() && !Box::pin(self.link.is_usable(deadline)).await {
            return Err(TransportErrorKind::Unavailable.into());
        }
        if self.vitals.holds_writes() {
            Box::pin(self.vitals.writable(deadline)).await?;
        }
        let mut unknown = None;
        loop {
            let attempt_ends = deadline.min(Instant::now() + CONFIRM_MAX);
            let error = match self.attempt(&subject, headers(), payload.clone(), attempt_ends).await {
                PublishAttempt::Stored(receipt) => return Ok(receipt),
                PublishAttempt::Never(error) => return Err(after_attempts(unknown, error)),
                PublishAttempt::Unknown(kind) => {
                    unknown = Some(kind);
                    kind.into()
                }
                PublishAttempt::UnderWay => {
                    unknown = Some(TransportErrorKind::TimedOut);
                    pause(deadline).await;
                    TransportErrorKind::TimedOut.into()
                }
                PublishAttempt::NotNow(error) => {
                    pause(deadline).await;
                    error
                }
            };
            let connected = self.link.connected_by(deadline).await;
            if !connected || Instant::now() >= deadline {
                return Err(unknown.map_or(error, TransportError::from));
            }
        }
    }

    /// Publishes once, for whoever does not know whether there is a stream, and is told so at once.
    pub(crate) async fn publish_once(
        &self,
        subject: &Subject,
        headers: HeaderMap,
        payload: Bytes,
        deadline: Instant,
    ) -> Result<Receipt, TransportError> {
        match self.attempt(subject, headers, payload, deadline).await {
            PublishAttempt::Stored(receipt) => Ok(receipt),
            PublishAttempt::NotNow(error) | PublishAttempt::Never(error) => Err(error),
            PublishAttempt::Unknown(kind) => Err(kind.into()),
            PublishAttempt::UnderWay => Err(TransportErrorKind::TimedOut.into()),
        }
    }

    async fn attempt(
        &self,
        subject: &Subject,
        headers: HeaderMap,
        payload: Bytes,
        deadline: Instant,
    ) -> PublishAttempt {
        let mut request = pin!(self.inbox.request(subject.clone(), Some(headers), payload, None, deadline));
        let sent = match timeout(DEGRADED_AFTER, &mut request).await {
            Ok(sent) => sent,
            Err(_) => {
                self.vitals.unanswered();
                request.await
            }
        };
        let message = match sent {
            Ok(message) => message,
            Err(error) => {
                return match error.kind() {
                    TransportErrorKind::TimedOut | TransportErrorKind::Disconnected => {
                        self.vitals.unanswered();
                        PublishAttempt::Unknown(error.kind())
                    }
                    TransportErrorKind::NoHandler => {
                        self.vitals.unanswered();
                        PublishAttempt::NotNow(TransportError::new(
                            TransportErrorKind::Unavailable,
                            format!("no stream stores {subject}"),
                        ))
                    }
                    TransportErrorKind::Unavailable => PublishAttempt::NotNow(error),
                    _ => PublishAttempt::Never(error),
                };
            }
        };
        match serde_json::from_slice::<PubAck>(&message.payload) {
            Ok(PubAck { error: None, seq, duplicate }) => {
                self.vitals.answered();
                PublishAttempt::Stored(Receipt { sequence: seq, duplicate })
            }
            Ok(PubAck { error: Some(answer), .. }) => self.refused(subject, &answer),
            // Another subscriber of the subject replied first. The stream may have stored the message all the same.
            Err(error) => PublishAttempt::Never(TransportError::new(
                TransportErrorKind::TimedOut,
                format!("the reply on {subject} is not from a stream: {error}"),
            )),
        }
    }

    fn refused(&self, subject: &str, answer: &api::ApiErrorBody) -> PublishAttempt {
        if is_full(answer) {
            self.link.troubles().tell(
                IncidentKind::NoRoom,
                format!(
                    "there was no room for {subject}: {} ({}). Handle or remove the stored messages, or raise the \
                     limit",
                    answer.description, answer.err_code
                ),
            );
        }
        refused(answer)
    }
}

/// A rejection speaks only for the last attempt. An earlier one without a reply may still be stored.
fn after_attempts(unknown: Option<TransportErrorKind>, rejection: TransportError) -> TransportError {
    match unknown {
        Some(kind) => {
            TransportError::new(kind, format!("an attempt may be stored, and its retry failed: {rejection}"))
        }
        None => rejection,
    }
}

async fn pause(deadline: Instant) {
    sleep(PAUSE.min(deadline.saturating_duration_since(Instant::now()))).await;
}

/// Returns `true` if the answer says that a limit of a stream, an account or the server is reached.
pub(crate) fn is_full(answer: &api::ApiErrorBody) -> bool {
    api::NO_ROOM.contains(&answer.err_code)
        || (answer.err_code == api::NOT_STORED
            && ["maximum", "resource", "no space", "limit"]
                .iter()
                .any(|sign| answer.description.contains(sign)))
}

fn refused(answer: &api::ApiErrorBody) -> PublishAttempt {
    let error = |kind| TransportError::new(kind, format!("{} ({})", answer.description, answer.err_code));
    match answer {
        api::ApiErrorBody { err_code: api::MESSAGE_TOO_LARGE, .. } => {
            PublishAttempt::Never(error(TransportErrorKind::TooLarge))
        }
        // waiting would not make room before others had waited longer: who publishes or enqueues is told
        full if is_full(full) => {
            let why = StreamFull(format!("{}, {}", answer.description, answer.err_code));
            PublishAttempt::Never(TransportError::new(TransportErrorKind::Unavailable, why))
        }
        api::ApiErrorBody { err_code: api::IN_PROCESS, .. } => PublishAttempt::UnderWay,
        api::ApiErrorBody { code: 429 | 500.., .. } => {
            PublishAttempt::NotNow(error(TransportErrorKind::Unavailable))
        }
        _ => PublishAttempt::Never(error(TransportErrorKind::Refused)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_is_reached_says_so_and_nothing_was_stored() {
        let full = [
            (10077, 400, "maximum messages exceeded"),
            (10077, 503, "insufficient resources"),
            (10077, 503, "write msgs: no space left on device"),
            (10047, 500, "insufficient storage resources available"),
            (10028, 500, "insufficient memory resources available"),
            (10023, 503, "insufficient resources"),
            (10002, 400, "resource limits exceeded for account"),
        ];
        for (err_code, code, description) in full {
            let answer = api::ApiErrorBody { err_code, code, description: description.to_owned() };
            let PublishAttempt::Never(error) = refused(&answer) else {
                panic!("{description} is tried again")
            };
            assert_eq!(error.kind(), TransportErrorKind::Unavailable, "{error}");
            let text = error.to_string();
            assert!(
                text.contains("full") && text.contains(description) && text.contains(&err_code.to_string()),
                "{text}"
            );
        }
        for (err_code, code) in [(10167, 429), (10077, 503), (10008, 503), (10009, 500)] {
            let busy = api::ApiErrorBody { err_code, code, description: "not now".to_owned() };
            assert!(matches!(refused(&busy), PublishAttempt::NotNow(_)), "{err_code} passes");
        }
    }

    #[test]
    fn an_event_whose_first_attempt_is_under_way_is_neither_stored_nor_refused() {
        let description = "duplicate message id is in process".to_owned();
        let answer = api::ApiErrorBody { err_code: 10158, code: 409, description };
        assert!(matches!(refused(&answer), PublishAttempt::UnderWay));
    }
}
