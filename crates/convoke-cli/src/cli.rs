//! The command line.
mod command_line;
mod dead;
mod describe;
mod group;
mod messages;

use std::{num::NonZeroU32, path::PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};
use convoke_core::Profile;
use uuid::Uuid;

pub(crate) use command_line::{Action, ExtraCommand};
pub use command_line::{CommandLine, PruneFlags};
pub use dead::{BulkFlags, DeadCommand, DeadFilter, ListFlags};
pub use describe::{ContractsCommand, ContractsFlags, DescribeFlags, DescriptionSource};
pub use group::GroupCommand;
pub use messages::{MessageFlags, TIMEOUT_MAX, TailFlags};

use crate::{CommandFailure, database::DatabaseFlag};

/// Asks a running Convoke system, looks at it, and repairs it.
///
/// Ends with 0 when all is well, 1 when it found something or failed, 2 when it was called wrongly.
#[derive(Debug, Parser)]
#[command(name = "convoke", version, propagate_version = true, max_term_width = 100)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Run,
    /// Where, and how it is told.
    #[command(flatten)]
    pub global: Global,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Run {
    /// Compares NATS, Redis and the service's database with what nodes need. Changes nothing.
    ///
    /// Nodes make the same check at their start: an error ends it, a warning is one line in the log.
    Doctor(DoctorFlags),
    /// Tells what a service handles, and its subjects, streams and consumers. Needs no server.
    ///
    /// The service's own program says what it handles: `orders describe --output json | convoke describe`, or
    /// `convoke describe --run orders`.
    Describe(DescribeFlags),
    /// The contracts of a service: the messages that others exchange with it. Needs no server.
    Contracts {
        /// What to do with them.
        #[command(subcommand)]
        command: ContractsCommand,
    },
    /// Sends a command to a running system, and prints the reply as JSON.
    Send {
        /// What is sent.
        #[command(flatten)]
        message: MessageFlags,
        /// The idempotency key: an idempotent command runs once for each.
        #[arg(long)]
        key: Option<String>,
    },
    /// Asks a running system, and prints the reply as JSON.
    Query(MessageFlags),
    /// Publishes an event for everybody who handles it, and prints its id.
    Publish {
        /// What is published.
        #[command(flatten)]
        message: MessageFlags,
        /// Events of one key are handled in order.
        #[arg(long)]
        key: Option<String>,
    },
    /// Shows events as they are published, until Ctrl-C.
    ///
    /// With `--output json`, each is one line of JSON.
    Tail(TailFlags),
    /// Tells which nodes are there, since when, what they handle, and how fast. Takes two seconds.
    Nodes {
        /// Shows this service only.
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
    },
    /// Shows nodes and handlers as `nodes` does, each second until Ctrl-C. With `--output json`, each look is one line.
    Top {
        /// Shows this service only.
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
    },
    /// Tells what became of a message: which handlers ran for it, and for all that followed from it.
    Way {
        /// The id of the message, as log lines have it, or of one that followed from it.
        id: Uuid,
    },
    /// Dead letters: messages that no handler could handle.
    Dead {
        /// What to do with them.
        #[command(subcommand)]
        command: DeadCommand,
    },
    /// Consumer groups: shows their progress, and rewinds them after a restore.
    Group {
        /// What to do with them.
        #[command(subcommand)]
        command: GroupCommand,
    },
    /// Convoke's tables in a service's own database.
    Sql {
        /// What to do with them.
        #[command(subcommand)]
        command: SqlCommand,
    },
    /// Outboxes in Redis or in a service's own database: messages on their way to the broker.
    Outbox {
        /// What to do with them.
        #[command(subcommand)]
        command: OutboxCommand,
    },
}

/// What to do with Convoke's tables.
#[derive(Debug, Subcommand)]
pub enum SqlCommand {
    /// Prints the statements that make them, for migrations of your own. Needs no server.
    Schema {
        /// Whose SQL.
        #[arg(long, value_enum)]
        database: SqlDialect,
    },
}

/// A database that keeps the records of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SqlDialect {
    /// Postgres 14 or newer.
    Postgres,
    /// SQLite.
    Sqlite,
}

impl SqlDialect {
    /// The statements that make the tables.
    #[must_use]
    pub fn schema(self) -> &'static str {
        match self {
            Self::Postgres => convoke_sql::Stores::<convoke_sql::sqlx::Postgres>::schema(),
            Self::Sqlite => convoke_sql::Stores::<convoke_sql::sqlx::Sqlite>::schema(),
        }
    }
}

/// What to do with the outbox of a service.
#[derive(Debug, Subcommand)]
pub enum OutboxCommand {
    /// Counts them, and lists those that were put aside because the broker will never take them as they are.
    List(OutboxList),
    /// Lets messages that were put aside wait for the broker again, behind those that wait already.
    Retry(OutboxRetry),
}

