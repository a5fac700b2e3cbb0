//! Fences that new claims share, so that claiming a new key takes one `SET` and no script.
//!
//! Fences have to grow for each key, and not from one key to the next. A record is kept for at least [`RETENTION_MIN`]. So when a key has
//! no record, all its earlier claims are older than that, and a fence that its slot's counter gave out since then is above theirs.

use std::time::Duration;

use convoke_core::backend::sync::Mutex;
use tokio::time::Instant;

use crate::slot::Slot;

/// The shortest time for which the record of a claim is kept.
pub(crate) const RETENTION_MIN: Duration = Duration::from_secs(1);
/// The greatest age of a fence that a new claim may share.
const SHARED_AGE_MAX: Duration = Duration::from_millis(250);
/// The greatest age of a shared fence when Redis answers the claim. It is below [`RETENTION_MIN`], because two clocks measure them.
const VALID_AGE_MAX: Duration = Duration::from_millis(750);

/// The last fence that this node got from the counter of each slot.
#[derive(Debug)]
pub(crate) struct RecentFences(Vec<Mutex<Option<RecentFence>>>);

/// A fence, and the time at which it was requested: the counter gave it out no earlier.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecentFence {
    pub(crate) fence: u64,
    pub(crate) requested_at: Instant,
}

impl RecentFences {
    pub(crate) fn new(slots: u16) -> Self {
        Self((0..slots).map(|_| Mutex::new(None)).collect())
    }

    /// The fence of a slot, if it is young enough for another claim.
    pub(crate) fn get(&self, slot: Slot) -> Option<RecentFence> {
        let recent = *self.0[usize::from(slot.number())].lock();
        recent.filter(|recent| recent.requested_at.elapsed() < SHARED_AGE_MAX)
    }

    pub(crate) fn set(&self, slot: Slot, recent: RecentFence) {
        *self.0[usize::from(slot.number())].lock() = Some(recent);
    }
}

impl RecentFence {
    /// Returns `true` if a record with a higher fence may have been written and have expired since.
    pub(crate) fn is_stale(self) -> bool {
        self.requested_at.elapsed() >= VALID_AGE_MAX
    }
}
