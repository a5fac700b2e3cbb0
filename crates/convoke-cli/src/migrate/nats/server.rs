//! The JetStream calls of the migration. In a dry run, those that change something do nothing.
use std::{
    fmt::Display,
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use convoke_nats::{
    Transport,
    async_nats::{
        HeaderMap, RequestErrorKind,
        jetstream::{Context, context, message::StreamMessage, stream::RawMessage},
    },
};
use futures_util::future::try_join_all;
use jiff::Timestamp;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::CommandFailure;

/// The longest time that one call may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time that a connected node may take to reply to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// The most messages that are read, and held in memory, at a time.
const PAGE_MAX: u64 = 32;
/// The server does not reply to a call that it denies.
const NO_REPLY: &str = "no reply; the server is down, or the NATS user lacks the permission";
/// The server's codes for a missing consumer, message and stream.
const NOT_FOUND: [u64; 3] = [10014, 10037, 10059];
/// The server's codes for a subject that has a message although none was expected.
const WRONG_LAST_SEQUENCE: [u64; 2] = [10071, 10164];
/// The server's codes for a full account, server or stream.
const NO_ROOM: [u64; 3] = [10002, 10047, 10077];

pub(super) const TTL: &str = "Nats-TTL";
/// The sequence number of the message that a copy was made from. A second run continues after the highest one.
const COPY_OF: &str = "Convoke-Copy-Of";

pub(super) struct Server {
    jetstream: Context,
    /// True if the connection may lead through a leaf node.
    has_domain: bool,
    dry_run: bool,
    /// Keeps the connection alive.
    _transport: Transport,
}

#[derive(Debug, Deserialize)]
pub(super) struct Stream {
    pub(super) config: Value,
    pub(super) created: Timestamp,
    pub(super) state: StreamState,
    /// The server's time at `asked_at`.
    ts: Timestamp,
    #[serde(skip, default = "Instant::now")]
    asked_at: Instant,
}

#[derive(Debug, Deserialize)]
pub(super) struct StreamState {
    pub(super) first_seq: u64,
    pub(super) last_seq: u64,
}

/// Reads the messages that a stream had when it was looked up, in order.
pub(super) struct Pages<'a> {
    server: &'a Server,
    stream: &'a Stream,
    filter: String,
    next: u64,
    width: u64,
}

impl Server {
    pub(super) fn new(transport: Transport, has_domain: bool, dry_run: bool) -> Self {
        let mut jetstream = transport.jetstream();
        jetstream.set_timeout(CALL_TIMEOUT);
        Self { jetstream, has_domain, dry_run, _transport: transport }
    }

    /// Calls the JetStream API. Returns `None` if the stream, consumer or message does not exist.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        verb: &str,
        body: &Value,
    ) -> Result<Option<T>, CommandFailure> {
        let reply = timeout(CALL_TIMEOUT, self.jetstream.request::<_, _, Value>(verb.to_owned(), body)).await;
        let reply = reply.map_err(|_| failed(verb, NO_REPLY))?.map_err(|error| match error.kind() {
            context::RequestErrorKind::TimedOut => failed(verb, NO_REPLY),
            _ => failed(verb, error),
        })?;
        if !succeeded(verb, &reply, &NOT_FOUND)? {
            return Ok(None);
        }
        serde_json::from_value(reply).map(Some).map_err(|error| failed(verb, error))
    }

    /// Creates or updates something.
    pub(super) async fn change(&self, verb: &str, body: &Value) -> Result<(), CommandFailure> {
        if !self.dry_run {
            self.ask::<Value>(verb, body).await?.ok_or_else(|| failed(verb, "not found"))?;
        }
        Ok(())
    }

    /// Deletes or purges something, which may be gone already.
    pub(super) async fn remove(&self, verb: &str, body: &Value) -> Result<(), CommandFailure> {
        if !self.dry_run {
            self.ask::<Value>(verb, body).await?;
        }
        Ok(())
    }

    pub(super) async fn stream(&self, name: &str) -> Result<Option<Stream>, CommandFailure> {
        self.ask(&format!("STREAM.INFO.{name}"), &json!({})).await
    }

    /// Changes a stream's current settings, if the stream exists and `edit` makes a difference.
    pub(super) async fn edit(&self, name: &str, edit: impl FnOnce(&mut Value)) -> Result<(), CommandFailure> {
        let Some(stream) = self.stream(name).await? else { return Ok(()) };
        let mut config = stream.config.clone();
        edit(&mut config);
        if config == stream.config {
            return Ok(());
        }
        self.change(&format!("STREAM.UPDATE.{name}"), &config).await
    }

    /// Creates a stream with this configuration under another name, unless it exists.
    pub(super) async fn create(&self, name: &str, mut config: Value) -> Result<(), CommandFailure> {
        if self.stream(name).await?.is_some() {
            return Ok(());
        }
        config["name"] = name.into();
        self.change(&format!("STREAM.CREATE.{name}"), &config).await
    }

    /// The first message at or after `from` that matches the filter.
    pub(super) async fn next(
        &self,
        stream: &Stream,
        filter: &str,
        from: u64,
    ) -> Result<Option<StreamMessage>, CommandFailure> {
        #[derive(Deserialize)]
        struct Reply {
            message: RawMessage,
        }
        // A leaf node closes its link if the leader's reply, which is in base64, exceeds `max_payload`. No node writes during a
        // migration, so the replicas are up to date.
        if self.has_domain
            && let Ok(direct) = self.jetstream.get_stream_no_info(stream.name()).await
            && let Ok(found) = direct.direct_get_next_for_subject(filter, Some(from.max(1))).await
            && found.payload.len() > self.jetstream.client().max_payload() / 2
        {
            return Ok(Some(found));
        }
        let verb = format!("STREAM.MSG.GET.{}", stream.name());
        let reply = self.ask::<Reply>(&verb, &json!({ "seq": from.max(1), "next_by_subj": filter })).await?;
        reply.map(|reply| reply.message.try_into().map_err(|error| failed(&verb, error))).transpose()
    }

    pub(super) fn pages<'a>(&'a self, stream: &'a Stream, filter: impl Into<String>) -> Pages<'a> {
        Pages { server: self, stream, filter: filter.into(), next: stream.state.first_seq.max(1), width: 1 }
    }

    /// Stores a message.
    pub(super) async fn publish(
        &self,
        subject: String,
        headers: HeaderMap,
        payload: Bytes,
    ) -> Result<(), CommandFailure> {
        if self.dry_run {
            return Ok(());
        }
        let (client, what) = (self.jetstream.client(), format!("storing {subject}"));
        let reply = timeout(CALL_TIMEOUT, client.request_with_headers(subject, headers, payload)).await;
        let reply = reply.map_err(|error| failed(&what, error))?.map_err(|error| failed(&what, error))?;
        let reply = serde_json::from_slice(&reply.payload).map_err(|error| failed(&what, error))?;
        succeeded(&what, &reply, &WRONG_LAST_SEQUENCE).map(drop)
    }

    /// Stores a record, unless its subject has one.
    pub(super) async fn put_new(
        &self,
        subject: String,
        mut headers: HeaderMap,
        payload: Bytes,
    ) -> Result<(), CommandFailure> {
        headers.insert("Nats-Expected-Last-Subject-Sequence", "0");
        self.publish(subject, headers, payload).await
    }

    /// Returns `true` if a client subscribes to the subject, whether or not it replies.
    pub(super) async fn has_subscriber(&self, subject: String) -> Result<bool, CommandFailure> {
        let client = self.jetstream.client();
        match timeout(PING_TIMEOUT, client.request(subject.clone(), Bytes::from_static(b"migrate"))).await {
            Ok(Err(error)) if error.kind() == RequestErrorKind::NoResponders => Ok(false),
            Ok(Err(error)) if error.kind() != RequestErrorKind::TimedOut => Err(failed(&subject, error)),
            _ => Ok(true),
        }
    }
}

