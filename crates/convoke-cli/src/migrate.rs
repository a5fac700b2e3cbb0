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
    } else if settings.nats.is_some() || settings.redis.is_some() {
        progress
            .warn("--raft leaves NATS and Redis alone; to convert them, run the command again without it");
    }
    if flags.raft.len() > 1 && !flags.dry_run {
        // There is no way back, so no directory changes if another is rejected.
        flags.raft.iter().try_for_each(|folder| raft::migrate(folder, &mut Progress::new(true)))?;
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
    // The nodes that use this Redis may be on another NATS. A run that continues on both servers has checked before.
    let needs_check = |redis: &&RedisMigration| old_nats.is_none() || !redis.has_begun();
    if let Some(redis) = redis.as_ref().filter(needs_check).filter(|_| !flags.shared_redis) {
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
