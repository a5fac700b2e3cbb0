//! Why a folder cannot be migrated.
use std::{fmt::Display, io, path::Path};

/// Adds the file to an error of the disk.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Acknowledged data is missing or has changed. The release that wrote it would not start either.
pub(super) fn damaged(path: &Path, what: impl Display) -> io::Error {
    io::Error::other(format!(
        "{} is damaged: {what}. The directory was not converted. Keep it, migrate the other members, and replace this \
         member as a lost one",
        path.display()
    ))
}

/// A file is intact, but its version is not 1.
pub(super) fn other_version(path: &Path, version: u64) -> io::Error {
    match version {
        0 => damaged(path, "its version is 0"),
        super::VERSION => mixed(path),
        _ => io::Error::other(format!(
            "a newer release wrote {} in version {version}, which this program does not know. Keep the directory as it \
             is, and use the newer release",
            path.display()
        )),
    }
}

/// A file does not have the format that the node file states.
pub(super) fn mixed(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} and the file `node` are in different formats, so files were edited, removed or mixed up. Restore the whole \
         directory from the copy that you made before the migration",
        path.display()
    ))
}
