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
}
