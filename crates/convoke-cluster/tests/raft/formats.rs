//! State that an earlier release or an invented later one wrote.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use convoke_cluster::{At, Cluster, Config, CoordinatorHealth, ErrorKind, Member, StateMachine};
use convoke_testing::eventually;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::support::{Journal, Lines, Nodes, PATIENCE, free_address, write};

const SEGMENT: &str = "log/00000000000000000001.log";
const SNAPSHOT: &str = "snapshots/00000000000000000000-00000000000000000001.snapshot";
const ID: &str = "01a2af42-7d16-71b1-a103-cdbd90571ec8";

/// The header of the first segment.
const HEAD: &[u8] = &[0, 1, 0, 0, 0, 0];
/// The vote for node 1 in term 1.
const VOTE: &[u8] = &[2, 1, 1, 1, 1];
/// Entry 0 of term 1 is committed.
const COMMITTED: &[u8] = &[5, 1, 1, 0];
/// Entry 0 of term 1, up to its payload.
const ENTRY: &[u8] = &[1, 1, 0];
/// A snapshot up to entry 0 of term 1, without members.
const META: &[u8] = &[1, 1, 0, 0, 0, 0, 0];

/// The folder of node 1, with an empty log.
fn folder() -> TempDir {
    let folder = tempfile::tempdir().expect("a directory");
    put(
        &folder,
        "node",
        format!("convoke cluster node 2\ncluster convoke\ndisk {ID}\ncluster-id {ID}\nid 1\n"),
    );
    put(&folder, "log/lock", "");
    put(&folder, SEGMENT, segment(&[(2, HEAD), (2, VOTE)]));
    folder
}

fn put(folder: &TempDir, file: &str, bytes: impl AsRef<[u8]>) {
    let path = folder.path().join(file);
    fs::create_dir_all(path.parent().expect("it is in a folder")).expect("it can be created");
    fs::write(path, bytes).expect("it can be written");
}

/// Records with their versions, written as one batch that was never synced.
fn segment(records: &[(u8, &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (version, body) in records {
        let length = u32::try_from(body.len()).expect("it is short").to_le_bytes();
        let rest = [&[0, 0, 0, 0, *version], *body].concat();
        let place = [1, bytes.len() as u64].map(u64::to_le_bytes).concat();
        let checksum = crc32fast::hash(&[&place[..], &length, &rest].concat());
        bytes.extend([&length[..], &checksum.to_le_bytes(), &rest].concat());
    }
    bytes
}

fn snapshot(meta: &[u8], state: &[u8]) -> Vec<u8> {
    let mut bytes = b"CVKSNAP\x02".to_vec();
    for (number, block) in (0_u32..).zip([meta, state, &[]]) {
        let length = (block.len() as u64).to_le_bytes();
        let checksum = crc32fast::hash(&[&number.to_le_bytes()[..], &length, block].concat());
        bytes.extend([&length[..4], &checksum.to_le_bytes(), block].concat());
    }
    bytes
}

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).expect("it is a folder") {
        let path = entry.expect("it can be listed").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(path).expect("it can be read"));
        }
    }
    found
}

fn config(folder: &Path) -> Config {
    let address = free_address();
    Config::new(&address).node_id(1).founder(1, Member::new("n1", &address)).persistent(folder)
}

/// Why the node does not run. On a busy machine the start can return before the state is loaded.
async fn failure(config: Config) -> String {
    let node = match Cluster::start(config).await {
        Ok(node) => node,
        Err(error) => return error.to_string(),
    };
    let failed = async || match node.health() {
        CoordinatorHealth::Down(why) if why.contains("failed") || why.contains("stopped") => Ok(why),
        other => Err(other),
    };
    eventually("the node fails", failed).await
}

/// The node fails with this text, gives no harmful advice, and leaves its files as they are.
async fn refuses(folder: &TempDir, config: Config, expected: &str) {
    let before = files(folder.path());
    let said = failure(config).await;
    assert!(said.contains(expected), "{said}");
    for harmful in ["damaged", "empty", "data away", "new member"] {
        assert!(!said.contains(harmful), "{said}");
    }
    assert!(files(folder.path()) == before, "the files changed: {said}");
}

#[tokio::test]
async fn a_node_that_meets_format_1_or_an_unfinished_migration_names_the_command() {
    for version in ["1", "migrating"] {
        let (folder, elsewhere) = (folder(), tempfile::tempdir().unwrap());
        put(&folder, "node", format!("convoke cluster node {version}\ncluster convoke\ndisk {ID}\nid 1\n"));
        put(&folder, SEGMENT, segment(&[(1, HEAD), (1, VOTE)]));
        put(&folder, "log/2.log-draft", "a node removes this when it opens the log");
        let (path, command) =
            (folder.path(), format!("`convoke migrate --raft {}`", folder.path().display()));
        refuses(&folder, config(path), &command).await;
        refuses(&folder, config(elsewhere.path()).recover_from(path), &command).await;
    }
}

