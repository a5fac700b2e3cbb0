//! Converts the data folder of a Raft node.
use std::path::Path;

use super::progress::Progress;
use crate::CommandFailure;

pub(super) fn migrate(folder: &Path, _progress: &mut Progress) -> Result<(), CommandFailure> {
    Err(CommandFailure::failed(format!("failed to migrate {}: Raft folders are not supported", folder.display())))
}
