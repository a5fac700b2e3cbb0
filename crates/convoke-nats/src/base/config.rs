mod auth;
mod check;
mod credentials;
#[cfg(test)]
mod noise;

use std::{fmt, time::Duration};

use convoke_core::{Profile, backend::address};
use serde::Deserialize;

use super::size::MIB;
pub use auth::{Auth, Tls};

/// The configuration of a node's NATS connection and streams.
///
/// ```
/// use std::time::Duration;
///
/// let config = convoke_nats::Config::new("nats://127.0.0.1:4222")
///     .auth(convoke_nats::Auth::Token("secret".into()))
///     .ping_interval(Duration::from_secs(2));
/// assert!(!format!("{config:?}").contains("secret"));
/// ```
#[derive(Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Config {
    /// The server URLs. The client connects to any one of them. Default: `nats://127.0.0.1:4222`.
    pub urls: Vec<String>,
    /// The credentials. Default: none.
    pub auth: Auth,
    /// The TLS settings. Default: TLS if the server requires it.
    pub tls: Tls,
    /// The JetStream domain that holds the streams. Set it if the servers in [`urls`](Self::urls) are leaf nodes
    /// that reach JetStream through a hub. Default: the JetStream of the connected server.
    pub domain: Option<String>,
    /// How often an idle connection is pinged. After three unanswered pings, the client tries another server.
    /// Default: 1 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub ping_interval: Duration,
    /// The maximum delay between connection attempts. Jitter shortens each delay. Default: 2 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub reconnect_delay_max: Duration,
    /// The prefix of reply subjects, which must start with `_INBOX`. Use `_INBOX.<namespace>.<service>` so
    /// that [`permissions`](crate::permissions()) can keep a service's replies private. Default: `_INBOX`.
    pub inbox_prefix: String,
    /// The required durability. It sets the number of replicas and the strictness of the startup check.
    /// Default: `fast`.
    pub profile: Profile,
    /// The number of replicas of each stream: 1, 3 or 5. It cannot be lower than the profile's. Default: as
    /// the profile requires.
    pub replicas: Option<usize>,
    /// Confirms that every server runs with `sync_interval: always`, which a client cannot check. The
    /// `strict` profile requires this. Default: false.
    pub fsync_confirmed: bool,
    /// The names of findings that must not fail the startup, such as `nats.sync_interval`. Default: none.
    pub accept: Vec<String>,
    /// The storage that one replica of the namespace may reserve, in bytes or as a string such as `"2GiB"`. It
    /// scales every stream and bucket whose size you leave at its default. At least 64 MiB. Set it before the
    /// namespace is first used, because nodes never shrink a stream. Default: no scaling, which is the
    /// same as 5,760 MiB.
    #[serde(deserialize_with = "super::size::deserialize")]
    pub storage_max: Option<u64>,
    /// The stream of events.
    pub events: EventConfig,
    /// The streams of enqueued commands.
    pub jobs: JobConfig,
    /// The stream of dead letters.
    pub dead: DeadLetterConfig,
    /// The maximum number of published events and enqueued commands that the server has not confirmed yet. At
    /// least 1. Default: 256.
    pub publish_window: usize,
    /// How long a node can be down before the server forgets its position in the stream. Default: 7 days.
    #[serde(with = "convoke_core::backend::duration")]
    pub inactive_threshold: Duration,
    /// How long the server waits for an acknowledgement or progress report before it redelivers a message.
    /// If nodes that share a consumer disagree, the longest wait applies. Default: 4 s.
    #[serde(with = "convoke_core::backend::duration")]
    pub ack_wait: Duration,
    /// The number of deliveries after which a message is presumed to crash its node and is dead-lettered.
    /// Nacked deliveries count too, and are spread over minutes. At least 2. Default: 30.
    pub deliveries_max: u32,
    /// The maximum number of in-flight messages per work queue, across all nodes. Each command type has one
    /// queue for immediate jobs and one for delayed jobs, and each group has one for its unkeyed events. If
    /// nodes disagree, the one that attached last wins. At least 1. Default: no limit except each node's
    /// `in_flight_max`.
    pub shared_in_flight_max: Option<u32>,
    /// The number of partition ranges of a new consumer group: 1, 2, 4, 8 or 16. Each range needs a consumer and is
    /// read by one node at a time. A group that exists keeps its number. Default: 16. In edition 2027, it is 8 for
    /// a service with two groups, and 4 for one with more.
    pub group_ranges: Option<usize>,
}

