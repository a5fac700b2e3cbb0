//! `convoke migrate --raft`, on what `f89cd0b` wrote.
mod folder;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    os::unix::{fs::PermissionsExt, process::ExitStatusExt},
    path::Path,
    process::Command,
    time::Duration,
};

use convoke_cluster::{Cluster, Config, Member, Timing};
use convoke_testing::servers::free_port;
use rustix::process::Signal;
use serde_json::Value;

use self::folder::{DATA_SET, Files, Folder, frame, segment, segment_name};
use crate::support::convoke;

/// Node 1 alone, on a free port.
fn config(folder: &Path) -> Config {
    let address = format!("127.0.0.1:{}", free_port().expect("a free port"));
    Config::new(&address)
        .node_id(1)
        .timing(Timing::LAN_FAST)
        .founder(1, Member::new("n1", &address))
        .persistent(folder)
}

/// A node finds every value of the data set. It recovers from the folder, because the other members are not running.
async fn has_all_values(folder: &Folder) {
    let recovered = tempfile::tempdir().expect("a directory");
    let node = Cluster::start(config(recovered.path()).recover_from(folder.path())).await.expect("it opens");
    node.wait_for_leadership(Duration::from_secs(60)).await.expect("it needs no other member");
    let expected: Value =
        serde_json::from_slice(&fs::read(format!("{DATA_SET}.json")).expect("a file")).expect("JSON");
    for (key, value) in expected["values"].as_object().expect("values by key") {
        let found = node.kv().get(key).await.expect("it leads").map(|value| value.bytes);
        assert_eq!(found.as_deref(), value.as_str().map(str::as_bytes), "{key}");
    }
}

fn migrated(files: &Files) -> Files {
    let folder = Folder::with(files);
    folder.migrate(&[]).ended(0);
    folder.files()
}

#[tokio::test(flavor = "multi_thread")]
async fn released_folders_open_whole_with_one_cluster_id_that_is_older_than_any_new_one() {
    let folders =
        [Folder::released("n1"), Folder::released("n2"), Folder::released("n3"), Folder::segmented()];
    let mut ids = BTreeSet::new();
    for folder in &folders {
        folder.migrate(&[]).ended(0).said(&["step 1: Raft", "the migration is complete"]);
        folder.migrate(&[]).ended(0).said(&["nothing to do"]);
        let node = String::from_utf8(folder.read("node".as_ref())).unwrap();
        ids.insert(node.lines().find_map(|line| line.strip_prefix("cluster-id ")).unwrap().to_owned());
    }
    // The ID must never change: members may be migrated by different releases.
    assert_eq!(Vec::from_iter(ids), ["00000000-0000-7000-8000-00004e9ca943"]);
    // The third member was killed before the last writes.
    let [first, second, _, segmented] = &folders;
    tokio::join!(has_all_values(first), has_all_values(second), has_all_values(segmented));
}

