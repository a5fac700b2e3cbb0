use std::io::{self, Read, Write};

use bytes::Bytes;

/// State that is replicated on every member of a cluster.
///
/// All members apply the same commands in the same order, so `apply` must be deterministic. It may depend
/// only on the state, the command and [`At`]. Do not use clocks, random numbers, `HashMap` iteration order or
/// the disk.
///
/// The default state machine is the key-value store in [`kv`](crate::kv). A custom one replaces it.
pub trait StateMachine: Send + Sync + 'static {
    /// An immutable snapshot of the state.
    type Image: Image;

    /// Applies one command, and returns the result for its caller.
    ///
    /// A committed command cannot be rejected. If the command is malformed, encode that in the result.
    fn apply(&mut self, at: At, command: &[u8]) -> Bytes;

    /// Returns `true` if a newer release of your program wrote this command, so that this release cannot apply it.
    ///
    /// A leader rejects such a command before it is committed. A member that meets a committed one stops, instead of
    /// diverging from the members that applied it, and continues when you upgrade it. Return `false` for a command
    /// that is merely malformed. The default always returns `false`.
    fn is_newer(_command: &[u8]) -> bool
    where
        Self: Sized,
    {
        false
    }

    /// Advances time without a command. Use it to expire data. Limit the work per call, and leave the rest
    /// for the next call.
    fn tick(&mut self, _at: At) {}

    /// Returns when [`tick`](Self::tick) next has work to do, on the clock of [`At::steady_ms`]. The leader
    /// proposes a tick at that time.
    fn next_expiry_ms(&self) -> Option<u64> {
        None
    }

    /// Returns a snapshot of the current state. It is called between two commands, so it must be cheap. Share
    /// data instead of copying it.
    #[doc(alias = "snapshot")]
    fn image(&self) -> Self::Image;

    /// Returns a spare instance into which a snapshot can be restored while this one still serves reads.
    ///
    /// It must be cheap to create, and its replicated contents are replaced by the snapshot. Carry over any
    /// node-local parts, such as watchers. The default returns `None`, so the snapshot is restored in place
    /// and reads wait until that is done.
    fn aside(&self) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }

    /// Replaces the state with a snapshot written by [`Image::write`].
    ///
    /// # Errors
    /// Returns an error if the snapshot cannot be read. The node then stops, because its state is unknown.
    fn restore(&mut self, image: &mut dyn Read) -> io::Result<()>;
}

/// A snapshot of a state machine. It is written to disk without blocking commands.
#[doc(alias = "snapshot")]
pub trait Image: Send + 'static {
    /// Writes the whole snapshot.
    ///
    /// # Errors
    /// Returns the writer's error.
    fn write(&self, to: &mut dyn Write) -> io::Result<()>;
}

/// The log position and time of a command, which are the same on every member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct At {
    /// The command's log index, which increases with every command.
    pub index: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The leader's wall-clock time, in milliseconds since 1970. It never decreases between commands,
    /// regardless of the leaders' clocks. Use it for dates, and [`steady_ms`](Self::steady_ms) for TTLs.
    pub time_ms: u64,
    /// The log's monotonic clock, in milliseconds. It is the same on every member and never runs ahead of
    /// real time. It does not jump if leaders' clocks differ, and it pauses during a leader change until the
    /// next write. It is not a date.
    pub steady_ms: u64,
}