/// The settings of the event stream. If nodes disagree, the highest value applies: a starting node raises
/// the stream's limits, and never lowers them.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct EventConfig {
    /// How long events are retained. Default: 7 days.
    #[serde(with = "convoke_core::backend::duration")]
    pub max_age: Duration,
    /// The maximum size of the stream. If it is full, the oldest events are discarded. Default: 1 GiB.
    pub stream_bytes_max: u64,
    /// The maximum size of one event. Default: 1 MiB.
    pub event_bytes_max: u32,
    /// How long the server deduplicates republished events. Default: 2 min.
    #[serde(with = "convoke_core::backend::duration")]
    pub duplicate_window: Duration,
}

/// The settings of the two streams for enqueued commands: one for immediate commands and one for delayed
/// commands.
///
/// A full stream rejects new commands. It never discards stored ones.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct JobConfig {
    /// The maximum number of commands waiting for a node. It applies separately to delayed commands that are
    /// due. Default: 1,000,000.
    pub waiting_max: u64,
    /// The maximum number of delayed commands that are not due yet. It is checked before each one is stored,
    /// so concurrent callers may exceed it slightly. Default: 100,000.
    pub scheduled_max: u64,
    /// The maximum size of each of the two streams. Default: 512 MiB.
    pub stream_bytes_max: u64,
    /// The maximum size of one command. Default: 1 MiB.
    pub job_bytes_max: u32,
    /// How long the server deduplicates commands that are enqueued again. Default: 2 min.
    #[serde(with = "convoke_core::backend::duration")]
    pub duplicate_window: Duration,
}

/// The settings of the dead-letter stream.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DeadLetterConfig {
    /// How long dead letters are retained. Default: 30 days.
    #[serde(with = "convoke_core::backend::duration")]
    pub max_age: Duration,
    /// The maximum size of the stream. If it is full, the oldest dead letters are discarded.
    /// Default: 256 MiB.
    pub stream_bytes_max: u64,
}

/// The sum of the default sizes of all streams and buckets, including a schedule stream that needs a size.
const STORAGE_DEFAULT: u64 = 5760 * MIB;
/// Below this, the smaller streams have no room for a message of the default maximum size.
pub(crate) const STORAGE_MIN: u64 = 64 * MIB;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

impl Default for Config {
    fn default() -> Self {
        Self {
            urls: vec!["nats://127.0.0.1:4222".to_owned()],
            auth: Auth::None,
            tls: Tls::default(),
            domain: None,
            ping_interval: Duration::from_secs(1),
            reconnect_delay_max: Duration::from_secs(2),
            inbox_prefix: "_INBOX".to_owned(),
            profile: Profile::default(),
            replicas: None,
            fsync_confirmed: false,
            accept: Vec::new(),
            storage_max: None,
            events: EventConfig::default(),
            jobs: JobConfig::default(),
            dead: DeadLetterConfig::default(),
            publish_window: 256,
            inactive_threshold: 7 * DAY,
            ack_wait: Duration::from_secs(4),
            deliveries_max: 30,
            shared_in_flight_max: None,
            group_ranges: None,
        }
    }
}

impl Default for EventConfig {
    fn default() -> Self {
        Self {
            max_age: 7 * DAY,
            stream_bytes_max: 1024 * 1024 * 1024,
            event_bytes_max: 1024 * 1024,
            duplicate_window: Duration::from_secs(120),
        }
    }
}

impl Default for JobConfig {
    fn default() -> Self {
        Self {
            waiting_max: 1_000_000,
            scheduled_max: 100_000,
            stream_bytes_max: 512 * 1024 * 1024,
            job_bytes_max: 1024 * 1024,
            duplicate_window: Duration::from_secs(120),
        }
    }
}

