//! The command line.
use std::{ffi::OsStr, fmt, path::PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Parser, ValueEnum, value_parser};
use convoke::{Profile, config_file::Variables};
use convoke_telemetry::LogFormat;

use crate::settings::Role;

/// A distributed order system. Commands run on one node, events reach all nodes, and any node serves queries.
///
/// Without a command, three nodes run in this process. No server is needed.
#[derive(Debug, Parser)]
#[command(name = "orders", version, propagate_version = true)]
pub struct Cli {
    /// What to run. Default: `demo`.
    #[command(subcommand)]
    pub command: Option<Run>,
    /// Without a command: runs one node of a local three-node cluster, like `orders node --cluster`.
    #[command(flatten)]
    pub seed: ClusterNodeFlags,
    /// Without a command: stores the orders in this SQLite file, like `orders demo --data`.
    #[arg(long, value_name = "FILE", conflicts_with = "cluster")]
    pub data: Option<PathBuf>,
    /// The log format: `text` or `json`.
    #[arg(long, global = true, default_value_t, env = "ORDERS_LOG_FORMAT")]
    pub log_format: LogFormat,
    /// The log filter, such as `info` or `warn,orders=debug`.
    #[arg(
        long,
        global = true,
        default_value = "info,async_nats=warn,openraft=error",
        env = "ORDERS_LOG",
        value_name = "FILTER"
    )]
    pub log: String,
}

/// What to run.
#[derive(Debug, Parser)]
pub enum Run {
    /// Runs three nodes in this process. Needs no server.
    Demo(DemoFlags),
    /// Runs one node on NATS, optionally with Redis or Postgres.
    ///
    /// Flags override environment variables, which override the configuration file, which overrides the defaults.
    /// Each `ORDERS_` variable also has its standard name, such as `CONVOKE_NODE`.
    Node(Box<NodeFlags>),
    /// Describes the service's handlers. Needs no server.
    Describe(DescribeFlags),
}

/// One node of a cluster on this machine, in short.
#[derive(Debug, Clone, Default, Args)]
pub struct ClusterNodeFlags {
    /// Runs one node of a local three-node cluster: node0, node1 and node2, on consecutive ports.
    #[arg(long)]
    pub cluster: bool,
    /// The HTTP port on 127.0.0.1. The Raft port is 1000 higher.
    #[arg(long, value_name = "PORT", requires = "cluster", value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// The node's id: node0, node1 or node2.
    #[arg(long, value_name = "ID", requires = "cluster", requires = "port")]
    pub node_id: Option<String>,
    /// How fast a leader failure is detected. Slower presets are more stable on busy machines. [default: default]
    #[arg(long, value_name = "lan-fast|default|wan", env = "ORDERS_CLUSTER_PRESET")]
    pub cluster_preset: Option<String>,
}

impl Cli {
    /// Returns what a command line without a command runs.
    ///
    /// # Errors
    /// Returns an error if a variable of that command is invalid.
    pub fn implied(&self, variables: &Variables) -> Result<Run, clap::Error> {
        let seed = &self.seed;
        let long: &[_] = if seed.cluster { &["orders", "node", "--cluster"] } else { &["orders", "demo"] };
        let mut run = variables.parse(long)?;
        match &mut run {
            Run::Node(node) => {
                // This form keeps its orders in the cluster, whatever servers the environment names.
                node.values.retain(|(key, _)| !["nats.url", "redis.url", "database.url"].contains(key));
                node.values.extend(seed.node_id.clone().map(|id| ("node", id)));
                node.values.extend(seed.port.map(|port| ("listen", format!("127.0.0.1:{port}"))));
                node.values.extend(seed.cluster_preset.clone().map(|preset| ("cluster.preset", preset)));
            }
            Run::Demo(demo) => demo.data.clone_from(&self.data),
            Run::Describe(_) => {}
        }
        Ok(run)
    }
}

/// Lets Convoke's standard variables stand for the program's own.
#[must_use]
pub fn with_standard_names(variables: Variables) -> Variables {
    variables.alias("CONVOKE_NATS_INBOX_PREFIX", "ORDERS_NATS__INBOX_PREFIX").alias("CONVOKE_", "ORDERS_")
}

