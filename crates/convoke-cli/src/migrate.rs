//! Converts data in storage format 1. Nodes only recognise that format, and this module is the only one that reads it.
mod nats;
mod progress;
mod raft;
mod redis;

use self::{nats::NatsMigration, progress::Progress, redis::RedisMigration};
use crate::{CommandFailure, Exit, cli::MigrateFlags, print::Printer, settings::Settings};

pub(crate) async fn run(
    flags: &MigrateFlags,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let mut progress = Progress::new(flags.dry_run);
    if flags.raft.is_empty() {
        migrate_servers(flags, settings, &mut progress).await?;
    }
    for folder in &flags.raft {
        raft::migrate(folder, &mut progress)?;
    }
    printer.data(&progress, || progress.to_string());
    Ok(Exit::Fine)
}

/// Takes both servers through each phase, so that neither changes if one is rejected, and neither loses its old form
/// before both have the new one.
async fn migrate_servers(
    flags: &MigrateFlags,
    settings: &Settings,
    progress: &mut Progress,
) -> Result<(), CommandFailure> {
    let (mut nats, mut redis) = (None, None);
    if settings.nats.is_some() || settings.redis.is_none() {
        nats = Some(NatsMigration::inspect(settings, &flags.parked_key, progress).await?);
    }
    let old_nats = nats.as_ref().filter(|nats| nats.is_needed());
    if let Some(config) = &settings.redis {
        redis = RedisMigration::inspect(config, progress).await?;
    }
    // NATS knows which nodes are running. Without it, there is only Redis's list of clients.
    if let Some(redis) = redis.as_ref().filter(|_| old_nats.is_none() && !flags.shared_redis) {
        redis.refuse_clients().await?;
    }

    if let Some(nats) = old_nats {
        nats.lock(progress).await?;
    }
    if let Some(redis) = &mut redis {
        redis.lock(progress).await?;
    }
    if let Some(nats) = old_nats {
        nats.copy(progress).await?;
    }
    if let Some(redis) = &mut redis {
        redis.copy(nats.as_ref(), progress).await?;
        redis.finish(progress).await?;
    }
    match old_nats {
        Some(nats) => nats.finish(progress).await,
        None => Ok(()),
    }
}
