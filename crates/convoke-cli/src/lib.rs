//! The `convoke` command as a library. Its functions return data, which the program prints.
//!
//! | Command | Purpose |
//! |---|---|
//! | `convoke doctor` | checks NATS, Redis and databases: [`doctor::examine`] |
//! | `convoke send`, `query`, `publish` | sends messages to a running system: [`messages`] |
//! | `convoke tail` | shows events as they are published: [`tail::EventTail`] |
//! | `convoke nodes`, `top` | lists nodes, handlers and their throughput: [`nodes::NodeWatch`] |
//! | `convoke history`, `way` | shows the history of a key or a message: [`convoke_core::Mediator::history`], [`way::MessageWay`] |
//! | `convoke dead` | lists, replays and drops dead letters: [`dead::DeadLetterDesk`] |
//! | `convoke jobs`, `enqueue`, `schedule` | inspects, cancels and starts jobs through a node: [`convoke_core::report::JobAdmin`] |
//! | `convoke erase` | erases a key through a node of each service: [`convoke_core::Mediator::erase`] |
//! | `convoke pause`, `resume` | pauses and resumes handlers through a node: [`convoke_core::report::PauseAdmin`] |
//! | `convoke prune` | removes the consumers of nodes that are gone: [`prune::remove_gone_nodes`] |
//! | `convoke group` | shows, rewinds and forgets consumer groups: [`convoke_nats::ConsumerGroups`] |
//! | `convoke projection` | lists and repairs projections: [`convoke_core::backend::projection::ProjectionAdmin`] |
//! | `convoke store adopt` | pairs a service's store with its broker: [`convoke_core::backend::pairing::adopt`] |
//! | `convoke migrate` | converts data in storage format 1 |
//! | `convoke sql schema` | prints the SQL that creates Convoke's tables: [`cli::SqlDialect::schema`] |
//! | `convoke outbox` | lists and retries outbox messages: [`outbox::ServiceOutbox`] |
//! | `COMPLETE=bash convoke` | prints the shell completion script: [`completion::complete`] |
//! | `convoke describe` | lists a service's handlers and NATS resources: [`describe::read`] |
//! | `convoke contracts` | detects breaking changes to messages: [`contracts::check`] |

pub mod asyncapi;
pub mod bulk;
pub mod cli;
pub mod completion;
pub mod contracts;
pub mod database;
pub mod dead;
pub mod describe;
pub mod doctor;
mod failure;
mod group;
mod jobs;
pub mod messages;
mod migrate;
pub mod nodes;
mod old_names;
pub mod outbox;
mod print;
mod projection;
pub mod prune;
pub mod settings;
mod standalone;
mod store;
mod table;
pub mod tail;
pub mod way;

use std::num::NonZeroU64;

use cli::{
    Action, Cli, CommandLine, ContractsCommand, DeadCommand, ExtraCommand, OutboxCommand, Run, SqlCommand,
    TailFlags,
};
pub use failure::{CommandFailure, Exit};
#[doc(hidden)]
#[expect(deprecated, reason = "re-exports the deprecated name")]
pub use old_names::Failure;
use print::Printer;
use settings::Settings;

/// Runs any command of the program, and prints its result.
pub async fn run_command_line(line: CommandLine) -> Exit {
    match line.0 {
        Action::Cli(cli) => run(cli).await,
        Action::ReplayOn { node, flags, global } => {
            let printer = Printer::new(global.output);
            let command = DeadCommand::Replay(flags);
            let replay =
                async { dead_letters(&command, Some(&node), &settings::load(&global)?, &printer).await };
            finish(replay, true, &printer).await
        }
        Action::FindDead { key, tenant, filter, page, global } => {
            let printer = Printer::new(global.output);
            let list = async {
                jobs::letter_search::list((key, tenant), (filter, page), &settings::load(&global)?, &printer)
                    .await
            };
            finish(list, false, &printer).await
        }
        Action::Extra { command, global } => {
            let printer = Printer::new(global.output);
            let extra = async { perform_extra(&command, &settings::load(&global)?, &printer).await };
            finish(extra, false, &printer).await
        }
    }
}

