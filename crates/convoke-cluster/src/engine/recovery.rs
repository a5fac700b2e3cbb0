//! A new cluster that begins with what survivors of a lost one have.
//!
//! Nothing in it decides whether the lost cluster is lost: people do. So the new one is founded as every cluster is, under
//! an id of its own by which the members of the old one are refused, and its only member has a disk of its own.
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

use super::{
    bootstrap::disk_failed,
    log::RaftLog,
    node_file::NodeFile,
    snapshot::{Meta, SnapshotFolder, create_folder, sync_folder},
    types::Types,
};
use crate::{Config, Error, Member, NodeId};

/// Behind the name of the folder where the new state is put together, beside its place.
const DRAFT: &str = ".recovering";

/// Before a node opens its folder: fills it from the survivors, when the configuration names some and the folder is new.
///
/// # Errors
/// Survivors that cannot be used, and what the disk says. The folder is then as it was.
pub(crate) async fn recover(config: &Config) -> Result<(), Error> {
    let (Some(path), Some(id)) = (config.path.clone(), config.node_id) else { return Ok(()) };
    if config.recover_from.is_empty() {
        return Ok(());
    }
    if NodeFile::is_in(&path) {
        tracing::info!(path = %path.display(), "ignoring `recover_from` because this node already has state");
        return Ok(());
    }
    let Some(member) = config.founders.get(&id).cloned() else { return Ok(()) };
    let begun = RecoveredNode { path, id, member, cluster: config.cluster.clone() };
    let survivors = config.recover_from.clone();
    let runtime = tokio::runtime::Handle::current();
    // The disk may take its time, and what survived may be much.
    let work = tokio::task::spawn_blocking(move || runtime.block_on(begun.from(&survivors)));
    work.await.map_err(|error| Error::storage(error.to_string()))?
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
    log: RaftLog,
    snapshots: SnapshotFolder,
    purged: Option<LogIdOf<Types>>,
    last: Option<LogIdOf<Types>>,
}

impl RecoveredNode {
    async fn from(self, folders: &[PathBuf]) -> Result<(), Error> {
        let mut best: Option<SurvivorState> = None;
        for folder in folders {
            let survivor = SurvivorState::open(folder).await?;
            // The later term first, as members vote: of two logs with the same one, the longer.
            if best.as_ref().is_none_or(|best| best.last < survivor.last) {
                best = Some(survivor);
            }
        }
        let Some(best) = best else { return Ok(()) };
        let (from, index) = (best.folder.display().to_string(), best.last.map_or(0, |last| last.index));
        self.write(best).await.map_err(disk_failed)?;
        tracing::warn!(
            from,
            index,
            cluster = self.cluster,
            "bootstrapping a new cluster from a survivor's state; writes acknowledged after this entry are lost"
        );
        Ok(())
    }

    /// All of it beside its place first: a crash leaves nothing that looks like a state.
    async fn write(&self, survivor: SurvivorState) -> io::Result<()> {
        let mut draft = self.path.clone().into_os_string();
        draft.push(DRAFT);
        let draft = PathBuf::from(draft);
        match fs::remove_dir_all(&draft) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        create_folder(&draft)?;
        self.copy_snapshot(&survivor, &draft)?;
        self.copy_log(survivor, &draft).await?;
        // It has no place: which cluster this is will be decided when it is founded.
        NodeFile::open(&draft, &self.cluster, Uuid::now_v7())?;
        fs::rename(&draft, &self.path)?; // refused when something is there
        sync_folder(
            self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")),
        )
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
        NodeFile::read(folder).map_err(|error| unusable(folder, &error))?;
        Self::open_all(folder).await.map_err(|error| unusable(folder, &error))
    }

    /// The log is locked: the survivor must have stopped.
    async fn open_all(folder: &Path) -> io::Result<Self> {
        let mut log = RaftLog::open(&folder.join("log"), crate::Durability::Sync)?;
        let snapshots = SnapshotFolder::open(&folder.join("snapshots"))?;
        let state = log.get_log_state().await?;
        let (purged, last) = (state.last_purged_log_id, state.last_log_id);
        if last.is_none() {
            return Err(io::Error::other("its log is empty, so it was never a cluster member"));
        }
        Ok(Self { folder: folder.to_owned(), log, snapshots, purged, last })
    }
}

fn unusable(folder: &Path, error: &io::Error) -> Error {
    Error::storage(format!("`recover_from` names {}, which cannot be used: {error}", folder.display()))
}
