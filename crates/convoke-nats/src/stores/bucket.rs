//! One key-value bucket, through publishes and requests of our own.
//!
//! Not through the client's `kv`: its `create_with_ttl` loses the time to live over a delete marker, its `update` has
//! none, and its reads may be answered by a server that is behind.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_nats::{
    HeaderMap, Subject,
    datetime::parse_rfc3339,
    header::{NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_MESSAGE_TTL},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use convoke_core::backend::{
    backoff::Backoff,
    store::{StoreError, StoreErrorKind},
    transport::TransportErrorKind,
};
use futures_util::StreamExt;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    base::error::Error,
    connection::{ServerConnection, health, incidents::IncidentKind, request::RequestInbox},
    jetstream::{
        api::{self, ApiError},
        declare, format, raise,
    },
    publisher::is_full,
};

/// The longest time that the server may take to answer before the same is sent again.
const ATTEMPT_MAX: Duration = Duration::from_secs(1);
/// Pauses after answers that it cannot be done now.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(400));
/// The longest time to live that is asked for: a hundred years.
const TTL_SECONDS_MAX: u64 = 100 * 365 * 24 * 60 * 60;

/// The size of the record that a ping needs room for. It is more than a claim takes.
const PING_BYTES: usize = 1024;
/// The most records and bytes that one read of consecutive records returns.
const BATCH_MAX: usize = 128;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Stands for the size of a bucket that has no limit.
const UNLIMITED: u64 = 1 << 56;
const MESSAGE_NOT_FOUND: u32 = 10037;
const TOO_MANY_REQUESTS: u16 = 429;

/// The access that all buckets of a node share.
#[derive(Debug)]
pub(super) struct BucketAccess {
    pub(super) link: Arc<ServerConnection>,
    pub(super) inbox: Arc<RequestInbox>,
    /// Bounds the writes that are not confirmed.
    pub(super) window: Semaphore,
}

/// A bucket that is declared when it is first used.
#[derive(Debug)]
pub(super) struct RecordBucket {
    access: Arc<BucketAccess>,
    /// `None`: others declare it.
    wanted: Option<Value>,
    /// Empty if others declare it.
    namespace: String,
    stream: String,
    prefix: String,
    /// Like `prefix`, for writes. A leaf node forwards them only through the API of a domain.
    write_prefix: String,
    /// True if the bucket was there, as far as we know.
    ready: AtomicBool,
    /// True if the bucket has been declared at least once.
    used: AtomicBool,
    declaring: tokio::sync::Mutex<()>,
}

/// The latest revision of a name.
#[derive(Debug)]
pub(super) struct BucketEntry {
    pub(super) revision: u64,
    /// In nanoseconds of the server's clock.
    pub(super) at: i64,
    /// Empty when it expired or was deleted: what we write never is.
    pub(super) data: Bytes,
}

/// How full a bucket is.
#[derive(Debug, Clone, Copy)]
pub(super) struct BucketUsage {
    pub(super) bytes: u64,
    pub(super) bytes_max: u64,
    pub(super) last_revision: u64,
    /// In nanoseconds of the server's clock.
    pub(super) now: i64,
}

impl BucketUsage {
    pub(super) fn percent(self) -> u64 {
        self.bytes * 100 / self.bytes_max
    }

    pub(super) fn share(self, percent: u64) -> u64 {
        self.bytes_max * percent / 100
    }
}

/// What a write asks of the server beside storing its data.
#[derive(Clone, Copy)]
struct WriteOptions {
    /// The revision that has to be the latest.
    expected: Option<u64>,
    ttl: Option<Duration>,
}

impl WriteOptions {
    fn headers(self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if let Some(expected) = self.expected {
            headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, expected.to_string());
        }
        if let Some(ttl) = self.ttl {
            headers.insert(NATS_MESSAGE_TTL, seconds(ttl).to_string());
        }
        headers
    }
}

/// The server's answer when it has stored a record.
#[derive(Deserialize)]
struct StoreAck {
    seq: u64,
}

