//! The flags of `describe` and `contracts`.
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

/// The service that is described.
#[derive(Debug, Clone, Default, Args)]
pub struct DescriptionSource {
    /// A file with the service's JSON description. Default: `-`, standard input.
    #[arg(value_name = "FILE", conflicts_with = "run")]
    pub file: Option<PathBuf>,
    /// The service's program, which is run with `describe --output json`.
    #[arg(long, value_name = "PROGRAM")]
    pub run: Option<String>,
    /// Arguments to pass to the program instead of `describe --output json`.
    #[arg(last = true, requires = "run", value_name = "ARGUMENT")]
    pub arguments: Vec<String>,
}

/// The service that is described, and the format.
#[derive(Debug, Clone, Default, Args)]
pub struct DescribeFlags {
    /// The service.
    #[command(flatten)]
    pub source: DescriptionSource,
    /// The format. AsyncAPI 3.1 is always JSON, regardless of `--output`.
    #[arg(long, value_enum, default_value_t)]
    pub format: DescriptionFormat,
}

/// The output format of a description.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum DescriptionFormat {
    /// Handlers, subjects, streams and consumers; as a table or as JSON.
    #[default]
    Convoke,
    /// AsyncAPI 3.1 as JSON, for clients in other languages.
    Asyncapi,
    /// The `permissions` block for the nodes' user in the `nats-server` configuration.
    NatsPermissions,
}

/// The subcommands of `contracts`.
#[derive(Debug, Subcommand)]
pub enum ContractsCommand {
    /// Checks for breaking changes, and prints one line for each.
    ///
    /// A change is breaking if it affects senders of the service's commands and queries, or readers of its replies and events.
    Check(ContractsFlags),
}

/// The service whose contracts are checked, and the file that keeps them.
#[derive(Debug, Clone, Default, Args)]
pub struct ContractsFlags {
    /// The service as it is now.
    #[command(flatten)]
    pub source: DescriptionSource,
    /// The contracts file in the service's repository.
    #[arg(long, value_name = "FILE", default_value = "contracts.json")]
    pub contracts: PathBuf,
    /// Accepts the current contracts and writes them to the file.
    #[arg(long)]
    pub write: bool,
}
