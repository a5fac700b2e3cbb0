//! The dead letters of a namespace, to look at, to replay and to drop.

pub(crate) mod gone_nodes;
pub(crate) mod large_payload;
pub(crate) mod max_deliver;
pub(crate) mod parking;
mod replay;
mod room;
mod sweep;

use std::{
    collections::VecDeque,
    fmt,
    time::{Duration, SystemTime},
};

use async_nats::{Message, StatusCode};
use bytes::Bytes;
use convoke_core::{
    BoxFuture,
    backend::{
        DeadLetterUsage,
        transport::{TransportError, TransportErrorKind},
    },
    dead_letter::{DEAD_LETTER_PAGE_MAX, DeadLetterFilter, DeadLetterPage, ReplayOutcome, StoredDeadLetter},
};
use futures_util::StreamExt;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use crate::{
    base::{
        error::Error,
        subjects::{self, NodeSubjects},
    },
    jetstream::{
        api::{self, ApiError},
        stream_reader::StreamReader,
    },
    server::ServerAccess,
    wire::{self, dead_letter_headers},
};
pub(crate) use replay::ReplayDelivery;
pub(crate) use room::{DeadLetterRoom, DeadLetterWatch};

/// Most letters and bytes that one look asks for.
const BATCH_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Letters that one call looks at for those that match; the rest is for the next call.
const SCAN_MAX: usize = 10_000;

/// The status by which the server ends a batch.
const END_OF_BATCH: u16 = 204;

/// The dead letters of a namespace; see [`convoke_core::dead_letter::DeadLetters`].
///
/// ```no_run
/// # async fn look() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use convoke_core::dead_letter::{DeadLetterFilter, DeadLetters as _};
/// use tokio::time::Instant;
///
/// let transport = convoke_nats::Transport::connect("nats://127.0.0.1:4222").await?;
/// let letters = transport.dead_letters_of("convoke")?;
/// let by = Instant::now() + Duration::from_secs(10);
/// let page = letters.list(&DeadLetterFilter::all().service("orders"), 0, 50, by).await?;
/// for letter in page.letters {
///     letters.replay(letter.number, by).await?;
/// }
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct DeadLetters {
    names: NodeSubjects,
    stream: String,
    server: ServerAccess,
}

/// Some of what lies in the stream.
struct LetterBatch {
    letters: VecDeque<StoredDeadLetter>,
    /// The number of letters that lie behind it.
    pending: u64,
    /// True if a newer release wrote one of the letters, so that its message ID is unknown.
    has_newer: bool,
}

impl DeadLetters {
    pub(crate) fn new(namespace: &str, server: ServerAccess) -> Result<Self, Error> {
        if !subjects::is_word(namespace) {
            return Err(Error::config(format!(
                "the namespace {namespace:?} is invalid: use 1 to 64 letters, digits, `-` and `_`"
            )));
        }
        Ok(Self::of(NodeSubjects::of_namespace(namespace)?, server))
    }

    fn of(names: NodeSubjects, server: ServerAccess) -> Self {
        Self { stream: names.dead_stream(), names, server }
    }

    async fn page(
        &self,
        filter: &DeadLetterFilter,
        after: u64,
        limit: usize,
        by: Instant,
    ) -> Result<DeadLetterPage, TransportError> {
        let limit = limit.clamp(1, DEAD_LETTER_PAGE_MAX);
        let subject = self.subject(filter)?;
        let mut page = DeadLetterPage { letters: Vec::new(), next: None };
        let (mut seen, mut scanned) = (after, 0);
        while scanned < SCAN_MAX {
            let mut batch = self.batch(&subject, seen + 1, by).await?;
            while let Some(letter) = batch.letters.pop_front() {
                (seen, scanned) = (letter.number, scanned + 1);
                if filter.matches(&letter) {
                    page.letters.push(self.with_payload(letter, by).await?);
                }
                if page.letters.len() == limit {
                    let more = batch.pending > 0 || !batch.letters.is_empty();
                    page.next = more.then_some(seen);
                    return Ok(page);
                }
            }
            if batch.pending == 0 {
                return Ok(page);
            }
        }
        page.next = Some(seen);
        Ok(page)
    }