impl Default for DeadLetterConfig {
    fn default() -> Self {
        Self { max_age: 30 * DAY, stream_bytes_max: 256 * 1024 * 1024 }
    }
}

impl Config {
    /// Creates the default configuration for one server URL, or several separated by commas.
    pub fn new(urls: impl AsRef<str>) -> Self {
        let urls = address::split(urls.as_ref()).into_iter().map(str::to_owned).collect();
        Self { urls, ..Self::default() }
    }
    /// Sets [`auth`](Self::auth).
    pub fn auth(mut self, auth: Auth) -> Self {
        self.auth = auth;
        self
    }
    /// Sets [`tls`](Self::tls).
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = tls;
        self
    }
    /// Sets [`domain`](Self::domain).
    pub fn domain(mut self, domain: impl Into<String>) -> Self {
        self.domain = Some(domain.into());
        self
    }
    /// Sets [`ping_interval`](Self::ping_interval).
    pub fn ping_interval(mut self, interval: Duration) -> Self {
        self.ping_interval = interval;
        self
    }
    /// Sets [`reconnect_delay_max`](Self::reconnect_delay_max).
    pub fn reconnect_delay_max(mut self, delay: Duration) -> Self {
        self.reconnect_delay_max = delay;
        self
    }
    /// Sets [`inbox_prefix`](Self::inbox_prefix).
    pub fn inbox_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.inbox_prefix = prefix.into();
        self
    }
    /// Sets [`replicas`](Self::replicas).
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = Some(replicas);
        self
    }
    /// Sets [`profile`](Self::profile).
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }
    /// Confirms that every server runs with `sync_interval: always`.
    pub fn fsync_confirmed(mut self) -> Self {
        self.fsync_confirmed = true;
        self
    }
    /// Adds a finding's name to [`accept`](Self::accept).
    pub fn accept(mut self, name: impl Into<String>) -> Self {
        self.accept.push(name.into());
        self
    }
    /// Sets [`storage_max`](Self::storage_max).
    pub fn storage_max(mut self, bytes: u64) -> Self {
        self.storage_max = Some(bytes);
        self
    }
    /// The size of a stream or bucket: the `configured` one, or else its share of `storage_max`.
    pub(crate) fn size(&self, configured: u64, default: u64) -> u64 {
        let Some(total) = self.storage_max.filter(|_| configured == default) else { return configured };
        let share = u128::from(default) * u128::from(total) / u128::from(STORAGE_DEFAULT);
        u64::try_from(share).unwrap_or(total)
    }
    pub(crate) fn events_size(&self) -> u64 {
        self.size(self.events.stream_bytes_max, EventConfig::default().stream_bytes_max)
    }
    /// The size of each of the two streams for enqueued commands.
    pub(crate) fn jobs_size(&self) -> u64 {
        self.size(self.jobs.stream_bytes_max, JobConfig::default().stream_bytes_max)
    }
    /// Returns the number of replicas of each stream: the configured value, or the profile's.
    pub fn copies(&self) -> usize {
        self.replicas.unwrap_or_else(|| self.profile.replicas())
    }
    /// Changes [`events`](Self::events).
    pub fn events(mut self, change: impl FnOnce(&mut EventConfig)) -> Self {
        change(&mut self.events);
        self
    }
    /// Changes [`jobs`](Self::jobs).
    pub fn jobs(mut self, change: impl FnOnce(&mut JobConfig)) -> Self {
        change(&mut self.jobs);
        self
    }
    /// Changes [`dead`](Self::dead).
    pub fn dead(mut self, change: impl FnOnce(&mut DeadLetterConfig)) -> Self {
        change(&mut self.dead);
        self
    }
    /// Sets [`publish_window`](Self::publish_window).
    pub fn publish_window(mut self, window: usize) -> Self {
        self.publish_window = window;
        self
    }
    /// Sets [`inactive_threshold`](Self::inactive_threshold).
    pub fn inactive_threshold(mut self, threshold: Duration) -> Self {
        self.inactive_threshold = threshold;
        self
    }
    /// Sets [`ack_wait`](Self::ack_wait).
    pub fn ack_wait(mut self, wait: Duration) -> Self {
        self.ack_wait = wait;
        self
    }
    /// Sets [`deliveries_max`](Self::deliveries_max).
    pub fn deliveries_max(mut self, deliveries: u32) -> Self {
        self.deliveries_max = deliveries;
        self
    }
    /// Sets [`shared_in_flight_max`](Self::shared_in_flight_max).
    pub fn shared_in_flight_max(mut self, messages: u32) -> Self {
        self.shared_in_flight_max = Some(messages);
        self
    }
    /// Sets [`group_ranges`](Self::group_ranges).
    pub fn group_ranges(mut self, ranges: usize) -> Self {
        self.group_ranges = Some(ranges);
        self
    }
    /// The servers, without user names and passwords.
    pub(crate) fn servers(&self) -> String {
        self.urls.iter().map(|url| without_userinfo(url)).collect::<Vec<_>>().join(", ")
    }
}

