//! The files of a node's folder.
use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use super::{draft, problem::at};

const LOG: &str = "log";
const SNAPSHOTS: &str = "snapshots";

/// The files that a node reads at startup. It deletes older snapshots and its own unfinished files unread.
#[derive(Debug)]
pub(super) struct StateFiles {
    /// By number.
    pub(super) segments: Vec<(u64, PathBuf)>,
    pub(super) snapshot: Option<PathBuf>,
}

impl StateFiles {
    pub(super) fn list(folder: &Path) -> io::Result<Self> {
        let numbered = |path: PathBuf| Some((path.file_stem()?.to_str()?.parse().ok()?, path));
        let mut segments: Vec<_> = list(&folder.join(LOG), "log")?.into_iter().filter_map(numbered).collect();
        segments.sort();
        Ok(Self { segments, snapshot: list(&folder.join(SNAPSHOTS), "snapshot")?.into_iter().max() })
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.segments.iter().map(|(_, path)| path).chain(&self.snapshot)
    }
}

/// Takes the lock that a running node of any release holds. A copy of a folder may lack the file.
pub(super) fn lock(folder: &Path, may_create: bool) -> io::Result<Option<File>> {
    let (log, path) = (folder.join(LOG), folder.join(LOG).join("lock"));
    let opened = match File::options().read(true).write(may_create).open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && may_create && log.is_dir() => {
            File::create_new(&path)
                .and_then(|file| draft::set_owner(&file, &fs::metadata(&log)?).map(|()| file))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened,
    };
    let file = opened.map_err(at(&path))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("a running node or another migration has locked it. Stop all members first"))
        }
        Err(TryLockError::Error(error)) => Err(at(&path)(error)),
    }
}

/// Removes what a run left before it committed. The old release may have changed the folder since.
pub(super) fn remove_drafts(folder: &Path) -> io::Result<()> {
    for part in [LOG, SNAPSHOTS] {
        for path in list(&folder.join(part), draft::EXTENSION)? {
            fs::remove_file(&path).and_then(|()| draft::sync_name(&path)).map_err(at(&path))?;
        }
    }
    Ok(())
}

fn list(folder: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(at(folder))?,
    };
    let mut paths =
        entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>().map_err(at(folder))?;
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    Ok(paths)
}
