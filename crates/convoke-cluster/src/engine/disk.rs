use std::{io, path::Path};

use tracing::error;

/// The sentence that everybody is told when something of the node cannot be written: where, why, and what to do.
pub(super) fn unwritable(what: &str, folder: &Path, error: &io::Error) -> io::Error {
    let advice = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free disk space, then restart the node",
        _ => "check the disk, then restart the node",
    };
    let folder = folder.display();
    error!(%folder, %error, advice, "failed to write the {what}; stopping the node");
    let text = format!("failed to write the {what} in {folder}: {error}; the node is stopping: {advice}");
    io::Error::new(error.kind(), text)
}
