//! The flags of `convoke migrate`.
use std::path::PathBuf;

use clap::Args;

/// The data that `convoke migrate` converts.
#[derive(Debug, Clone, Args)]
pub(crate) struct MigrateFlags {
    /// Converts this Raft node's data folder instead of NATS and Redis. Needs no server. May be repeated.
    #[arg(long, value_name = "DIR")]
    pub(crate) raft: Vec<PathBuf>,
    /// Lists the steps, and changes nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The ordering key of parked messages, if it is not a value in their payload. May be repeated.
    #[arg(long, value_name = "KEY", conflicts_with = "raft")]
    pub(crate) parked_key: Vec<String>,
    /// Confirms that the other clients of Redis do not use this key prefix.
    #[arg(long, conflicts_with = "raft")]
    pub(crate) shared_redis: bool,
}
