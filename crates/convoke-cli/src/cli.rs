//! The command line.
mod command_line;
pub(crate) mod database;
pub(crate) mod dead;
pub(crate) mod describe;
mod erase;
mod group;
mod history;
mod jobs;
mod messages;
mod migrate;
mod pause;
mod projection;
mod store;

use std::{num::NonZeroU32, path::PathBuf, sync::LazyLock};

use clap::{Args, Parser, Subcommand, ValueEnum};
use convoke_core::{Profile, backend::format::STORAGE_FORMAT};
use uuid::Uuid;

pub(crate) use command_line::{Action, ExtraCommand};
pub use command_line::{CommandLine, PruneFlags};
pub use dead::{BulkFlags, DeadCommand, DeadFilter, ListFlags};
pub use describe::{ContractsCommand, ContractsFlags, DescribeFlags, DescriptionSource};
pub(crate) use erase::EraseFlags;
pub(crate) use group::GroupCommand;
pub(crate) use history::HistoryFlags;
pub(crate) use jobs::{EnqueueFlags, JobFlags, JobListFlags, JobsCommand, ScheduleCommand};
pub use messages::{MessageFlags, TIMEOUT_MAX, TailFlags};
pub(crate) use migrate::MigrateFlags;
pub(crate) use pause::{GiveUpFlags, PauseFlags, ResumeFlags};
pub(crate) use projection::{ProjectionCommand, ProjectionFlags};
pub(crate) use store::StoreCommand;

use crate::CommandFailure;
use database::DatabaseFlag;

static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{} (storage format {STORAGE_FORMAT})", env!("CARGO_PKG_VERSION")));

/// Inspects and repairs a running Convoke system, and sends messages to it.
///
/// Exits with status 0 on success, 1 if it failed or found a problem, and 2 on a usage error.
#[derive(Debug, Parser)]
#[command(name = "convoke", version = VERSION.as_str(), propagate_version = true, max_term_width = 100)]
pub struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Run,
    /// The connection and output flags.
    #[command(flatten)]
    pub global: Global,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Run {
    /// Checks that NATS, Redis and the service's database meet the nodes' requirements. Changes nothing.
    ///
    /// Nodes run the same check at startup. They fail to start on an error, and log each warning.
    Doctor(DoctorFlags),
    /// Lists a service's handlers, subjects, streams and consumers. Needs no server.
    ///
    /// The description comes from the service's program: `orders describe --output json | convoke describe`, or
    /// `convoke describe --run orders`.
    Describe(DescribeFlags),
    /// Checks a service's message contracts for breaking changes. Needs no server.
    Contracts {
        /// The subcommand.
        #[command(subcommand)]
        command: ContractsCommand,
    },
    /// Sends a command to a running system, and prints the reply as JSON.
    Send {
        /// The command to send.
        #[command(flatten)]
        message: MessageFlags,
        /// The idempotency key. An idempotent command runs once per key.
        #[arg(long)]
        key: Option<String>,
    },
    /// Sends a query to a running system, and prints the reply as JSON.
    Query(MessageFlags),
    /// Publishes an event, and prints its ID.
    Publish {
        /// The event to publish.
        #[command(flatten)]
        message: MessageFlags,
        /// The ordering key. Events with the same key are handled in order.
        #[arg(long)]
        key: Option<String>,
    },
    /// Shows events as they are published, until Ctrl-C.
    ///
    /// With `--output json`, each event is one line of JSON.
    Tail(TailFlags),
    /// Lists the running nodes with their uptime, handlers and throughput. Takes two seconds.
    Nodes {
        /// Shows this service only.
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
    },
    /// Like `nodes`, but refreshes every second until Ctrl-C. With `--output json`, each refresh is one line.
    Top {
        /// Shows this service only.
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
    },
    /// Shows a message's history: the handlers that ran for it and for every message that it caused.
    #[command(visible_alias = "history")]
    Way {
        /// The ID of the message, as shown in the logs, or of any message that it caused.
        id: Uuid,
    },
    /// Lists, shows, replays and drops dead letters.
    Dead {
        /// The subcommand.
        #[command(subcommand)]
        command: DeadCommand,
    },
    /// Prints the schema of Convoke's tables in a service's database.
    Sql {
        /// The subcommand.
        #[command(subcommand)]
        command: SqlCommand,
    },
    /// Inspects a service's outbox in Redis or SQL, and retries quarantined messages.
    Outbox {
        /// The subcommand.
        #[command(subcommand)]
        command: OutboxCommand,
    },
}

/// The subcommands of `sql`.
#[derive(Debug, Subcommand)]
pub enum SqlCommand {
    /// Prints the statements that create the tables, for use in your migrations. Needs no server.
    Schema {
        /// The SQL dialect.
        #[arg(long, value_enum)]
        database: SqlDialect,
    },
}

/// A supported SQL database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SqlDialect {
    /// Postgres 14 or newer.
    Postgres,
    /// SQLite.
    Sqlite,
}

impl SqlDialect {
    /// Returns the statements that create Convoke's tables.
    #[must_use]
    pub fn schema(self) -> &'static str {
        match self {
            Self::Postgres => convoke_sql::Stores::<convoke_sql::sqlx::Postgres>::schema(),
            Self::Sqlite => convoke_sql::Stores::<convoke_sql::sqlx::Sqlite>::schema(),
        }
    }
}

