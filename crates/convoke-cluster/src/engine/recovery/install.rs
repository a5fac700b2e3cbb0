//! Puts a recovered state in place.
//!
//! Everything happens inside the node's folder: that may be a mount point, which cannot be renamed, and whose parent may be
//! read-only. Renaming the draft commits the recovery. After that, any start completes it.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

use uuid::Uuid;

use crate::engine::{
    bootstrap::superseded,
    format,
    log::wait_until_unlocked,
    node_file::{self, NodeFile},
    snapshot::{create_folder, sync_folder},
};

/// The subfolder in which the new state is put together.
pub(super) const DRAFT: &str = "recovering";
/// Its name once it is complete.
const COMPLETE: &str = "recovered";
/// The file with the ID of the cluster that this state was recovered from.
const LOST_CLUSTER: &str = "recovered-from";
const LOST_CLUSTER_HEAD: &str = "convoke recovered from ";
const LOST_CLUSTER_VERSION: u64 = 1;
const LOG: &str = "log";
/// What a state consists of. The node file is last: while it is in a folder, that folder's move is unfinished.
const PARTS: [&str; 5] = [LOG, "snapshots", LOST_CLUSTER, superseded::FILE, node_file::FILE];

/// Rejects a folder that has parts of a state, but no node file.
pub(super) fn check_unused(folder: &Path) -> io::Result<()> {
    match PARTS.iter().map(|part| folder.join(part)).find(|part| part.exists()) {
        Some(part) => Err(io::Error::other(format!(
            "{} is in the way of the recovery; use an empty directory",
            part.display()
        ))),
        None => Ok(()),
    }
}

/// Replaces the folder's state, if it has one, with the complete draft.
pub(super) fn commit(folder: &Path) -> io::Result<()> {
    wait_until_unlocked(&folder.join(DRAFT).join(LOG))?;
    fs::rename(folder.join(DRAFT), folder.join(COMPLETE))?;
    sync_folder(folder)?;
    resume(folder).map(drop)
}

/// Completes a committed recovery. Returns `false` if there is none.
pub(super) fn resume(folder: &Path) -> io::Result<bool> {
    let complete = folder.join(COMPLETE);
    if !NodeFile::is_in(&complete) {
        return Ok(false);
    }
    if NodeFile::is_in(folder) {
        wait_until_unlocked(&folder.join(LOG))?;
        let aside = folder.join(format!("lost-{}", NodeFile::read(folder)?.disk));
        create_folder(&aside)?;
        move_state(folder, &aside)?;
        tracing::info!(path = %aside.display(), "moved this node's state of the lost cluster aside");
    }
    move_state(&complete, folder)?;
    fs::remove_dir(&complete)?;
    Ok(true)
}

fn move_state(from: &Path, to: &Path) -> io::Result<()> {
    for part in PARTS {
        match fs::rename(from.join(part), to.join(part)) {
            Ok(()) => sync_folder(to).and_then(|()| sync_folder(from))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(super) fn write_lost_cluster(folder: &Path, lost: Uuid) -> io::Result<()> {
    let mut file = File::create(folder.join(LOST_CLUSTER))?;
    writeln!(file, "{LOST_CLUSTER_HEAD}{LOST_CLUSTER_VERSION}\n{lost}")?;
    file.sync_all()
}

/// The cluster that the state in this folder was recovered from.
pub(crate) fn lost_cluster(folder: &Path) -> Option<Uuid> {
    read_lost_cluster(folder)?.1.trim_end().parse().ok()
}

/// Rejects the record of a recovery that a newer release wrote.
pub(super) fn check_lost_cluster(folder: &Path) -> io::Result<()> {
    let Some((version, _)) = read_lost_cluster(folder) else { return Ok(()) };
    format::check_not_newer(folder.join(LOST_CLUSTER).display(), version, LOST_CLUSTER_VERSION)
}

/// The version of the file, and the text after it.
fn read_lost_cluster(folder: &Path) -> Option<(u64, String)> {
    let bytes = fs::read(folder.join(LOST_CLUSTER)).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let (version, rest) = text.strip_prefix(LOST_CLUSTER_HEAD)?.split_once('\n')?;
    Some((version.parse().ok()?, rest.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVED: [&str; 3] = [LOG, "snapshots", node_file::FILE];

    fn state(folder: &Path, disk: Uuid) {
        NodeFile::open(folder, "orders", disk).expect("it is empty");
        for part in &MOVED[..2] {
            fs::create_dir_all(folder.join(part).join(disk.to_string())).expect("it is new");
        }
    }

    fn has_state(folder: &Path, disk: Uuid) -> bool {
        MOVED[..2].iter().all(|part| folder.join(part).join(disk.to_string()).exists())
            && NodeFile::read(folder).is_ok_and(|file| file.disk == disk)
    }

    #[test]
    fn a_recovery_that_is_interrupted_at_any_step_is_completed_at_the_next_start() {
        for steps in 0..=2 * MOVED.len() {
            let folder = tempfile::tempdir().expect("a temporary directory");
            let (folder, old, new) = (folder.path(), Uuid::now_v7(), Uuid::now_v7());
            let (complete, aside) = (folder.join(COMPLETE), folder.join(format!("lost-{old}")));
            state(folder, old);
            state(&complete, new);
            fs::create_dir(&aside).expect("it is new");
            let moves = [(folder, &*aside), (&*complete, folder)];
            let renames =
                moves.iter().flat_map(|(from, to)| MOVED.map(|part| (from.join(part), to.join(part))));
            renames.take(steps).for_each(|(from, to)| fs::rename(from, to).expect("it is there"));
            resume(folder).expect("it goes on");
            assert!(has_state(folder, new) && has_state(&aside, old), "after {steps} steps");
            assert!(!resume(folder).expect("nothing is left to do"));
        }
    }
}
