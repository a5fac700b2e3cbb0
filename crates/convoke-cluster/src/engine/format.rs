//! Errors for state that another release wrote. It is intact, so they never call it damaged or advise discarding it.

use std::{fmt::Display, io, path::Path};

/// The kind of these errors.
pub(crate) const OTHER_RELEASE: io::ErrorKind = io::ErrorKind::Unsupported;

/// An error for something that a newer release wrote. `detail` says how that is known.
pub(crate) fn newer(what: impl Display, detail: impl Display) -> io::Error {
    let text = format!(
        "a newer release wrote {what}: {detail}. Keep this node's directory as it is, and run the newer release"
    );
    io::Error::new(OTHER_RELEASE, text)
}

/// Rejects a version that is higher than this release reads.
pub(crate) fn check_not_newer(what: impl Display, found: u64, ours: u64) -> io::Result<()> {
    if found <= ours {
        return Ok(());
    }
    Err(newer(what, format_args!("its format is version {found}, but this program reads version {ours}")))
}

/// An error for a node's folder in storage format 1.
pub(crate) fn needs_migration(folder: &Path) -> io::Error {
    let folder = folder.display();
    let text = format!(
        "{folder} is in storage format 1, which an earlier release wrote. Stop all members, and run \
         `convoke migrate --raft {folder}`"
    );
    io::Error::new(OTHER_RELEASE, text)
}

/// As [`needs_migration`], for a file in a subfolder of the node's folder.
pub(crate) fn file_needs_migration(file: &Path) -> io::Error {
    needs_migration(file.ancestors().nth(2).unwrap_or(file))
}

/// An error for a node's folder whose migration was interrupted.
pub(crate) fn migration_unfinished(folder: &Path) -> io::Error {
    let folder = folder.display();
    let text =
        format!("the migration of {folder} is unfinished. Run `convoke migrate --raft {folder}` again");
    io::Error::new(OTHER_RELEASE, text)
}
