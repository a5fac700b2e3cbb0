//! A new cluster that begins with what survivors of a lost one have.
//!
//! Nothing in it decides whether the lost cluster is lost: people do. So the new one is founded as every cluster is, under
//! an id of its own by which the members of the old one are refused, and its only member has a disk of its own.

mod install;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use openraft::{
    EntryPayload, Membership, RaftLogReader,
    alias::{LogIdOf, StoredMembershipOf, VoteOf},
    storage::{IOFlushed, RaftLogStorage},
};
use uuid::Uuid;

use self::install::DRAFT;
use super::{
    bootstrap::disk_failed,
    format::OTHER_RELEASE,
    log::RaftLog,
    node_file::NodeFile,
    snapshot::{Meta, SnapshotFolder, create_folder},
    types::Types,
};
use crate::{Config, Error, Member, NodeId};

pub(crate) use install::lost_cluster;

/// Before a node opens its folder: checks that this release reads it, and fills it from the survivors, when the
/// configuration asks for that.
///
/// # Errors
/// Survivors that cannot be used, and what the disk says. No state is lost by either.
pub(crate) async fn recover(config: &Config) -> Result<(), Error> {
    let Some(path) = config.path.clone() else { return Ok(()) };
    let config = config.clone();
    let runtime = tokio::runtime::Handle::current();
    // The disk may take its time, and what survived may be much.
    let work = tokio::task::spawn_blocking(move || runtime.block_on(recover_into(path, config)));
    work.await.map_err(|error| Error::storage(error.to_string()))?
}

async fn recover_into(path: PathBuf, config: Config) -> Result<(), Error> {
    check_format(&path).map_err(disk_failed)?;
    if install::resume(&path).map_err(disk_failed)? {
        return Ok(());
    }
    let mut survivors = config.recover_from;
    match (config.recover_in_place, NodeFile::is_in(&path)) {
        (true, true) => survivors.push(path.clone()),
        (true, false) => {
            return Err(Error::storage(format!("{} holds no state to recover from", path.display())));
        }
        (false, _) if survivors.is_empty() => return Ok(()),
        (false, true) => {
            tracing::info!(path = %path.display(), "ignoring `recover_from` because this node already has state");
            return Ok(());
        }
        (false, false) => install::check_unused(&path).map_err(disk_failed)?,
    }
    let founder = config.node_id.and_then(|id| Some((id, config.founders.get(&id)?.clone())));
    let Some((id, member)) = founder else { return Ok(()) };
    RecoveredNode { path, id, member, cluster: config.cluster }.from(&survivors).await
}

/// Rejects the folder of another release before anything in it changes. Other errors are reported when it is opened.
fn check_format(folder: &Path) -> io::Result<()> {
    match NodeFile::read(folder) {
        Err(error) if error.kind() == OTHER_RELEASE => Err(error),
        _ => install::check_lost_cluster(folder),
    }
}

/// The node that the new cluster begins with.
struct RecoveredNode {
    path: PathBuf,
    id: NodeId,
    member: Member,
    cluster: String,
}

/// The state of one member of the lost cluster.
struct SurvivorState {
    folder: PathBuf,
    /// The cluster that it was a member of, or was itself recovered from.
    cluster_id: Option<Uuid>,
    log: RaftLog,
    snapshots: SnapshotFolder,
    purged: Option<LogIdOf<Types>>,
    last: Option<LogIdOf<Types>>,
}

impl RecoveredNode {
    async fn from(self, folders: &[PathBuf]) -> Result<(), Error> {
        let mut best: Option<SurvivorState> = None;
        let mut lost = None;
        for folder in folders {
            let survivor = SurvivorState::open(folder).await?;
            lost = lost.max(survivor.cluster_id);
            // The later term first, as members vote: of two logs with the same one, the longer.
            if best.as_ref().is_none_or(|best| best.last < survivor.last) {
                best = Some(survivor);
            }
        }
        let Some(best) = best else { return Ok(()) };
        let (from, index) = (best.folder.display().to_string(), best.last.map_or(0, |last| last.index));
        self.write(best, lost).await.map_err(disk_failed)?;
        tracing::warn!(
            from,
            index,
            cluster = self.cluster,
            "bootstrapping a new cluster from a survivor's state; writes acknowledged after this entry are lost"
        );
        Ok(())
    }