async fn perform_extra(
    command: &ExtraCommand,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    if let ExtraCommand::Prune(_) = command {
        standalone::require_nats(settings).await?;
    }
    match command {
        ExtraCommand::Prune(flags) => {
            let pruned = prune::remove_gone_nodes(settings, flags).await?;
            printer.data(&pruned, || pruned.to_string());
            Ok(pruned.exit())
        }
        ExtraCommand::Group { command } => group::run(command, settings, printer).await,
        ExtraCommand::Enqueue(flags) => jobs::enqueue(flags, settings, printer).await,
        ExtraCommand::History(flags) => jobs::history::history(flags, settings, printer).await,
        ExtraCommand::Jobs { command } => jobs::run(command, settings, printer).await,
        ExtraCommand::Erase(flags) => jobs::erase::erase(flags, settings, printer).await,
        ExtraCommand::GiveUp(flags) => jobs::give_up::give_up(flags, settings, printer).await,
        ExtraCommand::Migrate(flags) => migrate::run(flags, settings, printer).await,
        ExtraCommand::Pause(flags) => jobs::pauses::pause(flags, settings, printer).await,
        ExtraCommand::Resume(flags) => jobs::pauses::resume(flags, settings, printer).await,
        ExtraCommand::Projection { command } => projection::run(command, settings, printer).await,
        ExtraCommand::Store { command } => store::run(command, settings, printer).await,
        ExtraCommand::Schedule { command } => jobs::run_schedule(command, settings, printer).await,
    }
}

/// Runs one of the commands of [`Cli`], and prints its result. [`run_command_line`] knows all commands.
pub async fn run(cli: Cli) -> Exit {
    let printer = Printer::new(cli.global.output);
    finish(perform(&cli, &printer), cli.command.stops_by_itself(), &printer).await
}

/// Waits for a command, and prints its failure. Ctrl-C interrupts it, unless it handles that itself.
async fn finish(
    command: impl Future<Output = Result<Exit, CommandFailure>>,
    stops_by_itself: bool,
    printer: &Printer,
) -> Exit {
    let done = if stops_by_itself {
        command.await
    } else {
        tokio::select! {
            biased; // who waits for the standard input is interrupted as programs are, before a handler is installed
            done = command => done,
            _ = tokio::signal::ctrl_c() => return Exit::Interrupted,
        }
    };
    done.unwrap_or_else(|failure| {
        printer.failure(&failure);
        failure.exit()
    })
}

async fn perform(cli: &Cli, printer: &Printer) -> Result<Exit, CommandFailure> {
    let settings = settings::load(&cli.global)?;
    let sends = matches!(cli.command, Run::Send { .. } | Run::Query(_) | Run::Publish { .. } | Run::Tail(_));
    if sends || matches!(cli.command, Run::Nodes { .. } | Run::Top { .. } | Run::Way { .. }) {
        standalone::require_nats(&settings).await?;
    }
    match &cli.command {
        Run::Doctor(flags) => {
            let settings = settings::confirmed(&settings, flags.fsync_confirmed);
            let report = doctor::examine(&settings, &flags.database).await?;
            printer.coloured(&report, |colour| report.text(colour));
            Ok(if report.errors == 0 { Exit::Fine } else { Exit::Failed })
        }
        Run::Send { message, key } => {
            printer.json(&messages::send(&settings, message, key.as_deref()).await?);
            Ok(Exit::Fine)
        }
        Run::Query(message) => {
            printer.json(&messages::query(&settings, message).await?);
            Ok(Exit::Fine)
        }
        Run::Publish { message, key } => {
            let event = messages::publish(&settings, message, key.as_deref()).await?;
            printer.data(&event, || event.id.to_string());
            Ok(Exit::Fine)
        }
        Run::Tail(flags) => tail(flags, &settings, printer).await,
        Run::Nodes { service } => {
            let nodes = nodes::NodeWatch::open(&settings, service.clone()).await?.next().await?;
            printer.data(&nodes, || nodes.to_string());
            Ok(Exit::Fine)
        }
        Run::Top { service } => {
            let mut watch = nodes::NodeWatch::open(&settings, service.clone()).await?;
            while printer.screen(&watch.next().await?) {}
            Ok(Exit::Fine)
        }
        Run::Way { id } => {
            let way = way::MessageWay::of(*id, &settings).await?;
            printer.data(&way, || way.to_string());
            Ok(Exit::Fine)
        }
        Run::Dead { command } => dead_letters(command, None, &settings, printer).await,
        Run::Sql { command: SqlCommand::Schema { database } } => {
            let schema = database.schema();
            printer.data(&schema, || schema.trim_end().to_owned());
            Ok(Exit::Fine)
        }
        Run::Outbox { command } => outbox(command, &settings, printer).await,
        Run::Contracts { command: ContractsCommand::Check(flags) } => {
            let changes = contracts::check(flags).await?;
            printer.lines(&changes);
            Ok(if changes.breaking.is_empty() { Exit::Fine } else { Exit::Failed })
        }
        Run::Describe(flags) => describe(flags, cli, &settings, printer).await,
    }
}