#[test]
fn only_segment_headers_and_memberships_change_and_files_keep_their_mode() {
    let folder = Folder::segmented();
    let (path, records) =
        (folder.path().join(segment_name(1)), || [1, 2, 3].map(|n| folder.records(n)).concat());
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    let old = records();
    folder.migrate(&[]).ended(0);
    let new = records();
    assert_eq!(old.len(), new.len());
    let is_vote = |record: &Vec<u8>| record[0] == 2;
    assert!(old.iter().any(is_vote));
    for (old, new) in old.iter().zip(&new).filter(|(old, new)| old != new) {
        let is_membership_of_three = old[0] == 1 && new.len() == old.len() + 3;
        assert!(old[0] == 0 || is_membership_of_three, "{old:?} became {new:?}");
    }
    assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_dry_run_reports_the_same_steps_and_changes_nothing() {
    let folder = Folder::segmented();
    fs::remove_file(folder.path().join("log/lock")).unwrap();
    let before = folder.files();
    let planned = folder.migrate(&["--dry-run", "--output", "json"]).ended(0).json();
    assert!(folder.files() == before);
    assert_eq!(planned["steps"], folder.migrate(&["--output", "json"]).ended(0).json()["steps"]);
}

#[test]
fn a_folder_that_a_node_holds_is_refused() {
    let folder = Folder::segmented();
    let (before, lock) = (folder.files(), File::open(folder.path().join("log/lock")).unwrap());
    lock.lock().unwrap();
    for flags in [&[][..], &["--dry-run"]] {
        folder.migrate(flags).ended(1).said(&["a running node", "Stop all members"]);
    }
    assert!(folder.files() == before);
}

#[test]
fn a_folder_that_is_no_members_is_refused() {
    let folder = Folder::segmented();
    for wrong in ["log", "node", "missing"] {
        let path = folder.path().join(wrong);
        convoke(&["migrate", "--raft", path.to_str().unwrap()]).ended(1).said(&["`persistent_state_path`"]);
    }
}

#[test]
fn a_torn_write_at_the_end_is_left_out_with_a_warning() {
    let folder = Folder::segmented();
    let (whole, mut bytes) = (folder.files(), segment(3, &folder.records(3)));
    let (synced, vote) = (bytes.len(), [2, 9, 1, 1, 0]);
    // Of one batch, the second record reached the disk, and the first only in part.
    bytes.extend(frame(3, synced, synced, 1, &vote));
    bytes[synced + 14] = 0;
    bytes.extend(frame(3, bytes.len(), synced, 1, &vote));
    folder.write(&segment_name(3), bytes);
    folder.migrate(&[]).ended(0).said(&["warning", "never synced"]);
    assert!(folder.files() == migrated(&whole));
}

#[test]
fn damaged_and_newer_folders_are_refused_unchanged() {
    let folder = Folder::segmented();
    let (whole, snapshot, last) = (folder.files(), folder.snapshot_name(), segment(3, &folder.records(3)));
    let changed = |name: &Path, at: usize, byte: u8| {
        let mut bytes = whole[name].clone();
        assert_ne!(std::mem::replace(&mut bytes[at], byte), byte);
        (name.to_owned(), Some(bytes))
    };
    let followed_by = |version, body: &[u8]| {
        (segment_name(3), Some([&last[..], &frame(3, last.len(), last.len(), version, body)].concat()))
    };
    let cases = [
        (changed(&segment_name(1), 2, 0xff), "the record at byte 0"),
        (changed(&segment_name(2), 500, 0xff), "is incomplete or has changed"),
        (changed(&segment_name(3), 500, 0xff), "is incomplete or has changed"),
        ((segment_name(2), Some(segment(2, &folder.records(2)[..5]))), "is incomplete or has changed"),
        ((segment_name(2), None), "the segment after it is missing"),
        (followed_by(1, &[1, 9, 0xff, 0x7f, 0]), "does not follow"),
        (followed_by(1, &[9]), "cannot be decoded"),
        (changed(&snapshot, 1000, 0xff), "block 1 has changed"),
        ((snapshot.clone(), Some(whole[&snapshot][..1000].to_vec())), "its end is missing"),
        ((snapshot.clone(), None), "the snapshot up to entry"),
        (("node".into(), Some(b"convoke cluster node 1\n".to_vec())), "not a node file"),
        (changed("node".as_ref(), 21, b'2'), "different formats"),
        (changed("node".as_ref(), 21, b'3'), "a newer release wrote"),
        (changed(&snapshot, 7, 3), "a newer release wrote"),
        (followed_by(3, &[9]), "a newer release wrote"),
    ];
    for ((name, bytes), expected) in cases {
        let mut files = whole.clone();
        files.remove(&name);
        files.extend(bytes.map(|bytes| (name, bytes)));
        let folder = Folder::with(&files);
        let ran = folder.migrate(&[]).ended(1).said(&[expected]);
        assert!(!(expected.contains("newer") && ran.stderr.contains("damaged")), "{ran:?}");
        assert!(folder.files() == files, "{ran:?}");
    }
}

/// The unit of `ulimit -f`.
const BLOCK_BYTES: u64 = 512;

/// Runs the migration until it writes beyond so many blocks of any file, at which the kernel kills it. Its progress goes to
/// a file that has room for only `progress_bytes`.
fn kill(folder: &Folder, blocks: u64, progress_bytes: u64) {
    let scratch = tempfile::tempdir().expect("a directory");
    let progress =
        File::options().create(true).append(true).open(scratch.path().join("progress")).expect("a file");
    progress.set_len(blocks * BLOCK_BYTES - progress_bytes).expect("it can grow");
    let script = format!("ulimit -c 0; ulimit -f {blocks}; exec \"$0\" migrate --raft \"$1\"");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_convoke")]).arg(folder.path()).env_clear();
    let ended = shell.stderr(progress).output().expect("it runs");
    assert_eq!(ended.status.signal(), Some(Signal::XFSZ.as_raw()), "{ended:?}");
}

#[tokio::test]
async fn a_migration_that_is_killed_at_any_step_is_refused_by_nodes_and_completed_by_the_next_run() {
    let old = Folder::segmented().files();
    let new = migrated(&old);
    let planned = Folder::with(&old).migrate(&["--dry-run"]).ended(0).stderr;
    let steps: Vec<_> = planned.lines().filter(|line| line.starts_with("step")).collect();
    let before_step = |step: usize| (1024, steps[..step].iter().map(|line| line.len() as u64 + 1).sum());
    let within_a_file = (2, 2 * BLOCK_BYTES);
    let mut committed = BTreeSet::new();
    for (blocks, progress_bytes) in (0..steps.len()).map(before_step).chain([within_a_file]) {
        let folder = Folder::with(&old);
        kill(&folder, blocks, progress_bytes);
        let left = folder.files();
        let is_committed = left[Path::new("node")] != old[Path::new("node")];
        committed.insert(is_committed);
        assert!(is_committed || old.iter().all(|(name, bytes)| left[name] == *bytes), "{progress_bytes}");
        let refused =
            Cluster::start(config(folder.path())).await.expect_err("it is not migrated").to_string();
        assert!(refused.contains("`convoke migrate --raft "), "{refused}");
        assert!(folder.files() == left, "{refused}");
        if !is_committed {
            folder.write("log/00000000000000000009.log.migrated".as_ref(), "of a segment that is gone");
        }
        folder.migrate(&[]).ended(0).said(&["the migration is complete"]);
        assert!(folder.files() == new, "killed after {progress_bytes} bytes of {steps:#?}");
    }
    assert_eq!(committed.len(), 2, "runs were killed before and after the commit");
}