/// Why an answer is none.
enum AnswerRefusal {
    Answer(api::ApiErrorBody),
    Failed(StoreError),
    /// The bucket, the account or the server has no room.
    Full(StoreError),
}

impl RecordBucket {
    pub(super) fn new(access: &Arc<BucketAccess>, namespace: &str, wanted: Value) -> Self {
        let stream = wanted["name"].as_str().unwrap_or_default().to_owned();
        Self { wanted: Some(wanted), namespace: namespace.to_owned(), ..Self::of(Arc::clone(access), stream) }
    }

    pub(super) fn declared_elsewhere(access: BucketAccess, bucket: &str) -> Self {
        Self::of(Arc::new(access), format!("KV_{bucket}"))
    }

    fn of(access: Arc<BucketAccess>, stream: String) -> Self {
        let prefix = format!("$KV.{}.", stream.trim_start_matches("KV_"));
        let write_prefix =
            access.link.domain().map_or_else(|| prefix.clone(), |_| access.link.api_subject(&prefix));
        let (namespace, ready, used, declaring) = Default::default();
        Self { access, wanted: None, namespace, stream, prefix, write_prefix, ready, used, declaring }
    }

    pub(super) fn declaration(&self) -> Option<&Value> {
        self.wanted.as_ref()
    }

    pub(super) fn is_used(&self) -> bool {
        self.used.load(Ordering::Relaxed)
    }

    fn write_subject(&self, name: &str) -> String {
        [&self.write_prefix, name].concat()
    }

    /// The stream below it.
    pub(super) fn stream(&self) -> &str {
        &self.stream
    }

    /// The subject at which changes of a name are heard.
    pub(super) fn subject(&self, name: &str) -> String {
        [&self.prefix, name].concat()
    }