/// The subcommands of `outbox`.
#[derive(Debug, Subcommand)]
pub enum OutboxCommand {
    /// Counts the outbox's messages, and lists those that were quarantined because the broker rejected them permanently.
    List(OutboxList),
    /// Requeues quarantined messages behind those that are already waiting.
    Retry(OutboxRetry),
}

/// The flags that select an outbox.
#[derive(Debug, Clone, Default, Args)]
pub struct OutboxFlags {
    /// The service that owns the outbox.
    #[arg(long, value_name = "NAME")]
    pub service: String,
    /// The database, if the outbox is not in Redis.
    #[command(flatten)]
    pub database: DatabaseFlag,
}

/// The flags of `outbox list`.
#[derive(Debug, Clone, Args)]
pub struct OutboxList {
    /// The outbox.
    #[command(flatten)]
    pub of: OutboxFlags,
    /// Lists waiting messages instead of quarantined ones.
    #[arg(long)]
    pub waiting: bool,
    /// The maximum number to list, up to 1000.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = dead::limit)]
    pub limit: usize,
    /// Starts after this position, as shown at the end of the previous page.
    #[arg(long, value_name = "POSITION")]
    pub after: Option<String>,
}

/// The flags of `outbox retry`.
#[derive(Debug, Clone, Default, Args)]
pub struct OutboxRetry {
    /// The messages' positions, as shown by `list`. Default: all quarantined messages, which requires `--yes`.
    pub places: Vec<String>,
    /// The outbox.
    #[command(flatten)]
    pub of: OutboxFlags,
    /// Counts the messages without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// The maximum number of messages per second.
    #[arg(long, value_name = "N")]
    pub rate: Option<NonZeroU32>,
    /// Confirms that you mean all quarantined messages.
    #[arg(long)]
    pub yes: bool,
}

impl OutboxRetry {
    /// # Errors
    /// When it is about all of them, and nobody said `--yes`.
    pub(crate) fn check(&self) -> Result<(), CommandFailure> {
        if self.yes || self.dry_run || !self.places.is_empty() {
            return Ok(());
        }
        Err(CommandFailure::usage(
            "this would retry all quarantined messages: list their positions, or confirm with --yes; --dry-run counts them",
        ))
    }
}

impl Run {
    /// A long run stops between two of its steps, and says what was done.
    pub(crate) fn stops_by_itself(&self) -> bool {
        matches!(
            self,
            Self::Dead { command: DeadCommand::Replay(_) | DeadCommand::Drop(_) }
                | Self::Outbox { command: OutboxCommand::Retry(_) }
        )
    }
}

/// The connection and output flags that every command accepts.
#[derive(Debug, Clone, Default, Args)]
pub struct Global {
    /// A TOML, YAML or JSON file with the nodes' `namespace`, `profile`, and `nats`, `stores` and `redis` tables.
    #[arg(long, global = true, value_name = "FILE", env = "CONVOKE_CONFIG")]
    pub config: Option<PathBuf>,
    /// A comma-separated list of NATS servers. [default: nats://127.0.0.1:4222]
    #[arg(long, global = true, value_name = "URL", env = "NATS_URL", hide_env_values = true)]
    pub nats: Option<String>,
    /// A credentials file for NATS: a JWT and its seed.
    #[arg(long, global = true, value_name = "FILE", env = "CONVOKE_NATS_CREDS")]
    pub nats_creds: Option<PathBuf>,
    /// The NATS user.
    #[arg(long, global = true, value_name = "NAME", env = "CONVOKE_NATS_USER")]
    pub nats_user: Option<String>,
    /// The NATS password. Prefer the environment variable.
    #[arg(
        long,
        global = true,
        value_name = "PASSWORD",
        env = "CONVOKE_NATS_PASSWORD",
        hide_env_values = true
    )]
    pub nats_password: Option<String>,
    /// The subject prefix on which the user may receive replies, such as `_INBOX.convoke.orders`. [default: _INBOX]
    #[arg(long, global = true, value_name = "SUBJECT", env = "CONVOKE_NATS_INBOX_PREFIX")]
    pub nats_inbox_prefix: Option<String>,
    /// The CA certificate (PEM) for NATS. Servers without TLS are rejected.
    #[arg(long, global = true, value_name = "FILE", env = "CONVOKE_NATS_CA")]
    pub nats_ca: Option<PathBuf>,
    /// The Redis URL, if the nodes use Redis.
    #[arg(long, global = true, value_name = "URL", env = "REDIS_URL", hide_env_values = true)]
    pub redis: Option<String>,
    /// The CA certificate (PEM) for Redis.
    #[arg(long, global = true, value_name = "FILE", env = "CONVOKE_REDIS_CA")]
    pub redis_ca: Option<PathBuf>,
    /// Environment or tenant. [default: convoke]
    #[arg(long, global = true, value_name = "NAME", env = "CONVOKE_NAMESPACE")]
    pub namespace: Option<String>,
    /// The durability profile that the servers must meet. [default: fast]
    #[arg(long, global = true, value_name = "fast|ha|strict", env = "CONVOKE_PROFILE")]
    pub profile: Option<Profile>,
    /// The output format.
    #[arg(long, global = true, value_enum, default_value_t, env = "CONVOKE_OUTPUT")]
    pub output: Output,
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON value.
    Json,
}

/// The flags of `doctor`.
#[derive(Debug, Clone, Default, Args)]
pub struct DoctorFlags {
    /// Declares that every server syncs to disk before it acknowledges, for servers where a client cannot check this.
    #[arg(long)]
    pub fsync_confirmed: bool,
    /// A database to check as well.
    #[command(flatten)]
    pub database: DatabaseFlag,
}