    /// All of it in a draft first: a crash leaves nothing that looks like a state.
    async fn write(&self, survivor: SurvivorState, lost: Option<Uuid>) -> io::Result<()> {
        let draft = self.path.join(DRAFT);
        match fs::remove_dir_all(&draft) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        create_folder(&draft)?;
        self.copy_snapshot(&survivor, &draft)?;
        self.copy_log(survivor, &draft).await?;
        if let Some(lost) = lost {
            install::write_lost_cluster(&draft, lost)?;
        }
        // It has no place: which cluster this is will be decided when it is founded.
        NodeFile::open(&draft, &self.cluster, Uuid::now_v7())?;
        install::commit(&self.path)
    }

    /// Whatever members there were: the new cluster begins with this one.
    fn alone(&self) -> Membership<NodeId, Member> {
        let nodes = BTreeMap::from([(self.id, self.member.clone())]);
        Membership::new(vec![BTreeSet::from([self.id])], nodes).expect("its only voter is among its nodes")
    }

    fn copy_snapshot(&self, survivor: &SurvivorState, draft: &Path) -> io::Result<()> {
        let Some(snapshot) = survivor.snapshots.current()? else { return Ok(()) };
        let old = snapshot.meta();
        let membership = StoredMembershipOf::<Types>::new(*old.last_membership.log_id(), self.alone());
        let meta = Meta { last_log_id: old.last_log_id, last_membership: membership };
        let kept = SnapshotFolder::open(&draft.join("snapshots"))?;
        snapshot.read(|state| kept.write(&meta, |to| io::copy(state, to).map(drop)).map(drop))
    }

    async fn copy_log(&self, mut survivor: SurvivorState, draft: &Path) -> io::Result<()> {
        let mut log = RaftLog::open(&draft.join("log"), crate::Durability::Sync)?;
        if let Some(purged) = survivor.purged {
            log.purge(purged).await?;
        }
        let mut next = survivor.purged.map_or(0, |purged| purged.index + 1);
        loop {
            let mut entries = survivor.log.limited_get_log_entries(next, u64::MAX).await?;
            let Some(last) = entries.last() else { break };
            next = last.log_id.index + 1;
            for entry in &mut entries {
                if let EntryPayload::Membership(members) = &mut entry.payload {
                    *members = self.alone();
                }
            }
            log.append(entries, IOFlushed::noop()).await?;
        }
        // Waits until all before it is on the disk. No leader of the lost cluster comes before it in a term.
        let voted = survivor.log.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
        let term = voted.max(survivor.last.map_or(0, |last| last.leader_id.term));
        log.save_vote(&VoteOf::<Types>::new(term, self.id)).await
    }
}

impl SurvivorState {
    async fn open(folder: &Path) -> Result<Self, Error> {
        let file = check_format(folder)
            .and_then(|()| NodeFile::read(folder))
            .map_err(|error| unusable(folder, &error))?;
        let cluster_id = file.place.map(|place| place.cluster_id).or_else(|| lost_cluster(folder));
        Self::open_all(folder, cluster_id).await.map_err(|error| unusable(folder, &error))
    }

    /// The log is locked: the survivor must have stopped.
    async fn open_all(folder: &Path, cluster_id: Option<Uuid>) -> io::Result<Self> {
        let mut log = RaftLog::open(&folder.join("log"), crate::Durability::Sync)?;
        let snapshots = SnapshotFolder::open(&folder.join("snapshots"))?;
        let state = log.get_log_state().await?;
        let (purged, last) = (state.last_purged_log_id, state.last_log_id);
        if last.is_none() {
            return Err(io::Error::other("its log is empty, so it was never a cluster member"));
        }
        Ok(Self { folder: folder.to_owned(), cluster_id, log, snapshots, purged, last })
    }
}

fn unusable(folder: &Path, error: &io::Error) -> Error {
    Error::storage(format!("failed to recover from {}, which cannot be used: {error}", folder.display()))
}