    /// The name that is written at a subject.
    pub(super) fn name<'a>(&self, subject: &'a str) -> &'a str {
        subject.strip_prefix(&self.prefix).unwrap_or(subject)
    }

    /// Stores `data` if the latest revision is `expected`; 0: if there is none. Returns the new revision, or `None` if
    /// the latest one is another.
    ///
    /// It may be sent several times: who finds that it changed looks whether that was its own write.
    pub(super) async fn put(
        &self,
        name: &str,
        data: Bytes,
        expected: u64,
        ttl: Option<Duration>,
        deadline: Instant,
    ) -> Result<Option<u64>, StoreError> {
        let full = || StoreError::unavailable("too many writes are waiting for acknowledgement");
        let _permit = match self.access.window.try_acquire() {
            Ok(permit) => permit,
            Err(_) => timeout_at(deadline, self.access.window.acquire())
                .await
                .map_err(|_| full())?
                .map_err(|_| full())?,
        };
        let options = WriteOptions { expected: Some(expected), ttl };
        match self.ask::<StoreAck>(self.write_subject(name), Some(options), data, deadline).await {
            Ok(StoreAck { seq }) => Ok(Some(seq)),
            Err(AnswerRefusal::Answer(answer)) if answer.err_code == api::WRONG_LAST_SEQUENCE => Ok(None),
            Err(refusal) => Err(self.failed(refusal)),
        }
    }

    /// Replaces the record by an empty one, which the server drops soon after.
    pub(super) async fn remove(&self, name: &str, deadline: Instant) -> Result<(), StoreError> {
        let options = WriteOptions { expected: None, ttl: Some(Duration::ZERO) };
        let removed =
            self.ask::<StoreAck>(self.write_subject(name), Some(options), Bytes::new(), deadline).await;
        removed.map(drop).map_err(|refusal| self.failed(refusal))
    }

    /// Checks that new records are stored now. A leader without followers still serves reads, and a full bucket still
    /// replaces a record with one of the same size. So this grows a record, and then shrinks it for the next ping.
    pub(super) async fn ping(&self, name: &str, deadline: Instant) -> Result<(), StoreError> {
        for payload in [&[b'.'; PING_BYTES][..], b"ping"] {
            let written =
                self.ask::<StoreAck>(self.write_subject(name), None, Bytes::from_static(payload), deadline);
            written.await.map_err(|refusal| self.failed(refusal))?;
        }
        Ok(())
    }

    /// The latest revision, as the stream's leader has it.
    pub(super) async fn last(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<BucketEntry>, StoreError> {
        #[derive(Deserialize)]
        struct Got {
            message: Message,
        }
        #[derive(Deserialize)]
        struct Message {
            seq: u64,
            time: String,
            #[serde(default)]
            data: String,
        }
        let body = json!({ "last_by_subj": self.subject(name) }).to_string().into();
        let message = match self.ask::<Got>(self.verb("MSG.GET"), None, body, deadline).await {
            Ok(got) => got.message,
            Err(AnswerRefusal::Answer(answer)) if answer.err_code == MESSAGE_NOT_FOUND => return Ok(None),
            Err(refusal) => return Err(self.failed(refusal)),
        };
        let data = STANDARD.decode(&message.data).map_err(StoreError::refused)?;
        Ok(Some(BucketEntry { revision: message.seq, at: time(&message.time)?, data: data.into() }))
    }

    /// The server's time in nanoseconds: one round trip.
    pub(super) async fn time(&self, deadline: Instant) -> Result<i64, StoreError> {
        #[derive(Deserialize)]
        struct Info {
            ts: String,
        }
        match self.ask::<Info>(self.verb("INFO"), None, Bytes::new(), deadline).await {
            Ok(info) => time(&info.ts),
            Err(refusal) => Err(self.failed(refusal)),
        }
    }

    /// Asks only once, because writes go on while the JetStream API is unavailable.
    pub(super) async fn usage(&self, deadline: Instant) -> Option<BucketUsage> {
        let info: Value = self.attempt(&self.verb("INFO").into(), None, Bytes::new(), deadline).await.ok()?;
        Some(BucketUsage {
            bytes: info["state"]["bytes"].as_u64()?,
            bytes_max: info["config"]["max_bytes"]
                .as_u64()
                .map_or(UNLIMITED, |most| most.clamp(1, UNLIMITED)),
            last_revision: info["state"]["last_seq"].as_u64()?,
            now: time(info["ts"].as_str()?).ok()?,
        })
    }

    /// Reads at least one record from a revision on, with the names. A replica that is behind may answer.
    pub(super) async fn read_from(
        &self,
        revision: u64,
        deadline: Instant,
    ) -> Result<Vec<(String, BucketEntry)>, StoreError> {
        let link = &self.access.link;
        let subject = link.api_subject(&format!("DIRECT.GET.{}", self.stream));
        let query = json!({ "seq": revision.max(1), "batch": BATCH_MAX, "max_bytes": BATCH_BYTES_MAX });
        let replies = link.ask_all(&subject, query.to_string().into(), deadline).await;
        let (mut replies, mut batch) = (replies.map_err(StoreError::unavailable)?, Vec::new());
        // The reply that ends the batch has no sequence.
        while let Ok(Some(reply)) = timeout_at(deadline, replies.next()).await
            && let Some(entry) = self.entry_of(&reply)
        {
            batch.push(entry);
        }
        if batch.is_empty() {
            return Err(StoreError::unavailable(format!("{} answers no direct read", self.stream)));
        }
        Ok(batch)
    }

    fn entry_of(&self, reply: &async_nats::Message) -> Option<(String, BucketEntry)> {
        let header = |name: &str| Some(reply.headers.as_ref()?.get(name)?.as_str());
        let (revision, at) = (header("Nats-Sequence")?.parse().ok()?, time(header("Nats-Time-Stamp")?).ok()?);
        let entry = BucketEntry { revision, at, data: reply.payload.clone() };
        Some((self.name(header("Nats-Subject")?).to_owned(), entry))
    }

    fn verb(&self, verb: &str) -> String {
        self.access.link.api_subject(&format!("STREAM.{verb}.{}", self.stream))
    }

    /// Asks until there is an answer that stays, or the deadline comes.
    async fn ask<T: DeserializeOwned>(
        &self,
        subject: String,
        options: Option<WriteOptions>,
        payload: Bytes,
        deadline: Instant,
    ) -> Result<T, AnswerRefusal> {
        let subject = Subject::from(subject);
        let (mut backoff, mut told) = (BACKOFF, None);
        loop {
            let why = match self.attempt(&subject, options, payload.clone(), deadline).await {
                Err(AnswerRefusal::Failed(error)) if error.kind() == StoreErrorKind::Unavailable => error,
                // A write waits for records to expire. A ping reports the cause before the health check times out.
                Err(AnswerRefusal::Full(error)) if options.is_some() => error,
                settled => return settled,
            };
            let next = Instant::now() + backoff.next_pause();
            if next >= deadline {
                // the last attempt may only have been cut short: what was said before tells more
                return Err(AnswerRefusal::Failed(told.unwrap_or(why)));
            }
            told = Some(why);
            sleep(next.saturating_duration_since(Instant::now())).await;
        }
    }

    async fn attempt<T: DeserializeOwned>(
        &self,
        subject: &Subject,
        options: Option<WriteOptions>,
        payload: Bytes,
        deadline: Instant,
    ) -> Result<T, AnswerRefusal> {
        let BucketAccess { link, inbox, .. } = &*self.access;
        if !link.is_connected() && !Box::pin(link.connected_by(deadline)).await {
            return Err(AnswerRefusal::Failed(StoreError::unavailable(health::unreachable(link))));
        }
        if let Some(wanted) = self.wanted.as_ref().filter(|_| !self.ready.load(Ordering::Acquire)) {
            timeout_at(deadline, Box::pin(self.declare(wanted)))
                .await
                .unwrap_or_else(|_| Err(StoreError::unavailable("JetStream did not respond in time")))
                .map_err(AnswerRefusal::Failed)?;
        }
        let until = deadline.min(Instant::now() + ATTEMPT_MAX);
        let message =
            inbox.request(subject.clone(), options.map(WriteOptions::headers), payload, None, until).await;
        let message = message.map_err(|error| {
            AnswerRefusal::Failed(match error.kind() {
                TransportErrorKind::TooLarge | TransportErrorKind::Refused => StoreError::refused(error),
                TransportErrorKind::NoHandler => {
                    self.ready.store(false, Ordering::Release);
                    StoreError::unavailable(format!("no server responds for the bucket {}", self.stream))
                }
                _ => StoreError::unavailable(error),
            })
        })?;
        api::read(&message.payload).map_err(|error| match error {
            ApiError::Answer(answer) if answer.err_code == api::STREAM_NOT_FOUND => {
                self.ready.store(false, Ordering::Release);
                AnswerRefusal::Failed(self.unavailable(&answer))
            }
            ApiError::Answer(answer) if is_full(&answer) => {
                let sentence = format!("{} is full: raise its limit, see `StoresConfig`", self.stream);
                link.troubles().tell(IncidentKind::NoRoom, sentence);
                AnswerRefusal::Full(self.unavailable(&answer))
            }
            ApiError::Answer(answer) if is_for_now(&answer) => {
                AnswerRefusal::Failed(self.unavailable(&answer))
            }
            ApiError::Answer(answer) => AnswerRefusal::Answer(answer),
            ApiError::Transport(error) => AnswerRefusal::Failed(StoreError::refused(error)),
        })
    }

    async fn declare(&self, wanted: &Value) -> Result<(), StoreError> {
        let _declaring = self.declaring.lock().await;
        if self.ready.load(Ordering::Acquire) {
            return Ok(()); // by whom we waited for
        }
        let made = self.find_or_create(wanted).await.map_err(|error| {
            if error.is_permanent() { StoreError::refused(error) } else { StoreError::unavailable(error) }
        })?;
        match (made, self.used.swap(true, Ordering::Relaxed)) {
            (true, true) => {
                tracing::error!(
                    stream = self.stream,
                    "the bucket was missing and has been recreated; its data is lost"
                );
            }
            (true, false) => tracing::info!(stream = self.stream, "created the bucket"),
            (false, _) => {}
        }
        self.ready.store(true, Ordering::Release);
        Ok(())
    }

    /// Returns `true` if it created the bucket.
    async fn find_or_create(&self, wanted: &Value) -> Result<bool, Error> {
        let inbox = &*self.access.inbox;
        // Once it is in use, a bucket that an operator has changed must keep working.
        if self.is_used() && declare::look_up(inbox, wanted).await?.is_some() {
            return Ok(false);
        }
        format::check_namespace(inbox, &self.namespace).await?;
        match declare::look_up(inbox, wanted).await? {
            Some(bucket) => raise::adopt(inbox, &self.namespace, &[(wanted, &bucket)]).await.map(|()| false),
            None => declare::create(inbox, wanted).await.map(|_| true),
        }
    }

    fn unavailable(&self, answer: &api::ApiErrorBody) -> StoreError {
        StoreError::unavailable(format!("{}: {} ({})", self.stream, answer.description, answer.err_code))
    }

    fn failed(&self, refusal: AnswerRefusal) -> StoreError {
        match refusal {
            AnswerRefusal::Failed(error) | AnswerRefusal::Full(error) => error,
            AnswerRefusal::Answer(answer) => {
                StoreError::refused(format!("{}: {} ({})", self.stream, answer.description, answer.err_code))
            }
        }
    }
}