/// Whose outbox, and where it is.
#[derive(Debug, Clone, Default, Args)]
pub struct OutboxFlags {
    /// The service whose outbox it is.
    #[arg(long, value_name = "NAME")]
    pub service: String,
    /// Where it is, if not in Redis.
    #[command(flatten)]
    pub database: DatabaseFlag,
}

/// Which messages of an outbox.
#[derive(Debug, Clone, Args)]
pub struct OutboxList {
    /// Whose outbox.
    #[command(flatten)]
    pub of: OutboxFlags,
    /// Those that wait for the broker, instead of those that were put aside.
    #[arg(long)]
    pub waiting: bool,
    /// At most so many, up to 1000.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = dead::limit)]
    pub limit: usize,
    /// Behind this place, as the page before said.
    #[arg(long, value_name = "PLACE")]
    pub after: Option<String>,
}

/// Which messages are to be tried again.
#[derive(Debug, Clone, Default, Args)]
pub struct OutboxRetry {
    /// Their places, as `list` tells them. Without one, all that were put aside, and then `--yes`.
    pub places: Vec<String>,
    /// Whose outbox.
    #[command(flatten)]
    pub of: OutboxFlags,
    /// Counts them, and does nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// At most so many in a second.
    #[arg(long, value_name = "N")]
    pub rate: Option<NonZeroU32>,
    /// Really all that were put aside.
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
            "this would be all messages that were put aside: give places, or say --yes; --dry-run counts them",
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

/// Where NATS and Redis are, and how results look.
#[derive(Debug, Clone, Default, Args)]
pub struct Global {
    /// A TOML file with `namespace`, `profile` and the tables `nats`, `stores` and `redis` as the nodes have them.
    #[arg(long, global = true, value_name = "FILE", env = "CONVOKE_CONFIG")]
    pub config: Option<PathBuf>,
    /// The NATS servers, with commas between them. [default: nats://127.0.0.1:4222]
    #[arg(long, global = true, value_name = "URL", env = "NATS_URL", hide_env_values = true)]
    pub nats: Option<String>,
    /// A credentials file for NATS: a JWT and its seed.
    #[arg(long, global = true, value_name = "FILE", env = "CONVOKE_NATS_CREDS")]
    pub nats_creds: Option<PathBuf>,
    /// The user at NATS.
    #[arg(long, global = true, value_name = "NAME", env = "CONVOKE_NATS_USER")]
    pub nats_user: Option<String>,
    /// The user's password; better given by its environment variable.
    #[arg(
        long,
        global = true,
        value_name = "PASSWORD",
        env = "CONVOKE_NATS_PASSWORD",
        hide_env_values = true
    )]
    pub nats_password: Option<String>,
    /// Where the user may read answers, such as `_INBOX.convoke.orders`. [default: _INBOX]
    #[arg(long, global = true, value_name = "SUBJECT", env = "CONVOKE_NATS_INBOX_PREFIX")]
    pub nats_inbox_prefix: Option<String>,
    /// Trusts NATS servers with certificates of this authority (PEM), and refuses those without TLS.
    #[arg(long, global = true, value_name = "FILE", env = "CONVOKE_NATS_CA")]
    pub nats_ca: Option<PathBuf>,
    /// Redis, where the nodes use it.
    #[arg(long, global = true, value_name = "URL", env = "REDIS_URL", hide_env_values = true)]
    pub redis: Option<String>,
    /// Trusts a Redis server with a certificate of this authority (PEM).
    #[arg(long, global = true, value_name = "FILE", env = "CONVOKE_REDIS_CA")]
    pub redis_ca: Option<PathBuf>,
    /// Environment or tenant. [default: convoke]
    #[arg(long, global = true, value_name = "NAME", env = "CONVOKE_NAMESPACE")]
    pub namespace: Option<String>,
    /// What the servers must survive. [default: fast]
    #[arg(long, global = true, value_name = "fast|ha|strict", env = "CONVOKE_PROFILE")]
    pub profile: Option<Profile>,
    /// How results look.
    #[arg(long, global = true, value_enum, default_value_t, env = "CONVOKE_OUTPUT")]
    pub output: Output,
}

/// How results look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// For people.
    #[default]
    Text,
    /// For programs: one JSON value.
    Json,
}

/// What the check takes for given.
#[derive(Debug, Clone, Default, Args)]
pub struct DoctorFlags {
    /// Says that every server writes to disk before it confirms, where a client cannot see it.
    #[arg(long)]
    pub fsync_confirmed: bool,
    /// Looked at as well.
    #[command(flatten)]
    pub database: DatabaseFlag,
}
