//! Reads and deletes single messages of a stream, without a consumer.
//!
//! A leaf node closes its link to the hub, for all its clients, if a reply exceeds `max_payload`. A connection with a
//! JetStream domain may lead through a leaf node, so it first finds out how large a reply would be.

use std::collections::BTreeMap;

use async_nats::{
    Message, StatusCode,
    datetime::{DateTime, parse_rfc3339},
    jetstream::{message::StreamMessage, stream::RawMessage},
};
use convoke_core::backend::transport::{TransportError, TransportErrorKind};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::{Instant, error::Elapsed, timeout_at};

use crate::{
    connection::request::RequestInbox,
    jetstream::api::{self, ApiError},
};

/// Room for the JSON around a message in the reply to `STREAM.MSG.GET`.
const REPLY_OVERHEAD: usize = 1024;
/// What a subject with its count is assumed to take in a reply, besides the filter that it matches.
const SUBJECT_BYTES: usize = 128;
/// The most attempts to get the last message of a subject from a replica that is up to date.
const ATTEMPTS_MAX: usize = 16;

/// Reads one stream.
pub(crate) struct StreamReader<'a> {
    requests: &'a RequestInbox,
    stream: String,
}

/// A message with its place in the stream.
pub(crate) struct StoredMessage {
    pub(crate) sequence: u64,
    pub(crate) time: DateTime,
    pub(crate) message: Message,
}

impl From<StreamMessage> for StoredMessage {
    fn from(StreamMessage { subject, sequence, headers, payload, time }: StreamMessage) -> Self {
        let headers = Some(headers);
        let message =
            Message { subject, headers, payload, reply: None, status: None, description: None, length: 0 };
        Self { sequence, time, message }
    }
}

/// The reply to `STREAM.MSG.GET`.
#[derive(Deserialize)]
struct FoundMessage {
    message: RawMessage,
}

impl RequestInbox {
    /// Returns the message that a `STREAM.MSG.GET` query selects, or `None` if there is none.
    pub(crate) async fn get(&self, stream: &str, query: &Value) -> Result<Option<StoredMessage>, ApiError> {
        for _ in 0..ATTEMPTS_MAX {
            let (found, may_lag) = self.look_up(stream, query).await?;
            let last = found.as_ref().filter(|_| may_lag).zip(query.get("last_by_subj"));
            let Some((last, subject)) = last else { return Ok(found) };
            let later = json!({"seq": last.sequence + 1, "next_by_subj": subject});
            if self.look_up(stream, &later).await?.0.is_none() {
                return Ok(found);
            }
        }
        Err(ApiError::unavailable(format!("the replicas of {stream} lag behind its leader")))
    }

    /// Also returns whether the answer is from a replica, which may lag.
    ///
    /// Only `STREAM.MSG.GET` is sure to reach the leader, but it returns base64. A direct get returns the message as it is.
    async fn look_up(&self, stream: &str, query: &Value) -> Result<(Option<StoredMessage>, bool), ApiError> {
        let link = self.link();
        if link.domain().is_some() {
            let (info, get) = (format!("STREAM.INFO.{stream}"), format!("DIRECT.GET.{stream}"));
            let reply = link.optional_calls().run(link.api_subject(&get), self.ask(&get, query));
            let (info, reply) = tokio::join!(self.api::<Value>(&info, &Value::Null), reply);
            let may_lag = info?["config"]["num_replicas"] != 1;
            let fits = |bytes: usize| bytes / 3 * 4 + REPLY_OVERHEAD <= link.client().max_payload();
            match reply {
                Some(Ok(reply)) if may_lag && fits(reply.length) => {}
                Some(Ok(reply)) if reply.status == Some(StatusCode::NOT_FOUND) => return Ok((None, false)),
                Some(Ok(reply)) => return Ok((Some(decoded(reply)?), may_lag)),
                Some(Err(error)) if !error.is_no_api() => return Err(error),
                _ => {} // direct gets are not allowed
            }
        }
        let verb = format!("STREAM.MSG.GET.{stream}");
        let found = self.api_if_exists(&verb, query, &api::NO_SUCH_MESSAGE).await?;
        let Some(FoundMessage { message }) = found else { return Ok((None, false)) };
        // Any client can store malformed headers. The message still has its place and its time.
        let found = decoded(message.clone()).or_else(|_| decoded(RawMessage { headers: None, ..message }))?;
        Ok((Some(found), false))
    }
}

fn decoded(message: impl TryInto<StreamMessage, Error: ToString>) -> Result<StoredMessage, ApiError> {
    message.try_into().map(StoredMessage::from).map_err(|error| ApiError::unavailable(error.to_string()))
}

