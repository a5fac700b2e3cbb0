//! A node's duplicates of one request wait in a queue, whose head asks the store for all of them.
use std::{
    collections::HashMap,
    hash::BuildHasher,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use rustc_hash::FxBuildHasher;
use tokio::sync::Mutex as HeadLock;

use crate::{
    backend::store::{ClaimKey, StoredOutcome},
    base::sync::Mutex,
};

/// The number of marks. Requests that share one by chance only take the way through a queue.
const MARKS: u64 = 8192;

/// The queues of a node, by key and fingerprint. Another payload has its own, so that it is rejected without waiting.
pub(crate) struct ClaimQueues {
    /// Set while a request with this hash asks the store. A request without duplicates thus needs no lock and no allocation.
    marks: Box<[AtomicBool]>,
    queues: Mutex<HashMap<(ClaimKey, u128), ClaimQueue>>,
}

#[derive(Clone, Default)]
pub(super) struct ClaimQueue {
    /// Locked by the request that asks the store. It leaves the outcome there for the others.
    pub(super) head: Arc<HeadLock<Option<StoredOutcome>>>,
    /// True once the store has said that an attempt is running.
    pub(super) is_busy: Arc<AtomicBool>,
}

/// Sends duplicates to their queue until it is dropped.
pub(super) struct Mark<'a>(&'a AtomicBool);

impl Default for ClaimQueues {
    fn default() -> Self {
        Self { marks: (0..MARKS).map(|_| AtomicBool::new(false)).collect(), queues: Mutex::default() }
    }
}

impl ClaimQueues {
    /// Returns `None` if a duplicate may be asking the store already.
    pub(super) fn mark(&self, key: &ClaimKey) -> Option<Mark<'_>> {
        let mark = &self.marks[usize::try_from(FxBuildHasher.hash_one(key) % MARKS).ok()?];
        (!mark.swap(true, Ordering::Relaxed)).then(|| Mark(mark))
    }

    pub(super) fn queue(&self, key: &ClaimKey, fingerprint: u128) -> ClaimQueue {
        let mut queues = self.queues.lock();
        // Empty queues are removed, so the map is no larger than the number of waiters, and keeps no outcome for later.
        queues.retain(|_, queue| Arc::strong_count(&queue.head) > 1);
        queues.entry((key.clone(), fingerprint)).or_default().clone()
    }
}

impl Drop for Mark<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
