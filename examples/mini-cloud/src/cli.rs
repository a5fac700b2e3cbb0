//! The command lines of both programs.
use std::{ffi::OsString, path::PathBuf};

use clap::{Parser, Subcommand, ValueEnum};
use convoke::config_file::{SecretText, Variables};
use convoke_telemetry::LogFormat;

/// One node of a distributed key-value service.
#[derive(Debug, Clone, Parser)]
#[command(name = "node", version)]
pub struct NodeArgs {
    /// The node's configuration, such as `configs/node1.yaml`.
    #[arg(long, value_name = "FILE", env = "CONVOKE_CONFIG")]
    pub config: PathBuf,
    /// Bootstraps a new cluster from this node's state. Use it if the majority is permanently lost. Data that only other nodes
    /// had is lost.
    #[arg(long)]
    pub recover: bool,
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
}

/// A client for the distributed key-value service.
///
/// Exit codes: 0 success, 1 failure, 2 usage error, 3 no such key, 4 not authorised, 5 no leader or no server, 6 condition not
/// met.
#[derive(Debug, Clone, Parser)]
#[command(name = "cloudctl", version)]
pub struct ControlArgs {
    /// The URL of any node.
    #[arg(long, global = true, value_name = "URL", default_value = "http://127.0.0.1:9001")]
    pub server: SecretText,
    /// The token that writes need.
    #[arg(long, global = true, env = "AUTH_TOKEN", hide_env_values = true)]
    pub token: Option<SecretText>,
    /// The output format.
    #[arg(long, global = true, value_enum, default_value_t)]
    pub output: Output,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    #[default]
    Text,
    /// The node's JSON response.
    Json,
}

/// What `cloudctl` does.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Sets a value. `-` reads it from standard input.
    Put {
        /// The key.
        key: String,
        /// The value, or `-`.
        value: OsString,
    },
    /// Prints only the value of a key.
    Get {
        /// The key.
        key: String,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: String,
    },
    /// Lists keys, with the sizes of their values.
    List {
        /// The key prefix.
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Lists the members of the cluster.
    Members,
    /// Shows the node's current status.
    Status,
    /// Adds a node to the cluster.
    Join {
        /// The node's name.
        node_id: String,
        /// The node's Raft address, as `host:port`.
        raft_addr: String,
    },
    /// Removes a node from the cluster.
    Remove {
        /// The node's name.
        node_id: String,
    },
    /// Prints each change to the keys, until interrupted.
    Watch {
        /// The key prefix.
        #[arg(default_value = "")]
        prefix: String,
    },
}

/// Parses the arguments of this process, or exits. Options with one dash, such as `-config`, are those with two; what
/// stands behind `--` stays as it is.
pub fn parse<P: Parser>(variables: &Variables) -> P {
    let mut options = true;
    let arguments = std::env::args_os().map(|argument| {
        options &= argument != "--";
        match argument.to_str().and_then(|text| text.strip_prefix('-')).filter(|_| options) {
            Some(name) if name.starts_with(|first: char| first.is_ascii_alphabetic()) && name.len() > 1 => {
                format!("--{name}").into()
            }
            _ => argument,
        }
    });
    variables.parse(arguments).unwrap_or_else(|error| error.exit())
}
