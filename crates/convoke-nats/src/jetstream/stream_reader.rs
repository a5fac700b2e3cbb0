//! Reads and deletes single messages of a stream, without a consumer.

use std::collections::BTreeMap;

use async_nats::{
    Message,
    datetime::{DateTime, parse_rfc3339},
    jetstream::{message::StreamMessage, stream::RawMessage},
};
use convoke_core::backend::transport::{TransportError, TransportErrorKind};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use crate::{
    connection::request::RequestInbox,
    jetstream::api::{self, ApiError},
};

/// Asks the leader of a stream. A direct get could be answered by a replica that lags.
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

/// The reply to `STREAM.MSG.GET`.
#[derive(Deserialize)]
pub(crate) struct FoundMessage {
    message: RawMessage,
}

impl FoundMessage {
    pub(crate) fn decode(self) -> Result<StoredMessage, TransportError> {
        let StreamMessage { subject, sequence, headers, payload, time } =
            StreamMessage::try_from(self.message)
                .map_err(|error| TransportError::new(TransportErrorKind::Refused, error))?;
        let headers = Some(headers);
        let message =
            Message { subject, headers, payload, reply: None, status: None, description: None, length: 0 };
        Ok(StoredMessage { sequence, time, message })
    }
}

/// How much a stream holds.
#[derive(Debug, Deserialize)]
pub(crate) struct StreamUsage {
    config: StreamLimit,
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
        self.call("MSG.GET", &query, by).await?.map(FoundMessage::decode).transpose()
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
        match timeout_at(by, self.requests.api(&verb, body))
            .await
            .map_err(|_| TransportErrorKind::TimedOut)?
        {
            Ok(answer) => Ok(Some(answer)),
            Err(error) if api::NO_SUCH_MESSAGE.contains(&error.err_code()) => Ok(None),
            Err(ApiError::Transport(error)) => Err(error),
            Err(answer) => Err(TransportError::new(
                TransportErrorKind::Unavailable,
                format!("{}: {answer}", self.stream),
            )),
        }
    }
}
