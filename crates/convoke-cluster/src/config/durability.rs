use std::time::Duration;

/// When a member counts a log entry as stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Durability {
    /// After it is synced to disk. Acknowledged writes survive a simultaneous power failure on all members.
    /// Concurrent entries share one sync.
    ///
    /// Configuration files call this `DiskFirst`.
    #[doc(alias = "DiskFirst")]
    #[default]
    Sync,
    /// Once it is in memory. It is synced shortly afterwards.
    ///
    /// A power failure can lose the writes acknowledged in the last `interval`, up to `threshold` entries.
    /// This happens if a majority loses power together, or if one member does and another fails before it has
    /// caught up. A process crash loses nothing, and votes are always synced.
    ///
    /// Configuration files call this `MemFirst`.
    #[doc(alias = "MemFirst")]
    Batched {
        /// The number of unsynced entries that triggers a sync.
        threshold: u32,
        /// The maximum age of an unsynced entry.
        interval: Duration,
    },
}

impl Durability {
    /// Syncs every 1,000 entries or every 10 ms, whichever comes first.
    pub const BATCHED: Self = Self::Batched { threshold: 1000, interval: Duration::from_millis(10) };
}