async fn describe(
    flags: &cli::DescribeFlags,
    cli: &Cli,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let description = describe::read(&flags.source, cli.global.namespace.as_deref()).await?;
    if flags.format == describe::DescriptionFormat::NatsPermissions {
        let mut permissions = convoke_nats::permissions(&description)?;
        if let Some(domain) = settings.nats.as_ref().and_then(|nats| nats.domain.as_ref()) {
            permissions = permissions.in_domain(domain);
        }
        printer.data(&permissions, || permissions.to_string());
        return Ok(Exit::Fine);
    }
    if flags.format == describe::DescriptionFormat::Asyncapi {
        printer.json(&asyncapi::document(&description)?);
        return Ok(Exit::Fine);
    }
    let catalogue = describe::ServiceCatalogue::of(description, &settings::nats(settings))?;
    printer.data(&catalogue, || catalogue.to_string());
    Ok(Exit::Fine)
}

async fn tail(flags: &TailFlags, settings: &Settings, printer: &Printer) -> Result<Exit, CommandFailure> {
    let mut events = tail::EventTail::open(settings, flags).await?;
    let mut left = flags.count.map_or(u64::MAX, NonZeroU64::get);
    while left > 0 && printer.row(&events.next().await?) {
        left -= 1;
    }
    Ok(Exit::Fine)
}

async fn dead_letters(
    command: &DeadCommand,
    node: Option<&str>,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let which = command.which()?; // before anything is connected
    let desk = dead::DeadLetterDesk::open_for(settings, which.service()).await?;
    let done = match (command, node) {
        (DeadCommand::List { filter, page }, _) => {
            let letters = desk.list(filter, page).await?;
            printer.data(&letters, || letters.to_string());
            return Ok(Exit::Fine);
        }
        (DeadCommand::Show { number }, _) => {
            let letter = desk.show(*number).await?;
            printer.data(&letter, || letter.to_string());
            return Ok(Exit::Fine);
        }
        (DeadCommand::Replay(flags), None) => dead::replay(&desk, &which, flags).await?,
        (DeadCommand::Replay(flags), Some(node)) => dead::replay_on(&desk, &which, flags, node).await?,
        (DeadCommand::Drop(flags), _) => dead::discard(&desk, &which, flags).await?,
    };
    printer.data(&done, || done.to_string());
    Ok(done.exit())
}

async fn outbox(
    command: &OutboxCommand,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    match command {
        OutboxCommand::List(flags) => {
            let page = outbox::ServiceOutbox::open(settings, &flags.of).await?.list(flags).await?;
            printer.data(&page, || page.to_string());
            Ok(Exit::Fine)
        }
        OutboxCommand::Retry(flags) => {
            flags.check()?;
            let done = outbox::ServiceOutbox::open(settings, &flags.of).await?.retry(flags).await?;
            printer.data(&done, || done.to_string());
            Ok(done.exit())
        }
    }
}
