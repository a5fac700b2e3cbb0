//! The state directories of the data set `three-nodes` of `f89cd0b`, and variations of them.
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use crate::support::{Ran, convoke};

pub(super) const DATA_SET: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/fixtures/f89cd0b/three-nodes");

/// Files by their path in the folder.
pub(super) type Files = BTreeMap<PathBuf, Vec<u8>>;

/// The folder of one member.
pub(super) struct Folder(TempDir);

impl Folder {
    /// As the release left it.
    pub(super) fn released(member: &str) -> Self {
        let folder = Self::with(&Files::new());
        let mut tar = Command::new("tar");
        tar.args(["-xzf", &format!("{DATA_SET}.tar.gz"), "-C"]).arg(folder.path());
        assert!(tar.status().expect("tar runs").success());
        Self::with(&files(&folder.path().join("data").join(member)))
    }

    /// The first member, with its records spread over three segments.
    pub(super) fn segmented() -> Self {
        let folder = Self::released("n1");
        let records = folder.records(1);
        let mut previous_bytes = 0;
        for (number, part) in (1..).zip(records[1..].chunks(records.len().div_ceil(3))) {
            let head = postcard::to_stdvec(&(0_u8, number, previous_bytes, [0_u8; 3])).expect("numbers");
            let bytes = segment(number, &[&[head], part].concat());
            previous_bytes = bytes.len();
            folder.write(&segment_name(number), [bytes, vec![0; 100]].concat());
        }
        folder
    }

    pub(super) fn with(files: &Files) -> Self {
        let folder = Self(tempfile::tempdir().expect("a directory"));
        files.iter().for_each(|(name, bytes)| folder.write(name, bytes));
        folder
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(super) fn files(&self) -> Files {
        files(self.path())
    }

    pub(super) fn read(&self, name: &Path) -> Vec<u8> {
        fs::read(self.path().join(name)).expect("it is there")
    }

    pub(super) fn write(&self, name: &Path, bytes: impl AsRef<[u8]>) {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().expect("it is in a folder")).expect("it can be created");
        fs::write(path, bytes).expect("it can be written");
    }

    /// The bodies of a segment's records.
    pub(super) fn records(&self, number: u64) -> Vec<Vec<u8>> {
        let bytes = self.read(&segment_name(number));
        let (mut records, mut rest) = (Vec::new(), &bytes[..]);
        while let Some(length @ 1..) = rest.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
            records.push(rest[13..13 + length].to_vec());
            rest = &rest[13 + length..];
        }
        records
    }

    pub(super) fn snapshot_name(&self) -> PathBuf {
        self.files().into_keys().find(|name| name.starts_with("snapshots")).expect("it has a snapshot")
    }

    pub(super) fn migrate(&self, flags: &[&str]) -> Ran {
        convoke(&[&["migrate", "--raft", self.path().to_str().expect("UTF-8")], flags].concat())
    }
}

pub(super) fn segment_name(number: u64) -> PathBuf {
    format!("log/{number:020}.log").into()
}

/// A segment in which each record was synced before the next was written.
pub(super) fn segment(number: u64, records: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for body in records {
        bytes.extend(frame(number, bytes.len(), bytes.len(), 1, body));
    }
    bytes
}

pub(super) fn frame(number: u64, offset: usize, synced: usize, version: u8, body: &[u8]) -> Vec<u8> {
    let word = |number: usize| u32::try_from(number).expect("it is small").to_le_bytes();
    let (length, rest) = (word(body.len()), [&word(synced)[..], &[version], body].concat());
    let place = [number, offset as u64].map(u64::to_le_bytes).concat();
    let checksum = crc32fast::hash(&[&place[..], &length, &rest].concat());
    [&length[..], &checksum.to_le_bytes(), &rest].concat()
}

fn files(folder: &Path) -> Files {
    let mut found = Files::new();
    for entry in fs::read_dir(folder).expect("it is a folder").map(|entry| entry.expect("it can be listed")) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|(inner, bytes)| (name.join(inner), bytes)));
        } else {
            found.insert(name, fs::read(entry.path()).expect("it can be read"));
        }
    }
    found
}
