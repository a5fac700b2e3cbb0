#[cfg(feature = "figment")]
pub mod config_file;
pub(crate) mod edition;
pub(crate) mod finding;
mod overrides;
pub(crate) mod profile;

use std::time::Duration;

use self::edition::Edition;
use crate::message::codec::Limits;

/// The configuration of a node. The defaults suit a small service.
///
/// ```
/// # use convoke_core::{App, Config};
/// # use std::time::Duration;
/// let mut config = Config::default();
/// config.request_timeout = Duration::from_secs(2);
/// let app = App::new("orders").config(config);
/// ```
#[derive(Debug, Clone, serde::Deserialize)]
#[serde(from = "overrides::ConfigTable")]
#[non_exhaustive]
pub struct Config {
    /// The environment or tenant, used as the first token of every subject. It may contain letters, digits,
    /// `-` and `_`. Default: `convoke`.
    pub namespace: String,
    /// The timeout of calls that do not set one with `.timeout(..)`. Default: 10 s.
    pub request_timeout: Duration,
    /// The maximum duration of one handler attempt. The caller's deadline can shorten it. Default: 30 s.
    pub handler_timeout: Duration,
    /// The maximum number of concurrent executions of each handler. At least 1. Default: 256.
    pub concurrency: usize,
    /// The maximum number of queued requests per handler. Further requests fail with `Overloaded`.
    /// Default: 1024.
    pub queue_max: usize,
    /// The maximum number of in-flight messages on this node. It applies separately to the node's own events,
    /// each group's events, and each type of enqueued command. One sixteenth of it is reserved for each event
    /// handler. At least 1. Default: 256.
    pub in_flight_max: usize,
    /// The maximum total size of the events that wait for their key or their handler while later events pass
    /// them. It applies separately to the node's own events and each group's events. An event counts for at
    /// least 4 KiB. With 0, waiting events count toward `in_flight_max`. Default: 64 MiB.
    pub waiting_bytes_max: usize,
    /// How long a claim stays valid without renewal. It is renewed after a third of this time. If a node
    /// dies, another node takes over its work after this time and the broker's `ack_wait` (in
    /// `nats::Config`). Default: 4 s.
    pub lease: Duration,
    /// How long the outcomes of idempotent commands are kept. Default: 24 h.
    pub retention: Duration,
    /// The number of failed attempts after which an event or enqueued command is dead-lettered. At least 1.
    /// Default: 5.
    pub attempts_max: u32,
    /// The delay after the first failed attempt. It doubles after each attempt, and jitter shortens it by up
    /// to half. Default: 200 ms.
    pub backoff: Duration,
    /// The maximum delay between attempts. Default: 30 s. In edition 2027, delays grow to five minutes in an outage
    /// unless you change this or `backoff`.
    pub backoff_max: Duration,
    /// How long an event or enqueued command may go without progress while it waits for an unavailable
    /// dependency or postpones itself with `Failure::later`. After that it is dead-lettered. Default: 24 h.
    pub patience: Duration,
    /// How long `send` waits for one attempt of an idempotent command before it retries with the same key. If
    /// the retry budget is empty, it keeps waiting instead. Default: 3 s.
    pub attempt_timeout: Duration,
    /// How long a request for the leader waits if there is no leader, for example during an election. The
    /// request's deadline can shorten it. Default: 2 s.
    pub leader_wait: Duration,
    /// The timeout of a request that is forwarded to the leader. The request's deadline can shorten it.
    /// Default: 30 s.
    pub forward_timeout: Duration,
    /// How long a graceful shutdown waits for in-flight work. Default: 10 s, or 25 s in edition 2027.
    pub leave_timeout: Duration,
    /// The maximum number of messages in the service's outbox while the broker is unavailable. At this limit,
    /// handlers that stage messages accept no new work. At least 1. Default: 100,000.
    pub outbox_max: usize,
    /// How often a node checks the outbox for messages left by other nodes. At least 10 ms. Default: 2 s.
    pub outbox_sweep: Duration,
    /// The limits on decoded payloads.
    pub limits: Limits,
    /// The edition whose defaults have been applied.
    pub(crate) edition: Edition,
    /// The keys that a file or a variable has set. `None` for a configuration that was built in code.
    pub(crate) keys_set: Option<Vec<&'static str>>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            namespace: "convoke".to_owned(),
            request_timeout: Duration::from_secs(10),
            handler_timeout: Duration::from_secs(30),
            concurrency: 256,
            queue_max: 1024,
            in_flight_max: 256,
            waiting_bytes_max: 64 * 1024 * 1024,
            lease: Duration::from_secs(4),
            retention: Duration::from_hours(24),
            attempts_max: 5,
            backoff: Duration::from_millis(200),
            backoff_max: Duration::from_secs(30),
            patience: Duration::from_hours(24),
            attempt_timeout: Duration::from_secs(3),
            leader_wait: Duration::from_secs(2),
            forward_timeout: Duration::from_secs(30),
            leave_timeout: Duration::from_secs(10),
            outbox_max: 100_000,
            outbox_sweep: Duration::from_secs(2),
            limits: Limits::default(),
            edition: Edition::Original,
            keys_set: None,
        }
    }
}

impl Config {
    /// The problems of the configuration, each as a sentence.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut check = |ok: bool, text: &str| {
            if !ok {
                problems.push(format!("configuration: {text}"));
            }
        };
        check(is_name(&self.namespace), "`namespace` must be 1 to 64 letters, digits, `-` and `_`");
        check(self.concurrency >= 1, "`concurrency` must be at least 1");
        check(self.in_flight_max >= 1, "`in_flight_max` must be at least 1");
        check(self.attempts_max >= 1, "`attempts_max` must be at least 1");
        check(self.lease >= Duration::from_millis(100), "`lease` must be at least 100 ms");
        check(self.outbox_max >= 1, "`outbox_max` must be at least 1");
        check(self.outbox_sweep >= Duration::from_millis(10), "`outbox_sweep` must be at least 10 ms");
        check(!self.request_timeout.is_zero(), "`request_timeout` must be greater than zero");
        check(!self.attempt_timeout.is_zero(), "`attempt_timeout` must be greater than zero");
        check(!self.forward_timeout.is_zero(), "`forward_timeout` must be greater than zero");
        check(!self.handler_timeout.is_zero(), "`handler_timeout` must be greater than zero");
        problems
    }
}

/// Returns `true` if a text can be a token of subjects and consumer names.
pub(crate) fn is_name(text: &str) -> bool {
    let fits = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
    (1..=64).contains(&text.len()) && text.bytes().all(fits)
}
