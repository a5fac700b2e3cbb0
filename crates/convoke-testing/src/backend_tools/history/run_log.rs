use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    path::Path,
    sync::Arc,
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Run, Terms};

/// One line of the file that all processes write to.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum RunEvent {
    Began { node: String, term: u64, at: Duration },
    Ended { node: String, term: u64, at: Duration },
    Halted { node: String, at: Duration },
    Wrote { term: u64, version: u64 },
    Fenced { term: u64 },
}

/// A log of leader-only work, shared by the processes of one machine through a file and the system clock.
#[derive(Debug, Clone)]
pub struct RunLog {
    node: String,
    file: Arc<File>,
}

impl RunLog {
    /// Opens the log file for this node.
    ///
    /// # Panics
    /// Panics if the file cannot be written.
    #[must_use]
    pub fn open(node: impl Into<String>, path: &Path) -> Self {
        let file = OpenOptions::new().append(true).create(true).open(path).expect("the file can be written");
        Self { node: node.into(), file: Arc::new(file) }
    }

    /// The time that all processes of the machine share.
    #[must_use]
    pub fn now() -> Duration {
        clock_gettime(ClockId::Monotonic).try_into().expect("it began at zero")
    }

    /// Records that leader-only work started in this term.
    pub fn begin(&self, term: u64) -> LoggedRun {
        self.say(&RunEvent::Began { node: self.node.clone(), term, at: Self::now() });
        LoggedRun { log: self.clone(), term }
    }

    /// Records that the node's work stopped at this time, because its process was killed or paused.
    pub fn halted(&self, at: Duration) {
        self.say(&RunEvent::Halted { node: self.node.clone(), at });
    }

    /// Records that a write with this term as its fencing token was accepted as this version.
    pub fn wrote(&self, term: u64, version: u64) {
        self.say(&RunEvent::Wrote { term, version });
    }

    /// Records that a write with this term as its fencing token was rejected.
    pub fn fenced(&self, term: u64) {
        self.say(&RunEvent::Fenced { term });
    }

    /// One line at once: those of several processes do not mix.
    fn say(&self, event: &RunEvent) {
        let line = serde_json::to_string(event).expect("it has no odd keys") + "\n";
        (&*self.file).write_all(line.as_bytes()).expect("the file can be written");
    }
}

/// A guard that records the end of a run when it is dropped. Keep it inside the task, so that cancellation
/// also ends the run.
#[derive(Debug)]
#[must_use = "dropped, the run has ended"]
pub struct LoggedRun {
    log: RunLog,
    term: u64,
}

impl Drop for LoggedRun {
    fn drop(&mut self) {
        let node = self.log.node.clone();
        self.log.say(&RunEvent::Ended { node, term: self.term, at: RunLog::now() });
    }
}

/// The entries that all nodes have written to a [`RunLog`] so far.
#[derive(Debug)]
pub struct RunHistory(Vec<RunEvent>);

impl RunHistory {
    /// Reads the file, which may not exist yet.
    ///
    /// # Panics
    /// Panics if the file contains malformed lines.
    #[must_use]
    pub fn read(path: &Path) -> Self {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        Self(text.lines().map(|line| serde_json::from_str(line).expect("a whole line")).collect())
    }

    /// The latest run that began: its node and term.
    #[must_use]
    pub fn latest(&self) -> Option<(String, u64)> {
        self.0.iter().rev().find_map(|event| match event {
            RunEvent::Began { node, term, .. } => Some((node.clone(), *term)),
            _ => None,
        })
    }

    /// The time at which the run of this term ended by itself.
    #[must_use]
    pub fn ended(&self, of: u64) -> Option<Duration> {
        self.0.iter().find_map(|event| match event {
            RunEvent::Ended { term, at, .. } if *term == of => Some(*at),
            _ => None,
        })
    }

    /// Returns `true` if a fenced write was accepted in this term or a later one.
    #[must_use]
    pub fn has_written(&self, from: u64) -> bool {
        self.0.iter().any(|event| matches!(event, RunEvent::Wrote { term, .. } if *term >= from))
    }

    /// Returns `true` if a write from this term was rejected.
    #[must_use]
    pub fn is_fenced(&self, of: u64) -> bool {
        self.0.iter().any(|event| matches!(event, RunEvent::Fenced { term } if *term == of))
    }

    /// All runs.
    #[must_use]
    pub fn terms(&self) -> Terms {
        let base = Instant::now();
        let mut runs: Vec<Run> = Vec::new();
        for event in &self.0 {
            match event {
                RunEvent::Began { node, term, at } => {
                    runs.push(Run { node: node.clone(), term: *term, began: base + *at, ended: None });
                }
                RunEvent::Ended { node, at, .. } | RunEvent::Halted { node, at } => {
                    for run in runs.iter_mut().filter(|run| run.node == *node && run.ended.is_none()) {
                        run.ended = Some((base + *at).max(run.began));
                    }
                }
                RunEvent::Wrote { .. } | RunEvent::Fenced { .. } => {}
            }
        }
        runs.into_iter().collect()
    }

    /// Asserts that no write was accepted after a write from a newer term. Returns the numbers of accepted
    /// and rejected writes.
    ///
    /// # Panics
    /// Panics with the first stale write that was accepted.
    #[track_caller]
    pub fn assert_fenced(&self) -> (usize, usize) {
        let mut writes: Vec<(u64, u64)> = Vec::new();
        let mut fenced = 0;
        for event in &self.0 {
            match *event {
                RunEvent::Wrote { term, version } => writes.push((version, term)),
                RunEvent::Fenced { .. } => fenced += 1,
                _ => {}
            }
        }
        writes.sort_unstable();
        for pair in writes.windows(2) {
            assert!(pair[0].1 <= pair[1].1, "as (version, term), the second behind a newer fence: {pair:?}");
        }
        (writes.len(), fenced)
    }
}
