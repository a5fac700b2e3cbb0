//! The declarations of the streams. The first node that needs a stream creates it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use convoke_core::backend::transport::PARKED_MAX;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    base::config::DeadLetterConfig,
    base::{
        config::Config,
        error::Error,
        subjects::{NodeSubjects, StreamSource},
    },
    connection::request::RequestInbox,
    jetstream::{
        api::{self, ApiError},
        diff::{Differences, Verdict},
        format,
    },
};

/// The remedy if the server does not allow the configured duplicate window.
pub(crate) const DUPLICATE_WINDOW_FIX: &str = "lower `nats.events.duplicate_window` and `nats.jobs.duplicate_window`, or \
    raise `duplicate_window` in the server's JetStream limits";

/// The metadata that an erasure of the oldest events leaves: the stream's first sequence number before it, and after it.
pub(crate) const ERASED_START: &str = "convoke-erased-start";

/// A stream as the server knows it.
#[derive(Debug, Deserialize)]
pub(crate) struct StreamInfo {
    created: String,
    pub(crate) config: Value,
    pub(crate) state: StreamState,
    #[serde(default)]
    pub(crate) cluster: Option<StreamCluster>,
}

/// The servers that have a stream's copies. Absent in what some servers answer.
#[derive(Debug, Deserialize)]
pub(crate) struct StreamCluster {
    #[serde(default)]
    pub(crate) leader: String,
    #[serde(default)]
    pub(crate) replicas: Vec<StreamReplica>,
}

/// A copy that is not the leader's.
#[derive(Debug, Deserialize)]
pub(crate) struct StreamReplica {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) current: bool,
    #[serde(default)]
    pub(crate) offline: bool,
    #[serde(default)]
    pub(crate) lag: u64,
    /// The nanoseconds since the answering server last heard from it. 0 if it never has, or did just now.
    #[serde(default)]
    active: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct StreamState {
    #[serde(default)]
    pub(crate) first_seq: u64,
    #[serde(default)]
    first_ts: String,
    #[serde(default)]
    last_ts: String,
    pub(crate) last_seq: u64,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    #[serde(default)]
    pub(crate) consumer_count: u64,
    #[serde(default)]
    pub(crate) num_subjects: u64,
}

impl StreamInfo {
    /// The creation time. It can change although the stream has the same events.
    pub(crate) fn epoch(&self) -> u64 {
        let created = async_nats::datetime::parse_rfc3339(&self.created).ok();
        created.and_then(|at| u64::try_from(at.unix_timestamp_nanos()).ok()).unwrap_or_default()
    }

    /// The time at which the oldest message was stored, if the stream has dropped older ones.
    pub(crate) fn begins_at(&self) -> Option<SystemTime> {
        (self.first_kept() > 1).then(|| self.oldest().unwrap_or_else(SystemTime::now))
    }

    /// The timestamp of the oldest message. `None` if the stream is empty.
    pub(crate) fn oldest(&self) -> Option<SystemTime> {
        parse_time(&self.state.first_ts).filter(|_| self.state.messages > 0)
    }

    /// The sequence number and timestamp of the newest message. `None` if the stream is empty.
    pub(crate) fn newest(&self) -> Option<(u64, SystemTime)> {
        let stored = parse_time(&self.state.last_ts).filter(|_| self.state.messages > 0)?;
        Some((self.state.last_seq, stored))
    }

    /// Returns `true` if the answer came from a leader that no other server can have replaced yet.
    ///
    /// While a stream has no leader, any replica answers. A leader that is cut off goes on answering for up to 20 s.
    pub(crate) fn is_from_confirmed_leader(&self) -> bool {
        /// A replica starts an election at the earliest 4 s after it last heard from its leader, which writes to it every second.
        const HEARD_WITHIN_NANOS: u64 = 3_000_000_000;
        let Some(StreamCluster { leader, replicas }) = &self.cluster else { return true };
        let heard = replicas.iter().filter(|replica| match replica.active {
            0 => replica.current,
            nanos => nanos < HEARD_WITHIN_NANOS,
        });
        // The answering server lists the others.
        let leads = !leader.is_empty() && replicas.iter().all(|replica| replica.name != *leader);
        replicas.is_empty() || leads && 2 * (heard.count() + 1) > replicas.len() + 1
    }

    /// The lowest sequence number that the stream has not dropped. An erased event does not count as dropped.
    pub(crate) fn first_kept(&self) -> u64 {
        let first = self.state.first_seq.max(1);
        let before_erasure = || {
            let (before, after) = self.config["metadata"][ERASED_START].as_str()?.split_once(' ')?;
            before.parse().ok().filter(|before| {
                (1..first).contains(before) && after.parse().is_ok_and(|after: u64| first <= after)
            })
        };
        before_erasure().unwrap_or(first)
    }
}