/// How the service is described.
#[derive(Debug, Clone, Args)]
pub struct DescribeFlags {
    /// The output format. `convoke describe` reads JSON.
    #[arg(long, value_enum, default_value_t, env = "ORDERS_OUTPUT")]
    pub output: Output,
    /// Environment or tenant.
    #[arg(long, value_name = "NAME", default_value = "convoke", env = "ORDERS_NAMESPACE")]
    pub namespace: String,
    /// Includes the handlers that only cluster nodes have.
    #[arg(long, env = "ORDERS_CLUSTER")]
    pub cluster: bool,
}

/// How results look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    #[default]
    Text,
    /// JSON.
    Json,
}

/// Three nodes in one process.
#[derive(Debug, Clone, Args)]
pub struct DemoFlags {
    /// The first of three consecutive HTTP ports on 127.0.0.1. 0 picks free ports.
    #[arg(long, default_value_t = 5001, env = "ORDERS_PORT", value_parser = clap::value_parser!(u16).range(..=65533))]
    pub port: u16,
    /// Stores the orders in this SQLite file, creating it if needed. Without it, orders are lost on exit.
    #[arg(long, value_name = "FILE")]
    pub data: Option<PathBuf>,
}

impl Default for DemoFlags {
    fn default() -> Self {
        Self { port: 5001, data: None }
    }
}