    fn subject(&self, filter: &DeadLetterFilter) -> Result<String, TransportError> {
        let bad = |what: &str, text: &str| {
            TransportError::new(TransportErrorKind::Refused, format!("{text:?} is not a valid {what}"))
        };
        let service = match &filter.service {
            Some(service) if subjects::is_word(service) => service,
            Some(service) => return Err(bad("service", service)),
            None => "*",
        };
        let name = match &filter.name {
            Some(name) if subjects::is_wire_name(name) => name,
            Some(name) => return Err(bad("wire name", name)),
            None => ">",
        };
        Ok(self.names.dead_of(service, name))
    }

    /// The letters of a subject from this number on. Many with one request, which the client's own API has not.
    async fn batch(&self, subject: &str, from: u64, by: Instant) -> Result<LetterBatch, TransportError> {
        self.connected(by).await?;
        let client = self.server.link.client();
        let inbox = client.new_inbox();
        let late = |_| TransportError::from(TransportErrorKind::TimedOut);
        let _loan = timeout_at(by, self.server.pulls.borrow(BATCH_BYTES_MAX)).await.map_err(late)?;
        let mut answers = timeout_at(by, client.subscribe(inbox.clone()))
            .await
            .map_err(late)?
            .map_err(|error| TransportError::new(TransportErrorKind::Refused, error))?;
        let request = json!({
            "seq": from, "next_by_subj": subject, "batch": BATCH_MAX, "max_bytes": BATCH_BYTES_MAX,
        });
        let sent = client.publish_with_reply(self.direct(), inbox, request.to_string().into());
        timeout_at(by, sent)
            .await
            .map_err(late)?
            .map_err(|error| TransportError::new(TransportErrorKind::Unavailable, error))?;
        let mut batch = LetterBatch { letters: VecDeque::new(), pending: 0, has_newer: false };
        loop {
            let answer = timeout_at(by, answers.next()).await.map_err(late)?;
            let answer = answer.ok_or(TransportErrorKind::Disconnected)?;
            match answer.status {
                None => {
                    batch.has_newer |= wire::check_format(&answer).is_err();
                    batch.letters.extend(self.read(&answer));
                }
                Some(StatusCode::NOT_FOUND) => return Ok(batch),
                Some(StatusCode::NO_RESPONDERS) => return Err(self.missing()),
                Some(status) if status.as_u16() == END_OF_BATCH => {
                    batch.pending = wire::number(&answer, "Nats-Num-Pending").unwrap_or(0);
                    return Ok(batch);
                }
                Some(status) => {
                    let text = answer.description.as_deref().unwrap_or_default();
                    let text = format!("{} returned {}: {text}", self.stream, status.as_u16());
                    return Err(TransportError::new(TransportErrorKind::Refused, text));
                }
            }
        }
    }

    async fn connected(&self, by: Instant) -> Result<(), TransportError> {
        if self.server.link.connected_by(by).await {
            Ok(())
        } else {
            Err(TransportErrorKind::Unavailable.into())
        }
    }

    /// Reads a letter in order to replay or drop it.
    async fn one(&self, number: u64, by: Instant) -> Result<Option<StoredDeadLetter>, TransportError> {
        let answer = self.get(number, by).await?;
        wire::check_format(&answer)
            .map_err(|newer| TransportError::new(TransportErrorKind::Refused, newer))?;
        self.whole(&answer, by).await
    }

    async fn get(&self, number: u64, by: Instant) -> Result<Message, TransportError> {
        self.connected(by).await?;
        let request = Bytes::from(json!({ "seq": number }).to_string());
        match self.server.requests.request(self.direct(), None, request, None, by).await {
            Err(error) if error.kind() == TransportErrorKind::NoHandler => Err(self.missing()),
            answer => answer,
        }
    }

    async fn whole(&self, answer: &Message, by: Instant) -> Result<Option<StoredDeadLetter>, TransportError> {
        match self.read(answer).filter(|_| answer.status.is_none()) {
            Some(letter) => self.with_payload(letter, by).await.map(Some),
            None => Ok(None),
        }
    }