/// Parses a timestamp of the JetStream API.
pub(crate) fn parse_time(text: &str) -> Option<SystemTime> {
    let nanos = async_nats::datetime::parse_rfc3339(text).ok()?.unix_timestamp_nanos();
    Some(UNIX_EPOCH + Duration::from_nanos(nanos.try_into().ok()?))
}

/// The time for which a node's claim of its id outlives its last start; one that is gone is claimed again.
const NODES_AGE: Duration = Duration::from_secs(60 * 24 * 60 * 60);
/// Room for half a million node ids; the oldest make room.
const NODES_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Room for a hundred thousand advisories; the oldest make room.
const MAX_DELIVER_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The streams a node needs.
pub(crate) fn streams(config: &Config, names: &NodeSubjects) -> [Value; 8] {
    let ns = &names.namespace;
    let common = |name: String, subjects: &[String], max_age: Duration, window: Duration| {
        json!({
            "name": name, "subjects": subjects, "retention": "limits", "storage": "file", "discard": "old",
            "max_age": nanos(max_age), "max_bytes": -1, "num_replicas": config.copies(),
            "duplicate_window": nanos(window),
            "max_msgs": -1, "max_msgs_per_subject": -1, "max_consumers": -1, "allow_direct": true,
        })
    };
    let Config { events, jobs, dead, .. } = config;
    let dead_size = config.size(dead.stream_bytes_max, DeadLetterConfig::default().stream_bytes_max);
    let window = |max_age| events.duplicate_window.min(max_age);
    let mut stored = common(
        names.stream(StreamSource::Events),
        &[format!("{ns}.evt.>")],
        events.max_age,
        window(events.max_age),
    );
    stored["max_bytes"] = config.events_size().into();
    stored["max_msg_size"] = events.event_bytes_max.into();
    stored["allow_atomic"] = true.into();
    let work = |source, subjects: &[String]| {
        let mut work = common(names.stream(source), subjects, Duration::ZERO, jobs.duplicate_window);
        work["retention"] = "workqueue".into();
        work["max_msg_size"] = jobs.job_bytes_max.into();
        work
    };
    let mut waiting = work(StreamSource::Jobs, &[format!("{ns}.job.>")]);
    waiting["discard"] = "new".into();
    waiting["max_msgs"] = jobs.waiting_max.into();
    waiting["max_bytes"] = config.jobs_size().into();
    // has no limits of its own: with schedules the server would drop the oldest. We look before we store
    let mut scheduled = work(StreamSource::Due, &[format!("{ns}.sched.*"), format!("{ns}.due.>")]);
    scheduled["allow_msg_schedules"] = true.into();
    scheduled["allow_rollup_hdrs"] = true.into();
    let mut letters =
        common(names.dead_stream(), &[format!("{ns}.dead.>")], dead.max_age, window(dead.max_age));
    letters["max_bytes"] = dead_size.into();
    let mut replays = common(
        names.stream(StreamSource::Replays),
        &[format!("{ns}.replay.>")],
        dead.max_age,
        window(dead.max_age),
    );
    replays["retention"] = "workqueue".into();
    replays["discard"] = "new".into();
    replays["max_bytes"] = dead_size.into();
    let mut parked =
        common(names.parked_stream(), &[format!("{ns}.park.>")], dead.max_age, window(dead.max_age));
    parked["discard"] = "new".into();
    parked["discard_new_per_subject"] = true.into();
    parked["max_msgs_per_subject"] = PARKED_MAX.into();
    parked["max_bytes"] = dead_size.into();
    parked["allow_rollup_hdrs"] = true.into();
    let told: Vec<_> = [StreamSource::Events, StreamSource::Jobs, StreamSource::Due, StreamSource::Replays]
        .into_iter()
        .flat_map(|source| names.max_deliveries(source))
        .collect();
    let mut given_up =
        common(names.stream(StreamSource::MaxDeliver), &told, dead.max_age, window(dead.max_age));
    given_up["retention"] = "workqueue".into();
    given_up["max_bytes"] = config.size(MAX_DELIVER_BYTES_MAX, MAX_DELIVER_BYTES_MAX).into();
    [stored, waiting, scheduled, letters, replays, parked, given_up, nodes_bucket(config, names)]
}