/// How much a stream holds.
#[derive(Debug, Deserialize)]
pub(crate) struct StreamUsage {
    config: StreamLimit,
    /// The number of subjects that match the filter.
    #[serde(default)]
    total: usize,
    pub(crate) state: StreamContent,
    /// The server's time.
    #[serde(default)]
    ts: String,
}

#[derive(Debug, Deserialize)]
struct StreamLimit {
    max_bytes: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct StreamContent {
    messages: u64,
    pub(crate) bytes: u64,
    pub(crate) first_seq: u64,
    pub(crate) last_seq: u64,
    first_ts: String,
    /// The number of messages of each subject that matches the filter. The server lists up to 100,000 subjects.
    pub(crate) subjects: BTreeMap<String, u64>,
}

impl StreamUsage {
    pub(crate) fn bytes_max(&self) -> u64 {
        u64::try_from(self.config.max_bytes).ok().filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
    }

    /// Returns the time before which the stream holds nothing.
    pub(crate) fn begins_at(&self) -> Option<DateTime> {
        parse_rfc3339(if self.state.messages == 0 { &self.ts } else { &self.state.first_ts }).ok()
    }
}

impl<'a> StreamReader<'a> {
    pub(crate) fn new(requests: &'a RequestInbox, stream: String) -> Self {
        Self { requests, stream }
    }

    /// Returns the first message from `sequence` on whose subject matches.
    pub(crate) async fn next(
        &self,
        subject: &str,
        sequence: u64,
        by: Instant,
    ) -> Result<Option<StoredMessage>, TransportError> {
        self.get(json!({ "seq": sequence, "next_by_subj": subject }), by).await
    }

    /// Returns the last message of a subject.
    pub(crate) async fn last(
        &self,
        subject: &str,
        by: Instant,
    ) -> Result<Option<StoredMessage>, TransportError> {
        self.get(json!({ "last_by_subj": subject }), by).await
    }

    /// Returns the message with this sequence number.
    pub(crate) async fn at(
        &self,
        sequence: u64,
        by: Instant,
    ) -> Result<Option<StoredMessage>, TransportError> {
        self.get(json!({ "seq": sequence }), by).await
    }

    async fn get(&self, query: Value, by: Instant) -> Result<Option<StoredMessage>, TransportError> {
        self.outcome(timeout_at(by, self.requests.get(&self.stream, &query)).await)
    }

    /// Deletes a message. Returns `false` if it was gone already.
    pub(crate) async fn delete(&self, sequence: u64, by: Instant) -> Result<bool, TransportError> {
        let body = json!({ "seq": sequence, "no_erase": true });
        Ok(self.call::<Value>("MSG.DELETE", &body, by).await?.is_some())
    }

    /// Deletes all messages whose subject matches.
    pub(crate) async fn purge(&self, subject: &str, by: Instant) -> Result<(), TransportError> {
        self.call::<Value>("PURGE", &json!({ "filter": subject }), by).await.map(drop)
    }

    /// Returns the stream's usage, with the subjects that match a filter.
    pub(crate) async fn usage(
        &self,
        subjects: Option<&str>,
        by: Instant,
    ) -> Result<StreamUsage, TransportError> {
        if let Some(filter) = subjects.filter(|_| self.requests.link().domain().is_some()) {
            let past_the_end = json!({ "subjects_filter": filter, "offset": i32::MAX });
            let total = self.call("INFO", &past_the_end, by).await?.map_or(0, |all: StreamUsage| all.total);
            if total * (filter.len() + SUBJECT_BYTES) > self.requests.link().client().max_payload() {
                tracing::warn!(stream = self.stream, total, "failed to list subjects; raise `max_payload`");
                return Err(TransportErrorKind::TooLarge.into());
            }
        }
        let body = subjects.map_or(Value::Null, |subjects| json!({ "subjects_filter": subjects }));
        self.call("INFO", &body, by).await?.ok_or_else(|| TransportErrorKind::Unavailable.into())
    }

    /// Returns `None` if there is no such message.
    async fn call<T: DeserializeOwned>(
        &self,
        verb: &str,
        body: &Value,
        by: Instant,
    ) -> Result<Option<T>, TransportError> {
        let verb = format!("STREAM.{verb}.{}", self.stream);
        self.outcome(timeout_at(by, self.requests.api_if_exists(&verb, body, &api::NO_SUCH_MESSAGE)).await)
    }

    fn outcome<T>(&self, timed: Result<Result<T, ApiError>, Elapsed>) -> Result<T, TransportError> {
        match timed.map_err(|_| TransportErrorKind::TimedOut)? {
            Ok(answer) => Ok(answer),
            Err(ApiError::Transport(error)) => Err(error),
            Err(answer) => Err(TransportError::new(
                TransportErrorKind::Unavailable,
                format!("{}: {answer}", self.stream),
            )),
        }
    }
}