    /// Fetches a payload that is stored in parts.
    async fn with_payload(
        &self,
        mut stored: StoredDeadLetter,
        by: Instant,
    ) -> Result<StoredDeadLetter, TransportError> {
        if !large_payload::restore(&self.server.requests, &self.names, &mut stored.letter.message, by).await?
        {
            stored.letter.errors.push("the payload was stored separately, and has expired".to_owned());
        }
        Ok(stored)
    }

    async fn delete(&self, number: u64, by: Instant) -> Result<bool, TransportError> {
        self.connected(by).await?;
        let (verb, body) =
            (format!("STREAM.MSG.DELETE.{}", self.stream), json!({"seq": number, "no_erase": true}));
        match timeout_at(by, self.server.requests.api::<Value>(&verb, &body)).await {
            Err(_) => Err(TransportErrorKind::TimedOut.into()),
            Ok(Ok(_)) => Ok(true),
            Ok(Err(error)) if api::NO_SUCH_MESSAGE.contains(&error.err_code()) => Ok(false),
            Ok(Err(error)) if error.err_code() == api::STREAM_NOT_FOUND => Err(self.missing()),
            Ok(Err(ApiError::Transport(error))) => Err(error),
            Ok(Err(answer)) => Err(TransportError::new(TransportErrorKind::Refused, answer.to_string())),
        }
    }

    /// `None`: it is no letter.
    fn read(&self, message: &Message) -> Option<StoredDeadLetter> {
        let headers = message.headers.as_ref()?;
        let subject = headers.get("Nats-Subject")?.as_str();
        let rest = subject.strip_prefix(&*self.names.namespace)?.strip_prefix(".dead.")?;
        let (service, name) = rest.split_once('.')?;
        let stored = async_nats::datetime::parse_rfc3339(headers.get("Nats-Time-Stamp")?.as_str()).ok()?;
        let since = Duration::from_nanos(u64::try_from(stored.unix_timestamp_nanos()).ok()?);
        let number = wire::number(message, "Nats-Sequence")?;
        Some(dead_letter_headers::read(service, name, number, SystemTime::UNIX_EPOCH + since, message))
    }

    fn direct(&self) -> String {
        self.server.link.api_subject(&format!("DIRECT.GET.{}", self.stream))
    }

    fn missing(&self) -> TransportError {
        let text = format!("there is no stream {}: no node of this namespace has started yet", self.stream);
        TransportError::new(TransportErrorKind::Refused, text)
    }
}

/// Fails for a stored message of a newer release, and reports it. The caller tries again later.
fn check_format(server: &ServerAccess, message: &Message) -> Result<(), TransportError> {
    wire::check_format(message).map_err(|newer| {
        server.health.newer_records.report(&newer);
        TransportError::new(TransportErrorKind::Unavailable, newer)
    })
}

impl convoke_core::dead_letter::DeadLetters for DeadLetters {
    fn list<'a>(
        &'a self,
        filter: &'a DeadLetterFilter,
        after: u64,
        limit: usize,
        by: Instant,
    ) -> BoxFuture<'a, Result<DeadLetterPage, TransportError>> {
        Box::pin(self.page(filter, after, limit, by))
    }
    fn show(
        &self,
        number: u64,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<StoredDeadLetter>, TransportError>> {
        Box::pin(async move { self.whole(&self.get(number, by).await?, by).await })
    }
    fn replay(&self, number: u64, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        Box::pin(async move { Ok(self.send_back(number, None, by).await? != ReplayOutcome::NotFound) })
    }
    fn replay_on<'a>(
        &'a self,
        number: u64,
        node: Option<&'a str>,
        by: Instant,
    ) -> BoxFuture<'a, Result<ReplayOutcome, TransportError>> {
        Box::pin(self.send_back(number, node, by))
    }
    fn discard(&self, number: u64, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        Box::pin(self.take_away(number, by))
    }
    fn usage(&self, by: Instant) -> BoxFuture<'_, Result<Option<DeadLetterUsage>, TransportError>> {
        Box::pin(async move {
            let usage = StreamReader::new(&self.server.requests, self.stream.clone()).usage(None, by).await?;
            Ok(Some(DeadLetterUsage { used: usage.state.bytes, max: usage.bytes_max(), in_bytes: true }))
        })
    }
}

impl fmt::Debug for DeadLetters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetters").field("stream", &self.stream).finish_non_exhaustive()
    }
}
