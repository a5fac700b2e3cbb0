//! Converts the state directory of a Raft member.
//!
//! The run checks all files, and writes their new forms next to them. Up to there the old release can still open the
//! folder, and another run starts over. Marking the node file commits the migration. After that no release opens the
//! folder until a run has renamed the remaining drafts and given the node file its new version.
mod draft;
mod files;
mod frame;
mod log;
mod node_file;
mod problem;
mod schema;
mod snapshot;

use std::{
    fmt::Display,
    fs::File,
    io::{self, Read, Write},
    path::Path,
};

use self::{files::StateFiles, log::LogConverter, node_file::NodeFile};
use super::progress::Progress;
use crate::CommandFailure;

/// The version of the node files, records and snapshots that the migration writes.
const VERSION: u64 = 2;

pub(super) fn migrate(folder: &Path, progress: &mut Progress) -> Result<(), CommandFailure> {
    let failed = |error| CommandFailure::failed(format!("failed to migrate {}: {error}", folder.display()));
    FolderMigration { folder, progress }.run().map_err(failed)
}

struct FolderMigration<'a> {
    folder: &'a Path,
    progress: &'a mut Progress,
}

impl FolderMigration<'_> {
    fn run(&mut self) -> io::Result<()> {
        // A folder that is up to date needs no lock, so its node may be running.
        if NodeFile::read(self.folder)?.is_none() {
            return check_converted(&StateFiles::list(self.folder)?);
        }
        let _lock = files::lock(self.folder, !self.progress.is_dry_run())?;
        let Some(node) = NodeFile::read(self.folder)? else { return Ok(()) };
        let files = StateFiles::list(self.folder)?;
        if !node.is_migrating {
            self.check(&node, &files)?;
            self.write_drafts(&files).inspect_err(|_| self.discard_drafts())?;
            self.change("mark the directory as being migrated", || node.mark_migrating())?;
        }
        for path in files.paths() {
            if !node.is_migrating || draft::exists(path)? {
                self.change(format_args!("replace {}", name(path)), || draft::install(path))?;
            }
        }
        self.change("mark the directory as up to date", || {
            check_converted(&files)?;
            // An earlier run may have ended between a rename and its sync.
            files.paths().try_for_each(|path| draft::sync_name(path))?;
            node.mark_current()
        })
    }

    /// Reads everything before anything is written.
    fn check(&mut self, node: &NodeFile, files: &StateFiles) -> io::Result<()> {
        self.step("check the log and the snapshot");
        if files.segments.is_empty() && node.id.is_some() {
            return Err(problem::damaged(self.folder, "its log is missing"));
        }
        let (mut log, mut torn_bytes) = (LogConverter::default(), 0);
        for (number, path) in &files.segments {
            let segment = log.convert(*number, path)?;
            self.progress.advance(segment.records);
            torn_bytes = segment.torn_bytes;
        }
        let snapshot = match &files.snapshot {
            Some(path) => snapshot::convert(path, &mut io::sink(), || self.progress.advance(1))?,
            None => None,
        };
        log.check_complete(self.folder, snapshot)?;
        if torn_bytes > 0 {
            self.progress.warn(format!(
                "the log in {} ends with {torn_bytes} bytes of a write that was never synced; they are left out, as at \
                 any start of the node",
                self.folder.display()
            ));
        }
        Ok(())
    }

    fn write_drafts(&mut self, files: &StateFiles) -> io::Result<()> {
        let is_dry_run = self.progress.is_dry_run();
        if !is_dry_run {
            files::remove_drafts(self.folder)?;
        }
        let mut log = LogConverter::default();
        for (number, path) in &files.segments {
            self.step(format_args!("convert {}", name(path)));
            let segment = log.convert(*number, path)?;
            if !is_dry_run {
                draft::write(path, |to| to.write_all(&segment.bytes))?;
            }
            self.progress.advance(segment.records);
        }
        let Some(path) = &files.snapshot else { return Ok(()) };
        self.step(format_args!("convert {}", name(path)));
        let mut convert =
            |to: &mut dyn Write| snapshot::convert(path, to, || self.progress.advance(1)).map(drop);
        if is_dry_run { convert(&mut io::sink()) } else { draft::write(path, convert) }
    }

    /// Frees the space again, because the usual cause is a full disk.
    fn discard_drafts(&mut self) {
        if !self.progress.is_dry_run()
            && let Err(error) = files::remove_drafts(self.folder)
        {
            self.progress
                .warn(format!("failed to remove an unfinished file, which the next run replaces: {error}"));
        }
    }

    /// A step that changes one file.
    fn change(&mut self, what: impl Display, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.step(what);
        if !self.progress.is_dry_run() {
            change()?;
        }
        self.progress.advance(1);
        Ok(())
    }

    fn step(&mut self, what: impl Display) {
        self.progress.step(format!("Raft {}: {what}", self.folder.display()));
    }
}

/// Rejects a file of format 1 in a folder whose node file states otherwise.
fn check_converted(files: &StateFiles) -> io::Result<()> {
    let segments = files.segments.iter().map(|(_, path)| (path, frame::VERSION_AT));
    for (path, version_at) in segments.chain(files.snapshot.iter().map(|path| (path, snapshot::VERSION_AT))) {
        let mut head = Vec::new();
        match File::open(path).and_then(|file| file.take(version_at as u64 + 1).read_to_end(&mut head)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue, // a running node compacted its log
            read => read.map_err(problem::at(path))?,
        };
        match head.get(version_at).copied().map(u64::from) {
            Some(1) => return Err(problem::mixed(path)),
            Some(version) if version > VERSION => return Err(problem::other_version(path, version)),
            _ => {}
        }
    }
    Ok(())
}

fn name(path: &Path) -> impl Display {
    path.file_name().unwrap_or_default().display()
}
