use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use tempfile::TempDir;

use crate::{
    EVENTUALLY_WITHIN,
    servers::{Error, started_or_skipped},
};

const SIZE: &str = "512M";

/// Nothing is written back by itself within so many seconds, which is longer than a run between two failures.
const COMMIT: &str = "loop,commit=300";

/// A temporary disk that can simulate a power failure, which discards all unsynced writes.
///
/// It is a file system mounted from an image file. The kernel writes to the image on a sync, and otherwise
/// only much later. Mounting requires root or passwordless sudo.
#[derive(Debug)]
pub struct Disk {
    directory: TempDir,
}

impl Disk {
    /// Creates a disk. If mounting is not permitted, it prints a notice and returns `None`.
    ///
    /// # Panics
    /// Panics if mounting is not permitted and [`servers`](crate::servers) are required.
    #[must_use]
    pub fn new_or_skip(test: &str) -> Option<Self> {
        Self::of_size_or_skip(test, SIZE)
    }

    /// Creates a disk of this size, such as `"32M"`, for testing a full disk.
    ///
    /// # Panics
    /// Panics like [`new_or_skip`](Self::new_or_skip), and if there is no temporary directory.
    #[must_use]
    pub fn of_size_or_skip(test: &str, size: &str) -> Option<Self> {
        let disk = Self { directory: tempfile::tempdir().expect("a temporary directory") };
        std::fs::create_dir(disk.path()).expect("it is new");
        let image = disk.image();
        let made = privileged("truncate", &["-s", size, &image])
            .and_then(|()| privileged("mkfs.ext4", &["-q", "-m", "0", &image]))
            .and_then(|()| disk.mount());
        let made = made.map(|()| disk).map_err(|why| {
            Error::missing(format!(
                "no disk of its own: {why} (mounting needs root, or sudo without a password)"
            ))
        });
        started_or_skipped(test, made)
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.directory.path().join("disk")
    }

    /// Simulates a power failure and recovery. All writers must have exited.
    ///
    /// # Panics
    /// Panics if the disk is still in use.
    pub fn fail(&self) {
        self.cut();
        self.come_back();
    }

    /// Cuts the power. Anything synced after this call is gone after [`come_back`](Self::come_back).
    ///
    /// Use it for writers in the test's own process, and stop them between the two calls.
    ///
    /// # Panics
    /// Panics if the disk cannot be read.
    pub fn cut(&self) {
        privileged("cp", &["--sparse=always", &self.image(), &self.after()]).expect("the disk can be read");
    }

    /// Restores the power, with the data that was synced before the cut.
    ///
    /// # Panics
    /// Panics if the disk is still in use after 10 s.
    pub fn come_back(&self) {
        // Ends the old one together with what it did not write. Who wrote there may be about to end.
        let until = Instant::now() + EVENTUALLY_WITHIN;
        while let Err(why) = privileged("umount", &[&shown(&self.path())]) {
            assert!(Instant::now() < until, "somebody still uses the disk: {why}");
            std::thread::sleep(Duration::from_millis(20));
        }
        privileged("mv", &[&self.after(), &self.image()]).expect("the files are ours");
        self.mount().expect("it was mounted before");
    }

    fn mount(&self) -> Result<(), String> {
        let path = shown(&self.path());
        privileged("mount", &["-o", COMMIT, &self.image(), &path])?;
        privileged("chmod", &["777", &path])
    }

    fn image(&self) -> String {
        shown(&self.directory.path().join("image"))
    }

    fn after(&self) -> String {
        shown(&self.directory.path().join("image.after"))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = privileged("umount", &["-l", &shown(&self.path())]); // it may not be mounted
    }
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}

fn privileged(program: &str, arguments: &[&str]) -> Result<(), String> {
    let root = rustix::process::geteuid().is_root();
    let mut command = if root { Command::new(program) } else { Command::new("sudo") };
    if !root {
        command.args(["-n", program]);
    }
    let output = command.args(arguments).output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}