#[tokio::test]
async fn files_and_records_of_a_newer_release_are_named_and_left_alone() {
    let log = |version, body: &[u8]| segment(&[(2, HEAD), (2, VOTE), (version, body)]);
    let mut behind_a_torn_record = segment(&[(2, HEAD), (2, VOTE), (3, VOTE)]);
    behind_a_torn_record[segment(&[(2, HEAD)]).len() + 4] ^= 1;
    let cases = [
        ("node", [&b"convoke cluster node 3\n"[..], &[0xff; 5000]].concat()),
        ("recovered-from", b"convoke recovered from 2\n".to_vec()),
        (SEGMENT, segment(&[(3, HEAD)])),
        (SEGMENT, log(3, VOTE)),
        (SEGMENT, behind_a_torn_record),
        (SEGMENT, log(2, &[9])),                             // a kind of record
        (SEGMENT, log(2, &[VOTE, &[1]].concat())),           // a field
        (SEGMENT, log(2, &[ENTRY, &[9]].concat())),          // a kind of entry
        (SEGMENT, log(2, &[ENTRY, &[1, 0, 0, 9]].concat())), // a kind of proposal
        (SNAPSHOT, b"CVKSNAP\x03".to_vec()),
        (SNAPSHOT, snapshot(&[META, &[1]].concat(), &[1])), // a field of the header
        (SNAPSHOT, snapshot(META, &[2])),                   // the version of the image
        (SNAPSHOT, snapshot(META, &[1, 1, 0, 0, 0, 0xff])), // a record of the image
    ];
    for (file, bytes) in cases {
        let folder = folder();
        if file == SNAPSHOT {
            put(&folder, SEGMENT, segment(&[(2, HEAD), (2, VOTE), (2, &[ENTRY, &[0]].concat())]));
        }
        put(&folder, file, bytes);
        refuses(&folder, config(folder.path()), "a newer release wrote").await;
    }
}

#[tokio::test]
async fn a_committed_command_of_a_newer_release_stops_the_node() {
    let (store, locks) = (1, 2);
    for machine in [store, locks] {
        for command in [[2, 0], [1, 9]] {
            let folder = folder();
            let entry = [ENTRY, &[1, 0, 0, machine, 2], &command].concat();
            put(&folder, SEGMENT, segment(&[(2, HEAD), (2, VOTE), (2, &entry), (2, COMMITTED)]));
            refuses(&folder, config(folder.path()), "a newer release wrote log entry 0").await;
        }
    }
}

/// The release of [`Journal`] that does not know commands that begin with `v2` yet.
#[derive(Default)]
struct EarlierJournal(Journal);

impl StateMachine for EarlierJournal {
    type Image = Lines;

    fn is_newer(command: &[u8]) -> bool {
        command.starts_with(b"v2")
    }

    fn apply(&mut self, at: At, command: &[u8]) -> Bytes {
        self.0.apply(at, command)
    }

    fn image(&self) -> Lines {
        self.0.image()
    }

    fn restore(&mut self, image: &mut dyn Read) -> io::Result<()> {
        self.0.restore(image)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_stops_at_a_newer_custom_command_and_applies_it_once_after_its_upgrade() {
    let mut nodes = Nodes::on_disk(3);
    nodes.start(1).await;
    nodes.start(2).await;
    write(&nodes.running[&1], "v1").await.unwrap();
    write(&nodes.running[&1], "v2").await.unwrap();
    let earlier = Cluster::start_with(nodes.config(3), EarlierJournal::default()).await.unwrap();
    let stopped = async || match earlier.health() {
        CoordinatorHealth::Down(why) if why.contains("a newer release wrote log entry") => Ok(()),
        other => Err(other),
    };
    eventually("the earlier release stops", stopped).await;
    assert_eq!(earlier.read(|journal| journal.0.lines.clone()), ["v1"]);
    earlier.shutdown().await;
    drop(earlier);
    let upgraded = nodes.start(3).await;
    eventually("it catches up", async || upgraded.read(|journal| journal.lines == ["v1", "v2"])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_rejects_a_newer_command_and_keeps_running() {
    let nodes = Nodes::in_memory(2);
    let (one, two) = tokio::join!(Cluster::start(nodes.config(1)), Cluster::start(nodes.config(2)));
    for node in [&one.unwrap(), &two.unwrap()] {
        let error = node.propose(&[2, 0][..], Instant::now() + PATIENCE).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Refused && error.to_string().contains("newer release"), "{error}");
        node.propose("no command of any release", Instant::now() + PATIENCE).await.unwrap();
    }
}
