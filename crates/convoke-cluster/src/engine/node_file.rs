use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::format;
use crate::NodeId;

/// The name of the file in the folder of a node.
pub(crate) const FILE: &str = "node";
/// The first line is this and the version, in every release.
const HEAD: &str = "convoke cluster node ";
const VERSION: u64 = 2;
/// What `convoke migrate` puts in place of the version while it replaces the folder's files.
const MIGRATING: &str = "migrating";
/// Longer than any node file.
const BYTES_MAX: u64 = 4096;

/// The place of a node: which member of which cluster it is. A name may be given to a second cluster, by mistake or
/// when the first one is lost; its id is never given again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterPlace {
    pub(crate) cluster_id: Uuid,
    pub(crate) id: NodeId,
}

/// The file that names the node whose state a folder holds. Without it, a node that lost its disk could not be told
/// from one that has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeFile {
    /// `None`: in memory.
    path: Option<PathBuf>,
    pub(crate) cluster: String,
    /// The name of this disk, made up when it was empty.
    pub(crate) disk: Uuid,
    /// The node's place, once it has one.
    pub(crate) place: Option<ClusterPlace>,
}

impl NodeFile {
    /// For a node that keeps nothing: each run is a new disk.
    pub(crate) fn in_memory(cluster: &str, disk: Uuid) -> Self {
        Self { path: None, cluster: cluster.to_owned(), disk, place: None }
    }

    /// The node file of this folder, made when there is none. Blocks: for the start of a node.
    ///
    /// # Errors
    /// What the disk says, or that the folder is another cluster's.
    pub(crate) fn open(folder: &Path, cluster: &str, new: Uuid) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let path = folder.join(FILE);
        match read(&path) {
            Ok(text) => {
                let plate = parse(&text).ok_or_else(|| unreadable(&path))?;
                if plate.cluster != cluster {
                    let text =
                        format!("{} holds the state of the cluster {:?}", folder.display(), plate.cluster);
                    return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                }
                Ok(Self { path: Some(path), ..plate })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let plate = Self { path: Some(path), cluster: cluster.to_owned(), disk: new, place: None };
                plate.write()?;
                Ok(plate)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns `true` if this folder holds a state.
    pub(crate) fn is_in(folder: &Path) -> bool {
        folder.join(FILE).exists()
    }

    /// The node file of a folder that must have one, to look at it.
    ///
    /// # Errors
    /// What the disk says, or that it is damaged.
    pub(crate) fn read(folder: &Path) -> io::Result<Self> {
        Self::read_at(&folder.join(FILE))
    }

    /// The same, under another name.
    ///
    /// # Errors
    /// What the disk says, or that it is damaged.
    pub(crate) fn read_at(path: &Path) -> io::Result<Self> {
        parse(&read(path)?).ok_or_else(|| unreadable(path))
    }

    /// Writes the node's place down, for good.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn set_place(&mut self, place: ClusterPlace) -> io::Result<()> {
        if self.place == Some(place) {
            return Ok(());
        }
        self.place = Some(place);
        self.write()
    }

    fn write(&self) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let draft = path.with_extension("draft");
        let mut file = File::create(&draft)?;
        let place =
            self.place.map(|ClusterPlace { cluster_id, id }| format!("cluster-id {cluster_id}\nid {id}\n"));
        let Self { cluster, disk, .. } = self;
        write!(file, "{HEAD}{VERSION}\ncluster {cluster}\ndisk {disk}\n{}", place.unwrap_or_default())?;
        file.sync_all()?;
        fs::rename(&draft, path)?;
        // The name is on the disk only when its folder is.
        path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
    }
}

fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    // First the version: a newer file may have any length and encoding.
    check_version(path, &String::from_utf8_lossy(&bytes))?;
    String::from_utf8(bytes)
        .ok()
        .filter(|text| text.len() as u64 <= BYTES_MAX)
        .ok_or_else(|| unreadable(path))
}

fn check_version(path: &Path, text: &str) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    match text.lines().next().and_then(|line| line.strip_prefix(HEAD)) {
        Some("1") => Err(format::needs_migration(folder)),
        Some(MIGRATING) => Err(format::migration_unfinished(folder)),
        version => match version.and_then(|version| version.parse().ok()) {
            Some(found) => format::check_not_newer(path.display(), found, VERSION),
            None => Ok(()),
        },
    }
}

fn unreadable(path: &Path) -> io::Error {
    let text = format!("{} is not a valid cluster node file", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn parse(text: &str) -> Option<NodeFile> {
    let mut lines = text.lines();
    if lines.next()?.strip_prefix(HEAD)?.parse() != Ok(VERSION) {
        return None;
    }
    let cluster = lines.next()?.strip_prefix("cluster ")?.to_owned();
    let disk = lines.next()?.strip_prefix("disk ")?.parse().ok()?;
    let place = match lines.next() {
        Some(line) => Some(ClusterPlace {
            cluster_id: line.strip_prefix("cluster-id ")?.parse().ok()?,
            id: lines.next()?.strip_prefix("id ")?.parse().ok()?,
        }),
        None => None,
    };
    Some(NodeFile { path: None, cluster, disk, place })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_remembers_whose_it_is() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let disk = Uuid::now_v7();
        let mut plate = NodeFile::open(folder.path(), "orders", disk).expect("it is empty");
        assert_eq!((plate.disk, plate.place), (disk, None));
        let place = ClusterPlace { cluster_id: Uuid::now_v7(), id: 3 };
        plate.set_place(place).expect("it can be written");
        let again = NodeFile::open(folder.path(), "orders", Uuid::now_v7()).expect("it is there");
        assert_eq!((again.disk, again.place), (disk, Some(place)));
    }

    #[test]
    fn another_clusters_folder_and_a_damaged_plate_are_refused() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        NodeFile::open(folder.path(), "orders", Uuid::now_v7()).expect("it is empty");
        let error = NodeFile::open(folder.path(), "stock", Uuid::now_v7()).expect_err("it is not ours");
        assert!(error.to_string().contains("\"orders\""), "{error}");
        for text in ["", "convoke cluster node two\n", "convoke cluster node 2\ncluster orders\n"] {
            fs::write(folder.path().join(FILE), text).expect("it can be written");
            let error = NodeFile::open(folder.path(), "orders", Uuid::now_v7()).expect_err("it is damaged");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{text:?}");
        }
    }
}
