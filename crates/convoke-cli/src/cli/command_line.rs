//! The whole command line: [`Cli`], plus the commands and flags that its exhaustive types cannot take.
use clap::{Arg, ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser, Subcommand};

use super::{
    BulkFlags, Cli, DeadCommand, DeadFilter, EnqueueFlags, EraseFlags, GiveUpFlags, Global, GroupCommand,
    HistoryFlags, JobsCommand, ListFlags, MigrateFlags, PauseFlags, ProjectionCommand, ResumeFlags, Run,
    ScheduleCommand, StoreCommand,
};

/// The id of `dead replay --on`.
const ON: &str = "on";
/// The ids of `dead list --key` and `--tenant`.
const KEY: &str = "key";
const TENANT: &str = "tenant";

/// The parsed arguments of the program `convoke`. Pass them to [`run_command_line`](crate::run_command_line).
#[derive(Debug)]
pub struct CommandLine(pub(crate) Action);

#[derive(Debug)]
pub(crate) enum Action {
    Cli(Cli),
    ReplayOn {
        node: String,
        flags: BulkFlags,
        global: Global,
    },
    FindDead {
        key: Option<String>,
        tenant: Option<String>,
        filter: DeadFilter,
        page: ListFlags,
        global: Global,
    },
    Extra {
        command: ExtraCommand,
        global: Global,
    },
}

// No doc comment: clap would take it for the description of the program.
#[derive(Debug, Subcommand)]
pub(crate) enum ExtraCommand {
    /// Deletes the consumers of nodes that are gone for good, such as replaced pods.
    ///
    /// Their waiting replays and parked messages become dead letters. A node that is connected is never touched.
    Prune(PruneFlags),
    /// Shows the progress of consumer groups, and rewinds them after a restore.
    Group {
        /// What to do with them.
        #[command(subcommand)]
        command: GroupCommand,
    },
    /// Stores a command as a job, and prints its key.
    ///
    /// A running node that handles the command checks the payload first, so an invalid one stores nothing.
    Enqueue(EnqueueFlags),
    /// Shows what happened to a key, or the handlers that ran for a message and for every message that it caused.
    ///
    /// A key's history has its events, what each group and projection did with them, and its jobs and dead letters.
    History(HistoryFlags),
    /// Lists waiting workflows, shows the state of a job, and cancels workflows.
    Jobs {
        /// What to do with them.
        #[command(subcommand)]
        command: JobsCommand,
    },
    /// Converts data in storage format 1, in NATS and Redis or in a Raft folder. Stop all nodes first.
    ///
    /// If it is interrupted, run it again. It removes the old form of the data only when the new form is complete.
    Migrate(MigrateFlags),
    /// Pauses a handler on all nodes of its service, until it is resumed.
    ///
    /// Events and jobs wait in order, and sent commands fail as unavailable. The pause survives restarts and deployments.
    Pause(PauseFlags),
    /// Removes the stored messages of a key for good. Without --yes, it only shows them.
    Erase(EraseFlags),
    /// Ends the pause of a handler.
    Resume(ResumeFlags),
    /// Turns a handler's failing messages into dead letters. Without --yes, it only counts them.
    GiveUp(GiveUpFlags),
    /// Lists a service's projections, and skips the event that stopped one. Needs only the service's database.
    Projection {
        /// What to do with them.
        #[command(subcommand)]
        command: ProjectionCommand,
    },
    /// Runs a scheduled handler now.
    Schedule {
        /// What to do with it.
        #[command(subcommand)]
        command: ScheduleCommand,
    },
    /// Pairs a service's store with its broker.
    Store {
        /// What to do with it.
        #[command(subcommand)]
        command: StoreCommand,
    },
}

/// Which nodes `convoke prune` removes.
#[derive(Debug, Clone, Default, Args)]
#[non_exhaustive]
pub struct PruneFlags {
    /// The ids of the nodes, as `convoke doctor` lists them.
    #[arg(value_name = "NODE", required_unless_present_any = ["yes", "dry_run"])]
    pub nodes: Vec<String>,
    /// Only nodes of this service.
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Lists the nodes, and changes nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Removes every node that is not running, including those that are only restarting.
    #[arg(long)]
    pub yes: bool,
}

impl CommandFactory for CommandLine {
    fn command() -> Command {
        let on = Arg::new(ON).long(ON).value_name("NODE").help(
            "Runs per-node handlers on this node instead of the one that failed. Use it if that one is gone for good",
        );
        let search = [
            Arg::new(KEY)
                .long(KEY)
                .value_name("KEY")
                .help("Only messages with this key or idempotency key. Needs a running node"),
            Arg::new(TENANT)
                .long(TENANT)
                .value_name("NAME")
                .help("Only messages of this tenant. Needs a running node"),
        ];
        let add_flags = |command: Command| match command.get_name() {
            "replay" => command.arg(on.clone()),
            "list" => command.args(search.clone()),
            _ => command,
        };
        // In `Cli`, `history` is another name for `way`. Here it is a command of its own.
        let without_alias = |command: Command| match command.get_name() {
            "way" => command.visible_alias(None).hide(true),
            _ => command,
        };
        ExtraCommand::augment_subcommands(Cli::command().mut_subcommands(without_alias)).mut_subcommands(
            |command| match command.get_name() {
                "dead" => command.mut_subcommands(add_flags),
                _ => command,
            },
        )
    }

    fn command_for_update() -> Command {
        Self::command()
    }
}

impl FromArgMatches for CommandLine {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        if matches.subcommand_name().is_some_and(ExtraCommand::has_subcommand) {
            let (command, global) =
                (ExtraCommand::from_arg_matches(matches)?, Global::from_arg_matches(matches)?);
            return Ok(Self(Action::Extra { command, global }));
        }
        let list = matches.subcommand_matches("dead").and_then(|dead| dead.subcommand_matches("list"));
        let [key, tenant] = [KEY, TENANT].map(|id| list?.get_one::<String>(id).cloned());
        let replay = matches.subcommand_matches("dead").and_then(|dead| dead.subcommand_matches("replay"));
        Ok(Self(
            match (Cli::from_arg_matches(matches)?, replay.and_then(|replay| replay.get_one::<String>(ON))) {
                (Cli { command: Run::Dead { command: DeadCommand::Replay(flags) }, global }, Some(node)) => {
                    Action::ReplayOn { node: node.clone(), flags, global }
                }
                (Cli { command: Run::Dead { command: DeadCommand::List { filter, page } }, global }, _)
                    if key.is_some() || tenant.is_some() =>
                {
                    Action::FindDead { key, tenant, filter, page, global }
                }
                (cli, _) => Action::Cli(cli),
            },
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Parser for CommandLine {}