/// The settings of one node. Omitted flags fall back to the configuration file, then to the defaults.
#[derive(Clone, Default)]
pub struct NodeFlags {
    /// The configuration file.
    pub config: Option<PathBuf>,
    /// The values of the other flags and their variables, by their keys in the file.
    pub values: Vec<(&'static str, String)>,
}

/// A flag of `orders node`: its name, the name of its value, and its key in the file; then its help.
///
/// A flag without a value is a switch.
#[rustfmt::skip]
const FLAGS: [([&str; 3], &str); 34] = [
    (["listen", "ADDRESS", "listen"], "The HTTP listen address. [default: 0.0.0.0:$PORT, or else 127.0.0.1:5001]"),
    (["admin-listen", "ADDRESS", "admin_listen"], "A second address, which then serves /dashboard and /metrics"),
    (["node", "ID", "node"],
        "The node's ID. Keep it across restarts so that the node receives the events it missed. [default: the host name]"),
    (["role", "ROLE", "role"], "The node's role. [default: api]"),
    (["profile", "fast|ha|strict", "profile"],
        "The durability profile for NATS and Redis. `ha` and `strict` need three replicas. [default: fast]"),
    (["accept", "NAMES", "accept"],
        "A comma-separated list of findings that must not fail the startup, such as redis.appendonly"),
    (["namespace", "NAME", "namespace"],
        "The environment or tenant. Nodes see only nodes in the same namespace. [default: convoke]"),
    (["nats", "URL", "nats.url"], "A comma-separated list of NATS servers. [default: nats://127.0.0.1:4222]"),
    (["nats-creds", "FILE", "nats.creds"], "A credentials file for NATS: a JWT and its seed"),
    (["nats-user", "NAME", "nats.user"], "The NATS user"),
    (["nats-password", "PASSWORD", "nats.password"], "The NATS password. Prefer the environment variable"),
    (["nats-ca", "FILE", "nats.ca"], "The CA certificate (PEM) for NATS. Servers without TLS are rejected"),
    (["nats-tls-first", "", "nats.tls_first"], "Starts with the TLS handshake, for a NATS server with `handshake_first`"),
    (["nats-domain", "NAME", "nats.domain"], "The JetStream domain, if --nats names a leaf node"),
    (["nats-storage-max", "SIZE", "nats.storage_max"], "The JetStream storage that Convoke may reserve, such as 2GiB"),
    (["nats-replicas", "N", "nats.replicas"], "The number of NATS replicas: 1, 3 or 5. [default: set by the profile]"),
    (["redis", "URL", "redis.url"], "The Redis URL. Redis then stores orders and idempotency records instead of NATS"),
    (["redis-ca", "FILE", "redis.ca"], "The CA certificate (PEM) for Redis"),
    (["database", "URL", "database.url"],
        "The Postgres URL. Postgres then stores orders and idempotency records in one transaction"),
    (["tls-cert", "FILE", "http.tls_cert"], "Serves HTTPS with this certificate chain (PEM)"),
    (["tls-key", "FILE", "http.tls_key"], "The private key of the certificate (PEM)"),
    (["bearer-token", "TOKEN", "http.bearer_token"],
        "Requires this bearer token from callers. Prefer the environment variable"),
    (["bearer-token-file", "FILE", "http.bearer_token_file"], "Requires one of the bearer tokens in this file, one per line"),
    (["dashboard-token", "TOKEN", "http.dashboard_token"],
        "The token for viewing, replaying and dropping dead letters on the dashboard"),
    (["rate-limit", "N", "http.rate_limit"], "The rate limit per client, in requests per second"),
    (["trusted-proxies", "ADDRESS|NETWORK,..", "http.trusted_proxies"],
        "The proxies whose `X-Forwarded-For` header is trusted to identify the client"),
    (["drain-delay", "DURATION", "http.drain_delay"],
        "How long to keep serving after a stop signal, while /readyz reports not ready. [default: 1s]"),
    (["cluster", "", "cluster.enabled"],
        "Joins a Raft cluster. Without --nats, the cluster stores the orders and events stay on their node"),
    (["raft-port", "PORT", "cluster.raft_port"], "This node's Raft port. [default: from --peers]"),
    (["peers", "NAME=HOST:RAFT_PORT:HTTP_PORT,..", "cluster.peers"],
        "A comma-separated list of all cluster nodes, including this one. [default: local node0, node1 and node2]"),
    (["raft-state", "DIR", "cluster.state"],
        "The directory for the Raft log. Each node uses a subdirectory with its name. [default: raft-state]"),
    (["cluster-preset", "lan-fast|default|wan", "cluster.preset"],
        "How fast a leader failure is detected. Slower presets are more stable on busy machines. [default: default]"),
    (["cluster-secret", "SECRET", "cluster.secret"], "The cluster's shared secret. Prefer the environment variable"),
    (["effects-url", "URL", "effects_url"], "Reports each effect by `POST <URL>/effect?kind=..&id=..&node=..`"),
];

fn flag([long, value, key]: [&'static str; 3], help: &'static str) -> Arg {
    let variable = match long {
        "nats" | "redis" | "database" => format!("{long}_URL"),
        _ => format!("ORDERS_{long}"),
    };
    let variable: &'static str = variable.to_uppercase().replace('-', "_").leak(); // clap wants it static
    let flag = Arg::new(key).long(long).env(variable).hide_env_values(true).help(help);
    if value.is_empty() {
        return flag.action(ArgAction::SetTrue);
    }
    let flag = flag.value_name(value);
    match long {
        "role" => flag.value_parser(value_parser!(Role)),
        "profile" => flag.value_parser(value_parser!(Profile)),
        "accept" => flag.action(ArgAction::Append),
        "nats-replicas" | "rate-limit" | "raft-port" => flag.value_parser(value_parser!(u32)),
        _ => flag,
    }
}

impl NodeFlags {
    /// Creates flags from keys and values.
    #[must_use]
    pub fn of(values: &[(&'static str, &str)]) -> Self {
        Self { config: None, values: values.iter().map(|&(key, value)| (key, value.to_owned())).collect() }
    }
}

impl Args for NodeFlags {
    fn augment_args(command: Command) -> Command {
        let config = flag(
            ["config", "FILE", "config"],
            "A TOML, YAML or JSON file with settings; the README lists its keys",
        );
        command
            .arg(config.value_parser(value_parser!(PathBuf)))
            .args(FLAGS.map(|(names, help)| flag(names, help)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for NodeFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = FLAGS.iter().filter_map(|&([_, value, key], _)| {
            let texts: Vec<_> = matches.get_raw(key)?.map(OsStr::to_string_lossy).collect();
            (!value.is_empty() || matches.get_flag(key)).then(|| (key, texts.join(",")))
        });
        Ok(Self { config: matches.get_one("config").cloned(), values: values.collect() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|flags| *self = flags)
    }
}

impl fmt::Debug for NodeFlags {
    /// Leaves out the values, some of which are secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.iter().map(|(key, _)| key)).finish()
    }
}
