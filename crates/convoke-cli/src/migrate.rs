//! Converts data in storage format 1. Nodes only recognise that format, and this module is the only one that reads it.
mod progress;
mod raft;

use progress::Progress;

use crate::{CommandFailure, Exit, cli::MigrateFlags, print::Printer, settings::Settings};

pub(crate) async fn run(
    flags: &MigrateFlags,
    _settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let mut progress = Progress::new(flags.dry_run);
    for folder in &flags.raft {
        raft::migrate(folder, &mut progress)?;
    }
    printer.data(&progress, || progress.to_string());
    Ok(Exit::Fine)
}