/// Records have no message IDs, so the duplicate window is left to the server, which may limit it.
fn nodes_bucket(config: &Config, names: &NodeSubjects) -> Value {
    let bucket = names.nodes_bucket();
    json!({
        "name": format!("KV_{bucket}"), "subjects": [format!("$KV.{bucket}.>")],
        "retention": "limits", "storage": "file", "discard": "old", "num_replicas": config.copies(),
        "max_age": nanos(NODES_AGE), "max_bytes": config.size(NODES_BYTES_MAX, NODES_BYTES_MAX),
        "max_msgs": -1, "max_msgs_per_subject": 1, "max_consumers": -1,
        "allow_direct": true, "allow_rollup_hdrs": true, "deny_delete": true,
        // Nodes see a record only once it is stored and can be read.
        "republish": {"src": format!("$KV.{bucket}.>"), "dest": format!("{}.nodes.>", names.namespace)},
    })
}

/// A duration as JetStream's API takes it.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX / 2)
}

/// Like [`streams`], but gives the schedule stream a size if the account `requires_sizes`.
///
/// Only then, because a full schedule stream discards commands, and because earlier versions reject one with a size.
/// Nodes stop enqueueing when it is half full.
pub(crate) fn streams_for_account(config: &Config, names: &NodeSubjects, requires_sizes: bool) -> Vec<Value> {
    let mut streams = Vec::from(streams(config, names));
    for stream in streams.iter_mut().filter(|stream| requires_sizes && has_schedules(stream)) {
        stream["max_bytes"] = config.jobs_size().saturating_mul(2).into();
    }
    streams
}

fn has_schedules(stream: &Value) -> bool {
    stream["allow_msg_schedules"] == true
}

/// The name in a stream's configuration.
pub(crate) fn name(stream: &Value) -> &str {
    stream["name"].as_str().unwrap_or_default()
}

pub(crate) async fn find(inbox: &RequestInbox, wanted: &Value) -> Result<StreamInfo, ApiError> {
    inbox.api(&format!("STREAM.INFO.{}", name(wanted)), &Value::Null).await
}

/// Returns the stream if it exists. Fails if its format is not for this release.
pub(crate) async fn look_up(inbox: &RequestInbox, wanted: &Value) -> Result<Option<StreamInfo>, Error> {
    match find(inbox, wanted).await {
        Ok(stream) => format::check("stream", &stream.config).map(|()| Some(stream)),
        Err(error) if error.err_code() == api::STREAM_NOT_FOUND => Ok(None),
        Err(error) => Err(Error::unavailable(format!("failed to read the stream {}: {error}", name(wanted)))),
    }
}

/// Creates a missing stream. Call [`format::check_namespace`] first, because another format may have renamed it.
pub(crate) async fn create(inbox: &RequestInbox, wanted: &Value) -> Result<StreamInfo, Error> {
    let (name, mut config) = (name(wanted), wanted.clone());
    config["metadata"] = format::metadata();
    let created = inbox.api(&format!("STREAM.CREATE.{name}"), &config).await;
    created.map_err(|error| failed(&format!("create the stream {name}"), &error))
}

/// Fails if the stream differs from its declaration fatally. Otherwise it returns the other differences.
pub(crate) fn compare(wanted: &Value, stream: &StreamInfo) -> Result<Differences, Error> {
    let (name, differences) = (name(wanted), Differences::of_stream(wanted, &stream.config));
    let Some(fatal) = differences.listed(Verdict::Fatal) else { return Ok(differences) };
    Err(Error::refused(format!(
        "the stream {name} differs from what this node declares: {fatal}. Correct the configuration, or change the \
         stream with `nats stream edit {name}`; nodes only raise limits"
    )))
}

pub(super) fn failed(action: &str, error: &ApiError) -> Error {
    let text = format!("failed to {action}: {error}");
    if error.lacks_storage() {
        return Error::limit(format!(
            "{text}: raise the servers' `max_file_store` or the account's limit, or lower `nats.storage_max`; \
             streams that already exist do not shrink until you edit them"
        ));
    }
    if error.err_code() == api::STREAMS_MAX {
        return Error::limit(format!("{text}: raise the account's limit, or remove unused streams"));
    }
    if error.duplicate_window_limit().is_some() {
        return Error::limit(format!("{text}: {DUPLICATE_WINDOW_FIX}"));
    }
    if error.may_exceed_ha_assets() {
        return Error::unavailable(format!("{text}: {}", api::HA_ASSETS_FIX));
    }
    if error.err_code() == api::NOT_CLUSTERED {
        return Error::refused(format!(
            "{text}: connect to a cluster of servers, or choose the profile `fast`"
        ));
    }
    // several nodes may declare it at once, and a cluster may be choosing a leader
    let passes = error.is_temporary() || error.err_code() == api::STREAM_EXISTS;
    if passes { Error::unavailable(text) } else { Error::refused(text) }
}