/// Returns `true` if the same may be done a moment later.
fn is_for_now(answer: &api::ApiErrorBody) -> bool {
    answer.code >= 500 || answer.code == TOO_MANY_REQUESTS || answer.err_code == api::WRITE_UNDER_WAY
}

/// Whole seconds, rounded up: the server has no shorter ones.
fn seconds(ttl: Duration) -> u64 {
    let up = ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0));
    up.clamp(1, TTL_SECONDS_MAX)
}

fn time(text: &str) -> Result<i64, StoreError> {
    let time = parse_rfc3339(text).map_err(StoreError::refused)?;
    i64::try_from(time.unix_timestamp_nanos()).map_err(StoreError::refused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::{StoresConfig, declaration};

    #[test]
    fn a_time_to_live_is_whole_seconds_and_never_shorter() {
        for (ttl, expected) in [
            (Duration::ZERO, 1),
            (Duration::from_millis(1), 1),
            (Duration::from_secs(5), 5),
            (Duration::from_millis(5001), 6),
            (Duration::MAX, TTL_SECONDS_MAX),
        ] {
            assert_eq!(seconds(ttl), expected, "{ttl:?}");
        }
    }

    #[tokio::test]
    async fn writes_that_are_not_confirmed_have_a_limit() {
        let link = ServerConnection::connect(&crate::base::config::Config::new("nats://127.0.0.1:1"))
            .await
            .expect("a link");
        let inbox = Arc::new(RequestInbox::open(Arc::clone(&link)).await.expect("an inbox"));
        let access = Arc::new(BucketAccess { link, inbox, window: Semaphore::new(1) });
        let bucket = RecordBucket::new(
            &access,
            "convoke",
            declaration::claims(&StoresConfig::default(), &crate::base::config::Config::default()),
        );
        let put = async || {
            let deadline = Instant::now() + Duration::from_millis(20);
            let put = bucket.put("k", Bytes::from_static(b"x"), 0, None, deadline).await;
            put.expect_err("nobody is there").to_string()
        };
        let on_its_way = access.window.acquire().await.expect("a place");
        assert!(put().await.contains("waiting for acknowledgement"));
        drop(on_its_way);
        assert!(put().await.contains("cannot be reached"));
        assert_eq!(access.window.available_permits(), 1, "a failed write keeps no place");
    }
}