impl Stream {
    pub(super) fn name(&self) -> &str {
        self.config["name"].as_str().unwrap_or_default()
    }

    /// The whole seconds that are left of a message's lifetime, by the server's clock. `None` if it is over.
    pub(super) fn seconds_left(&self, message: &StreamMessage, lifetime: Duration) -> Option<u64> {
        let now = SystemTime::from(self.ts) + self.asked_at.elapsed();
        let age = now.duration_since(message.time.into()).unwrap_or_default();
        lifetime.checked_sub(age).map(|left| left.as_secs() + 1)
    }
}

impl Pages<'_> {
    pub(super) async fn next(&mut self) -> Result<Option<Vec<StreamMessage>>, CommandFailure> {
        let last = self.stream.state.last_seq;
        // Lookups that start in one gap find the same message, so the width follows how dense the stream is.
        let starts = (self.next..=last).take_while(|start| *start < self.next + self.width);
        let found =
            try_join_all(starts.map(|start| self.server.next(self.stream, &self.filter, start))).await?;
        let mut page: Vec<_> = found.into_iter().flatten().filter(|found| found.sequence <= last).collect();
        page.dedup_by_key(|message| message.sequence);
        let Some(newest) = page.last() else { return Ok(None) };
        (self.next, self.width) = (newest.sequence + 1, (4 * page.len() as u64).min(PAGE_MAX));
        Ok(Some(page))
    }
}

pub(super) fn header<'a>(message: &'a StreamMessage, name: &str) -> Option<&'a str> {
    message.headers.get(name).map(|value| value.as_str())
}

/// The headers for a copy of a message: its own without those for the server, and a note of its origin.
pub(super) fn headers_of_copy(message: &StreamMessage) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, values) in message.headers.iter() {
        if !AsRef::<str>::as_ref(name).starts_with("Nats-") {
            values.iter().for_each(|value| headers.append(name.clone(), value.clone()));
        }
    }
    headers.insert(COPY_OF, message.sequence.to_string());
    headers.insert("Nats-Msg-Id", format!("copy-of-{}", message.sequence));
    headers
}

/// The sequence number of the message that this one is a copy of, or 0.
pub(super) fn original_of(message: &StreamMessage) -> u64 {
    header(message, COPY_OF).and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Returns `false` for the errors with these codes.
fn succeeded(what: &str, reply: &Value, expected: &[u64]) -> Result<bool, CommandFailure> {
    let Some(error) = reply.get("error") else { return Ok(true) };
    let (code, text) = (error["err_code"].as_u64().unwrap_or(0), error["description"].as_str().unwrap_or(""));
    if expected.contains(&code) {
        return Ok(false);
    }
    let hint = if NO_ROOM.contains(&code) { "; the copies need room, so raise that limit" } else { "" };
    Err(failed(what, format!("{text} ({code}){hint}")))
}

fn failed(what: &str, cause: impl Display) -> CommandFailure {
    CommandFailure::failed(format!(
        "failed to migrate NATS: {what}: {cause}; when the cause is fixed, run `convoke migrate` again"
    ))
}
