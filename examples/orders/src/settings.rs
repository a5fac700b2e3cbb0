//! The settings of one node: Convoke's, and those of the order system, from one file and one set of flags.
use std::path::PathBuf;

use convoke::config_file::{Reader, SecretText, Variables};
use serde::Deserialize;

use crate::{app::SERVICE, cli::NodeFlags, cluster::Peer};

/// The keys that are not Convoke's.
const OWN_KEYS: [&str; 7] = [
    "role",
    "effects_url",
    "cluster",
    "http.bearer_token",
    "http.bearer_token_file",
    "http.rate_limit",
    "http.trusted_proxies",
];

/// Short names for Convoke's keys.
const ALIASES: [(&str, &str); 12] = [
    ("cluster.persistent_state_path", "cluster.state"),
    ("nats.url", "nats.urls"),
    ("nats.creds", "nats.auth.credentials_file"),
    ("nats.user", "nats.auth.user_password.user"),
    ("nats.password", "nats.auth.user_password.password"),
    ("nats.ca", "nats.tls.ca"),
    ("nats.tls_first", "nats.tls.handshake_first"),
    ("redis.connection", "redis.url"),
    ("redis.ca", "redis.tls_ca"),
    ("http.tls_cert", "http.tls.cert_path"),
    ("http.tls_key", "http.tls.key_path"),
    ("http.dashboard_token", "dashboard_token"),
];

/// The defaults that differ from Convoke's.
const DEFAULTS: [(&str, &str); 4] = [
    ("nats.urls", "nats://127.0.0.1:4222"),
    // Longer than a busy disk needs for a sync, and shorter than a caller's attempt.
    ("redis.command_timeout", "2500ms"),
    // With the drain delay of one second, a shutdown takes less than ten.
    ("http.drain_timeout", "4s"),
    ("config.leave_timeout", "3s"),
];

/// All settings of a node.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The settings for `convoke::run`.
    pub service: convoke::Settings,
    /// The settings of the order system.
    pub own: OwnSettings,
}

/// The settings that Convoke does not know. The README describes each key.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OwnSettings {
    /// The routes that the node serves.
    pub role: Role,
    /// The server to which effects are reported.
    pub effects_url: Option<SecretText>,
    pub(crate) http: GuardSettings,
    pub(crate) cluster: ClusterSettings,
}

/// What a node is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Handles messages and serves the HTTP API.
    #[default]
    Api,
    /// Handles messages and serves only health checks over HTTP.
    Worker,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GuardSettings {
    pub(crate) bearer_token: Option<SecretText>,
    pub(crate) bearer_token_file: Option<PathBuf>,
    pub(crate) rate_limit: Option<u32>,
    pub(crate) trusted_proxies: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClusterSettings {
    pub(crate) enabled: bool,
    pub(crate) raft_port: Option<u16>,
    pub(crate) peers: Vec<String>,
    pub(crate) state: Option<PathBuf>,
    pub(crate) preset: Option<String>,
    pub(crate) secret: Option<SecretText>,
    /// Whether NATS carries the messages. Otherwise the cluster stores the orders, and events stay on their node.
    pub(crate) nats: bool,
    /// This node's HTTP address. With `members`, it is an alternative to `peers`.
    pub(crate) local_node_endpoint: Option<String>,
    pub(crate) members: Vec<String>,
    pub(crate) election_timeout: Option<String>,
    pub(crate) heartbeat_interval: Option<String>,
}

impl Settings {
    /// Reads the file, then the variables, then the flags.
    ///
    /// # Errors
    /// Returns a sentence that names the key and its source.
    pub fn load(flags: &NodeFlags, variables: &Variables) -> Result<Self, String> {
        // The other variables belong to flags, and are among their values.
        let reader = Reader::new(&variables.only(|name| name.contains("__"))).prefix("ORDERS_");
        let reader = flags.values.iter().fold(reader, |reader, (key, value)| reader.set(key, Some(value)));
        let on_nats = reader.contains("cluster.enabled") && reader.contains("nats.url");
        Self::read(reader.set("cluster.nats", on_nats.then_some(true)).file(flags.config.as_ref()), variables)
    }

    /// Creates settings from keys and values.
    ///
    /// # Errors
    /// The same as [`load`](Self::load).
    pub fn of(values: &[(&'static str, &str)]) -> Result<Self, String> {
        Self::load(&NodeFlags::of(values), &Variables::default())
    }

    /// Reads the text of a file.
    ///
    /// # Errors
    /// The same as [`load`](Self::load).
    pub fn from_toml(text: &str) -> Result<Self, String> {
        Self::read(Reader::new(&Variables::default()).toml(text), &Variables::default())
    }

    fn read(reader: Reader<convoke::Settings>, variables: &Variables) -> Result<Self, String> {
        if reader.contains("nats.user") != reader.contains("nats.password") {
            return Err(
                "NATS needs both a user and a password: give --nats-user and --nats-password".to_owned()
            );
        }
        if reader.contains("nats.user") && reader.contains("nats.creds") {
            return Err(
                "NATS takes either a credentials file or a user and password; set only one".to_owned()
            );
        }
        if reader.contains("http.tls_cert") != reader.contains("http.tls_key") {
            return Err(
                "HTTPS needs a certificate and its key: give both --tls-cert and --tls-key".to_owned()
            );
        }
        let reader = ALIASES.iter().fold(reader, |reader, (alias, key)| reader.alias(alias, key));
        let reader = DEFAULTS.iter().fold(reader, |reader, (key, value)| reader.fallback(key, Some(value)));
        let (has_redis, has_ca) = (reader.contains("redis.url"), reader.contains("nats.tls.ca"));
        // A reply subject of the service's own, so that only its user needs the permission to read there.
        let inbox = format!("_INBOX.{}.{SERVICE}", reader.get("namespace").as_deref().unwrap_or("convoke"));
        let mut reader =
            reader.fallback("nats.inbox_prefix", Some(inbox)).fallback("nats.tls.require", Some(has_ca));
        let own: OwnSettings = reader.split(&OWN_KEYS).read()?;
        if let Some(endpoint) = own.cluster.local_node_endpoint.as_ref().filter(|_| own.cluster.enabled) {
            let peer = Peer::at(endpoint)?;
            reader = reader.fallback("listen", Some(peer.http_listen())).fallback("node", Some(peer.name));
        }
        let mut service = convoke::Settings::from_reader(reader, variables, "127.0.0.1:5001")?;
        service.redis = service.redis.filter(|_| has_redis);
        Ok(Self { service, own })
    }
}
