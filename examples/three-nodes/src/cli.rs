//! The command line.
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Parser;
use convoke::backend::text::escaped;
use convoke_cluster::{Config, NodeId};
use convoke_telemetry::LogFormat;

/// Where HTTP is served without `--port`: this and the node's number.
const PORT_BASE: u16 = 8080;
/// Where health is told without `--health-port`: this and the node's number.
const HEALTH_PORT_BASE: u16 = 10_000;

/// One node of a replicated key-value store, with an HTTP API and health checks for load balancers.
#[derive(Debug, Clone, Parser)]
#[command(name = "three-nodes-embedded", version)]
pub struct Cli {
    /// The cluster's configuration file, TOML, YAML or JSON, such as `config/n1`. The extension is optional.
    /// Without a file, variables such as `Cluster__LocalNodeEndpoint` configure the cluster.
    #[arg(long, value_name = "FILE", env = "CONFIG_PATH")]
    pub config_path: Option<PathBuf>,
    /// The node's name in this program's output. [default: `node` and its ID]
    #[arg(long, value_name = "NAME", env = "CONVOKE_NODE")]
    pub node: Option<String>,
    /// The address of the key-value API, unless `--port` is set.
    #[arg(long, value_name = "HOST:PORT", env = "CONVOKE_LISTEN", value_parser = listen)]
    pub listen: Option<String>,
    /// The port of the key-value API. 0 picks a free port. [default: 8080 plus the node's ID]
    #[arg(long, env = "PORT")]
    pub port: Option<u16>,
    /// The port of `/primary`, `/replica` and `/health`. 0 picks a free port. [default: 10000 plus the node's ID]
    #[arg(long, env = "HEALTH_PORT")]
    pub health_port: Option<u16>,
    /// The Raft port. Overrides the port of `listen_address`.
    #[arg(long, env = "RAFT_PORT")]
    pub raft_port: Option<u16>,
    /// The address of both HTTP ports. 0.0.0.0 exposes the API, which has no authentication, on all networks.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1", env = "HOST")]
    pub host: String,
    /// The directory for the log and snapshots, unless the configuration sets one. [default: db/ and the node's ID]
    #[arg(long, value_name = "DIRECTORY", env = "DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// How long to keep serving after a stop signal, while `/primary` and `/replica` report not ready.
    #[arg(long, value_name = "DURATION", default_value = "500ms", env = "DRAIN_DELAY", value_parser = duration)]
    pub drain_delay: Duration,
    /// The log filter, such as `info` or `warn,convoke_cluster=debug`.
    #[arg(long, value_name = "FILTER", default_value = "info,openraft=error", env = "RUST_LOG")]
    pub log: String,
    /// The log format: `text` or `json`.
    #[arg(long, default_value_t, env = "LOG_FORMAT")]
    pub log_format: LogFormat,
}

impl Cli {
    /// The configuration of the cluster, with what variables such as `CONVOKE_CLUSTER__NODE_ID` and the flags say.
    ///
    /// # Errors
    /// What is wrong with it, and where.
    pub fn config(&self) -> Result<Config, String> {
        let mut config = match &self.config_path {
            Some(file) => Config::from_file_and_env(file)
                .map_err(|error| format!("--config-path {}: {error}", escaped(&file.to_string_lossy()))),
            None => Config::from_env().map_err(|error| format!("without --config-path: {error}")),
        }?;
        // An endpoint that is written as a URL is this program's Raft port too. Its HTTP ports are separate.
        if std::mem::take(&mut config.upgraded) {
            config.http = None;
            config.founders.values_mut().for_each(|member| member.http = None);
        }
        if let Some(port) = self.raft_port {
            let host = config.listen.rsplit_once(':').map_or("0.0.0.0", |(host, _)| host);
            let listen = format!("{host}:{port}");
            if config.founders.values().any(|member| member.raft == config.listen) {
                config.advertise.get_or_insert_with(|| listen.clone());
            }
            config.listen = listen;
        }
        if config.path.is_none() {
            let node = config.node_id.unwrap_or_default();
            config.path =
                Some(self.data_dir.clone().unwrap_or_else(|| Path::new("db").join(node.to_string())));
        }
        Ok(config)
    }

    /// Where the key-value store is served.
    #[must_use]
    pub fn api_address(&self, node: Option<NodeId>) -> String {
        let listen = self.listen.clone().filter(|_| self.port.is_none());
        listen.unwrap_or_else(|| self.address(self.port, PORT_BASE, node))
    }

    /// Where health is told.
    #[must_use]
    pub fn health_address(&self, node: Option<NodeId>) -> String {
        self.address(self.health_port, HEALTH_PORT_BASE, node)
    }

    fn address(&self, port: Option<u16>, base: u16, node: Option<NodeId>) -> String {
        let of_the_node = || base.saturating_add(u16::try_from(node.unwrap_or_default()).unwrap_or_default());
        let (host, port) = (self.host.trim().trim_matches(['[', ']']), port.unwrap_or_else(of_the_node));
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

fn listen(text: &str) -> Result<String, String> {
    convoke::backend::address::listen(text, &format!("127.0.0.1:{PORT_BASE}"))
}

fn duration(text: &str) -> Result<Duration, String> {
    convoke::backend::duration::parse(text).ok_or_else(|| "write it like 500ms or 2s".to_owned())
}