/// An address may hold a password or a token before its `@`.
fn without_userinfo(url: &str) -> String {
    let with_scheme =
        url.split_once("://").filter(|(scheme, _)| scheme.bytes().all(|b| b.is_ascii_alphabetic()));
    let (scheme, rest) = with_scheme.unwrap_or(("", url));
    let host = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
    if scheme.is_empty() { host.to_owned() } else { format!("{scheme}://{host}") }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("urls", &self.servers())
            .field("auth", &self.auth)
            .field("tls", &self.tls)
            .field("domain", &self.domain)
            .field("ping_interval", &self.ping_interval)
            .field("reconnect_delay_max", &self.reconnect_delay_max)
            .field("inbox_prefix", &self.inbox_prefix)
            .field("profile", &self.profile)
            .field("replicas", &self.replicas)
            .field("fsync_confirmed", &self.fsync_confirmed)
            .field("accept", &self.accept)
            .field("storage_max", &self.storage_max)
            .field("events", &self.events)
            .field("jobs", &self.jobs)
            .field("dead", &self.dead)
            .field("publish_window", &self.publish_window)
            .field("inactive_threshold", &self.inactive_threshold)
            .field("ack_wait", &self.ack_wait)
            .field("deliveries_max", &self.deliveries_max)
            .field("shared_in_flight_max", &self.shared_in_flight_max)
            .field("group_ranges", &self.group_ranges)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_names_what_differs_and_unknown_words_are_refused() {
        let json =
            r#"{"urls":["nats://a:4222"],"auth":{"token":"t"},"ack_wait":"2m","events":{"max_age":"1d"}}"#;
        let config: Config = serde_json::from_str(json).expect("a configuration");
        assert_eq!(config.ack_wait, Duration::from_secs(120));
        assert_eq!(config.events.max_age, DAY);
        assert_eq!(config.ping_interval, Duration::from_secs(1));
        assert!(serde_json::from_str::<Config>(r#"{"akc_wait":"2m"}"#).is_err());
    }

    #[test]
    fn secrets_are_not_shown() {
        let config = Config::new("nats://bob:hunter2@a:4222,tls://tok@b")
            .auth(Auth::UserPassword { user: "bob".into(), password: "hunter2".into() });
        let shown = format!("{config:?}");
        assert!(!shown.contains("hunter2") && !shown.contains("tok@"), "{shown}");
        assert_eq!(config.servers(), "nats://a:4222, tls://b");
    }

    #[test]
    fn a_password_with_a_comma_stays_whole_and_hidden() {
        for password in ["hunter2,x", "x@hunter2,y", "42,hunter2", "hunter2,x/y"] {
            let urls = [format!("nats://app:{password}@a:4222"), format!("nats://app:{password}@b:4222")];
            let config = Config::new(urls.join(","));
            assert_eq!(config.urls, urls);
            let shown = format!("{config:?} {:?}", config.check().err());
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }
}
