//! A node that was removed, and is started again to join anew: its old state is put aside first.

use std::{collections::BTreeSet, fs, io, path::Path, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{disk_failed, settle::was_removed};
use crate::{
    Config, Error,
    engine::{
        log::wait_until_unlocked,
        net::{ConnectMembers, LinkTiming, MemberIdentity, Net},
        node_file::{self, NodeFile},
        snapshot::{create_folder, sync_folder},
    },
};

/// How long a node waits for a leader of its members, to hear whether it was removed.
const LEADER_WITHIN: Duration = Duration::from_secs(3);
/// The pause between two questions.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// What lies in the folder of a node, beside the file that names it.
const PARTS: [&str; 2] = ["log", "snapshots"];
/// The name of that file once the cluster said that the node was removed. From then on the rest belongs to nobody, and is moved
/// whatever happens between: a part of it must not be taken for a state.
const MARK: &str = "node.removed";

/// Before a node opens its folder: moves what is in it into a folder of its own there, when the cluster says that this node
/// was removed, and the configuration lets it join again.
///
/// # Errors
/// What the disk says, and that another process uses the folder.
pub(crate) async fn put_aside_if_removed(
    config: &Config,
    address: &str,
    connect: Arc<dyn ConnectMembers>,
) -> Result<(), Error> {
    let Some(path) = config.path.clone() else { return Ok(()) };
    if !path.join(MARK).exists() {
        if !config.auto_join || config.join.is_empty() || !NodeFile::is_in(&path) {
            return Ok(());
        }
        let file = NodeFile::read(&path).map_err(disk_failed)?;
        let Some(place) = file.place else { return Ok(()) };
        let identity = MemberIdentity::new(&config.cluster, address, config.secret.as_ref());
        identity.set_place(place);
        let calls = Net::new(identity, LinkTiming::default(), connect).calls();
        let others: BTreeSet<_> = config.join.iter().cloned().collect();
        let until = Instant::now() + LEADER_WITHIN;
        loop {
            match was_removed(&calls, address, others.clone(), (place, file.disk)).await {
                Some(true) => break,
                // The members may be electing a leader, who knows.
                None if Instant::now() < until => sleep(ASK_AGAIN_AFTER).await,
                _ => return Ok(()),
            }
        }
        tracing::warn!(
            id = place.id,
            "this node was removed; moving its state aside and rejoining as a new member"
        );
    }
    let put = tokio::task::spawn_blocking(move || put_aside(&path)).await;
    put.map_err(io::Error::other).and_then(|done| done).map_err(disk_failed)
}

fn put_aside(folder: &Path) -> io::Result<()> {
    wait_until_unlocked(&folder.join(PARTS[0]))?;
    let mark = folder.join(MARK);
    if !mark.exists() {
        fs::rename(folder.join(node_file::FILE), &mark)?;
        sync_folder(folder)?;
    }
    let aside = folder.join(format!("removed-{}", NodeFile::read_at(&mark)?.disk));
    create_folder(&aside)?;
    for part in PARTS {
        match fs::rename(folder.join(part), aside.join(part)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    sync_folder(folder)?;
    fs::rename(&mark, aside.join(node_file::FILE))?;
    sync_folder(folder)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn what_was_put_aside_by_half_is_put_aside_wholly_at_the_next_start() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let disk = Uuid::now_v7();
        let parts = || PARTS.map(|part| folder.path().join(part).exists());
        NodeFile::open(folder.path(), "orders", disk).expect("it is empty");
        PARTS.iter().for_each(|part| fs::create_dir(folder.path().join(part)).expect("it is new"));
        // The node died after it had moved one part.
        fs::rename(folder.path().join("node"), folder.path().join(MARK)).expect("it is there");
        let aside = folder.path().join(format!("removed-{disk}"));
        fs::create_dir(&aside).expect("it is new");
        fs::rename(folder.path().join("log"), aside.join("log")).expect("it is there");
        assert_eq!(parts(), [false, true]);
        put_aside(folder.path()).expect("it goes on");
        assert_eq!(parts(), [false, false]);
        assert!(!folder.path().join(MARK).exists() && aside.join("snapshots").exists());
        assert_eq!(NodeFile::read(&aside).expect("it is kept").disk, disk);
    }
}
