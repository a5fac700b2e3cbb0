//! The file `node`, whose first line decides which format the whole folder is in.
use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use uuid::Uuid;

use super::{
    VERSION, draft,
    problem::{at, damaged, other_version},
};

const FILE: &str = "node";
const HEAD: &str = "convoke cluster node ";
/// In place of the version while files are replaced. No release starts on it.
const MIGRATING: &str = "migrating";
/// Longer than any node file of format 1.
const BYTES_MAX: u64 = 4096;
/// A version 7 UUID with the time 0.
const OLDEST_CLUSTER_ID: u128 = 0x7000_8000_0000_0000_0000;

/// The node file of a folder whose migration has not begun or not ended.
#[derive(Debug)]
pub(super) struct NodeFile {
    path: PathBuf,
    /// The new form of every file is complete, and some may have replaced the old ones.
    pub(super) is_migrating: bool,
    cluster: String,
    disk: Uuid,
    /// `None`: the node never became a member.
    pub(super) id: Option<u64>,
}

impl NodeFile {
    /// Returns `None` if the folder is up to date.
    pub(super) fn read(folder: &Path) -> io::Result<Option<Self>> {
        let path = folder.join(FILE);
        if !path.try_exists().unwrap_or(folder.is_dir()) {
            return Err(io::Error::other(
                "it has no file `node`. Pass the `persistent_state_path` of one member, and repeat `--raft` for each",
            ));
        }
        let mut bytes = Vec::new();
        File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes)).map_err(at(&path))?;
        let text = String::from_utf8_lossy(&bytes);
        let invalid = || damaged(&path, "it is not a node file");
        let version = text.lines().next().and_then(|line| line.strip_prefix(HEAD)).ok_or_else(invalid)?;
        let is_migrating = version == MIGRATING;
        match if is_migrating { 1 } else { version.parse().map_err(|_| invalid())? } {
            1 => Self::parse(&path, is_migrating, &bytes).map(Some).ok_or_else(invalid),
            VERSION => Ok(None),
            version => Err(other_version(&path, version)),
        }
    }

    fn parse(path: &Path, is_migrating: bool, bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.lines().skip(1);
        let cluster = lines.next()?.strip_prefix("cluster ")?.to_owned();
        let disk = lines.next()?.strip_prefix("disk ")?.parse().ok()?;
        let id = match lines.next() {
            Some(line) => Some(line.strip_prefix("id ")?.parse().ok()?),
            None => None,
        };
        Some(Self { path: path.to_owned(), is_migrating, cluster, disk, id })
    }

    /// Commits the migration. From now on no release opens the folder, and the next run only replaces files.
    pub(super) fn mark_migrating(&self) -> io::Result<()> {
        self.write(MIGRATING, self.id.map(|id| format!("id {id}\n")))
    }

    /// Ends the migration.
    pub(super) fn mark_current(&self) -> io::Result<()> {
        let place = self.id.map(|id| format!("cluster-id {}\nid {id}\n", self.cluster_id()));
        self.write(&VERSION.to_string(), place)
    }

    /// Format 1 has no cluster ID, and the name is all that every member is sure to have in common: logs and snapshots
    /// differ. IDs are ordered by age, and this cluster is older than any that was bootstrapped with an ID.
    fn cluster_id(&self) -> Uuid {
        Uuid::from_u128(OLDEST_CLUSTER_ID | u128::from(crc32fast::hash(self.cluster.as_bytes())))
    }

    fn write(&self, version: &str, place: Option<String>) -> io::Result<()> {
        let Self { path, cluster, disk, .. } = self;
        let text = format!("{HEAD}{version}\ncluster {cluster}\ndisk {disk}\n{}", place.unwrap_or_default());
        draft::write(path, |to| to.write_all(text.as_bytes()))?;
        draft::install(path)
    }
}
