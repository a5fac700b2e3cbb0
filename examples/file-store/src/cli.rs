//! The command line. Other file stores call some of the options otherwise: those names work as well.
use std::{path::PathBuf, time::Duration};

use clap::Parser;
use convoke_telemetry::LogFormat;

/// One node of a file store. Each node has every file, and any of them serves it.
#[derive(Debug, Clone, Parser)]
#[command(name = "file-store", version)]
pub struct Args {
    /// This node's address, as listed in `--peers`.
    #[arg(long, alias = "urls", value_name = "HOST:PORT", default_value = "127.0.0.1:3262", value_parser = address)]
    pub listen: String,
    /// The directory for this node's files and state. [default: data/ and the port]
    #[arg(long, alias = "fileStorage:rootPath", value_name = "FOLDER")]
    pub root: Option<PathBuf>,
    /// The addresses of all nodes, including this one, in any order. Use the same list on every node.
    #[arg(
        long,
        value_name = "HOST:PORT,..",
        value_delimiter = ',',
        default_value = "127.0.0.1:3262,127.0.0.1:3263,127.0.0.1:3264",
        value_parser = address
    )]
    pub peers: Vec<String>,
    /// How often the node checks for missing, damaged or orphaned files.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    pub heal_interval: Duration,
    /// The nodes' shared secret, at least 16 characters. Required if the nodes run on different machines.
    #[arg(long, env = "CLUSTER_SECRET", hide_env_values = true)]
    pub secret: Option<String>,
    /// The disk space to keep free.
    #[arg(long, value_name = "BYTES", default_value = "64MiB", value_parser = byte_count)]
    pub disk_free_min: u64,
    /// The log filter, such as `info` or `warn,convoke_cluster=debug`.
    #[arg(
        long,
        value_name = "FILTER",
        default_value = "info,openraft=error,opentelemetry=warn",
        env = "RUST_LOG"
    )]
    pub log: String,
    /// The log format: `text` or `json`.
    #[arg(long, default_value_t, env = "LOG_FORMAT")]
    pub log_format: LogFormat,
    /// The cluster port. It must match the port of `--listen`.
    #[arg(long = "cluster:port", hide = true)]
    pub cluster_port: Option<u16>,
}

/// Reads `host:port`, or the URL of a server there.
fn address(text: &str) -> Result<String, String> {
    let address = text.trim().trim_start_matches("http://").trim_end_matches('/');
    let parts = address.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains('/'));
    match parts.and_then(|(_, port)| port.parse::<u16>().ok()) {
        Some(1..) => Ok(address.to_owned()),
        _ => Err("write it like 127.0.0.1:3262".to_owned()),
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    let duration = convoke::backend::duration::parse(text).filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| "write it like 30s or 5m".to_owned())
}

fn byte_count(text: &str) -> Result<u64, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit = match unit {
        "" => Some(1_u64),
        "KiB" => Some(1 << 10),
        "MiB" => Some(1 << 20),
        "GiB" => Some(1 << 30),
        _ => None,
    };
    let bytes = unit.and_then(|unit| number.parse::<u64>().ok()?.checked_mul(unit));
    bytes.ok_or_else(|| "write it like 64MiB or 10GiB".to_owned())
}
