//! The new form of a file. It is written next to the old one under a name that nodes ignore, and then renamed over it.
use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

use super::problem::at;

pub(super) const EXTENSION: &str = "migrated";

fn path(original: &Path) -> PathBuf {
    original.with_added_extension(EXTENSION)
}

pub(super) fn exists(original: &Path) -> io::Result<bool> {
    path(original).try_exists()
}

/// Writes the draft, and returns when it and its name are on the disk.
pub(super) fn write<T>(original: &Path, fill: impl FnOnce(&mut dyn Write) -> io::Result<T>) -> io::Result<T> {
    let path = path(original);
    let write = || {
        if path.symlink_metadata().is_ok() {
            fs::remove_file(&path)?;
        }
        let file = File::create_new(&path)?;
        let old = fs::metadata(original)?;
        set_owner(&file, &old)?;
        file.set_permissions(old.permissions())?;
        let mut to = BufWriter::new(&file);
        let filled = fill(&mut to)?;
        to.flush()?;
        file.sync_all()?;
        sync_name(&path)?;
        Ok(filled)
    };
    write().map_err(at(&path))
}

/// Replaces the file with its draft, atomically.
pub(super) fn install(original: &Path) -> io::Result<()> {
    fs::rename(path(original), original).and_then(|()| sync_name(original)).map_err(at(original))
}

/// A created, renamed or removed file survives a power cut only if its folder was synced.
pub(super) fn sync_name(file: &Path) -> io::Result<()> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// An administrator may run the migration for the service's user, who must still be able to write.
#[cfg(unix)]
pub(super) fn set_owner(file: &File, like: &fs::Metadata) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt, fchown};
    if file.metadata()?.uid() == like.uid() {
        Ok(())
    } else {
        fchown(file, Some(like.uid()), Some(like.gid()))
    }
}

#[cfg(not(unix))]
pub(super) fn set_owner(_: &File, _: &fs::Metadata) -> io::Result<()> {
    Ok(())
}
