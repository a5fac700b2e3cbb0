use std::fmt;

use convoke_core::{BoxError, Executed};
use serde::{Deserialize, Serialize};

/// An error from a cluster operation.
///
/// Branch on [`kind`](Self::kind), and check [`executed`](Self::executed) before you retry. The message is
/// meant for people.
pub struct Error {
    kind: ErrorKind,
    message: String,
    source: Option<BoxError>,
}

/// The kind of an [`Error`](struct@Error).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ErrorKind {
    /// No leader was found before the deadline. The operation was not applied.
    NoLeader,
    /// The leader could not reach a majority before the deadline. The operation was not applied.
    NoQuorum,
    /// The operation requires the leader, and this node is not the leader. It was not applied.
    NotLeader,
    /// No response arrived before the deadline. The operation may have been applied, or may still be.
    TimedOut,
    /// The proposal is so old that the cluster no longer knows whether it was applied.
    Forgotten,
    /// The command is too large for one log entry. It was not applied.
    TooLarge {
        /// The actual size in bytes.
        bytes: u64,
        /// The maximum size in bytes.
        bytes_max: u64,
    },
    /// The node has too many operations in flight. The operation was not applied.
    Overloaded,
    /// The cluster rejected the operation, and the message gives the reason. Retrying cannot help.
    Refused,
    /// This node was removed from the cluster. The operation was not applied.
    Removed,
    /// The store is full, so delete something first. The operation was not applied.
    Full,
    /// Another owner held the lock until the deadline.
    Held,
    /// The lock's lease expired before it was renewed. The operation was not applied.
    Lost,
    /// A newer fencing token has already been used. The operation was not applied.
    Fenced {
        /// The newest fencing token seen.
        newest: u64,
    },
    /// Another node was unreachable. The operation was not applied.
    Unavailable,
    /// This node stopped. An in-flight operation may have been applied.
    Stopped,
    /// The configuration is invalid. The message names each key and its fix.
    Config,
    /// The disk failed, or holds data that this node did not write. The node stops.
    Storage,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), source: None }
    }

    pub(crate) fn no_leader() -> Self {
        Self::new(
            ErrorKind::NoLeader,
            "timed out waiting for a leader; check that a majority of the members is running",
        )
    }

    pub(crate) fn no_quorum() -> Self {
        Self::new(ErrorKind::NoQuorum, "the leader did not reach a majority in time")
    }

    pub(crate) fn not_leader() -> Self {
        Self::new(ErrorKind::NotLeader, "this node is not the leader")
    }

    /// An error because what this node must have applied before it may answer did not arrive in time.
    pub(crate) fn behind() -> Self {
        Self::new(ErrorKind::NoQuorum, "this node did not catch up with the leader in time")
    }

    pub(crate) fn timed_out() -> Self {
        Self::new(ErrorKind::TimedOut, "timed out; the operation may have been applied")
    }

    pub(crate) fn forgotten() -> Self {
        Self::new(
            ErrorKind::Forgotten,
            "the command arrived too late to determine whether it was already applied",
        )
    }

    pub(crate) fn too_large(bytes: u64, bytes_max: u64) -> Self {
        let message = format!("the command has {bytes} bytes, and the limit for a log entry is {bytes_max}");
        Self::new(ErrorKind::TooLarge { bytes, bytes_max }, message)
    }

    pub(crate) fn overloaded(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Overloaded, message)
    }

    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Refused, message)
    }

    pub(crate) fn removed() -> Self {
        let message = "this node was removed from the cluster; to rejoin, add it as a new member with `add_learner`, and \
         start it with `join` and an empty directory";
        Self::new(ErrorKind::Removed, message)
    }

    pub(crate) fn full(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Full, message)
    }

    pub(crate) fn held(lock: &str) -> Self {
        Self::new(
            ErrorKind::Held,
            format!("timed out waiting for the lock {lock:?}, which has another holder"),
        )
    }

    pub(crate) fn lost(lock: &str) -> Self {
        Self::new(ErrorKind::Lost, format!("the lock {lock:?} is no longer held: its lease expired"))
    }

    pub(crate) fn fenced(newest: u64) -> Self {
        Self::new(
            ErrorKind::Fenced { newest },
            format!("the fencing token is stale; the newest token is {newest}"),
        )
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    pub(crate) fn stopped() -> Self {
        Self::new(ErrorKind::Stopped, "this node of the cluster stopped")
    }

    pub(crate) fn config(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Config, message)
    }

    pub(crate) fn storage(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Storage, message)
    }

    pub(crate) fn because(mut self, source: impl Into<BoxError>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Returns the kind of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns whether the operation was applied. After [`Executed::No`], it is safe to retry.
    ///
    /// A proposal that is retried through the same client is always applied only once.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self.kind {
            ErrorKind::TimedOut | ErrorKind::Stopped | ErrorKind::Forgotten => Executed::Unknown,
            ErrorKind::NoLeader
            | ErrorKind::NoQuorum
            | ErrorKind::NotLeader
            | ErrorKind::TooLarge { .. }
            | ErrorKind::Overloaded
            | ErrorKind::Refused
            | ErrorKind::Removed
            | ErrorKind::Full
            | ErrorKind::Held
            | ErrorKind::Lost
            | ErrorKind::Fenced { .. }
            | ErrorKind::Unavailable
            | ErrorKind::Config
            | ErrorKind::Storage => Executed::No,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// As `Display`, so that `main` shows the whole text.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|source| &**source as _)
    }
}
