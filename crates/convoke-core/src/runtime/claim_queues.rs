//! A node's duplicates of one request wait in a queue, whose head asks the store for all of them.
use std::{
    collections::HashMap,
    error::Error as _,
    hash::BuildHasher,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use rustc_hash::FxBuildHasher;
use tokio::{sync::Mutex as HeadLock, time::Instant};

use crate::{
    backend::store::{ClaimKey, Claimed, StoreError, StoreErrorKind, StoredOutcome},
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
    /// Locked by the request that asks the store. It leaves the answer there for the others.
    pub(super) head: Arc<HeadLock<Option<HeadAnswer>>>,
    /// True once the store has said that an attempt is running.
    pub(super) is_busy: Arc<AtomicBool>,
}

/// What the store told the head of a queue.
pub(super) enum HeadAnswer {
    Done(StoredOutcome),
    /// The store was unavailable at this time. Callers that were waiting then would otherwise find that out one after another.
    Unavailable(Instant, String),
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

impl HeadAnswer {
    /// A failure after the head's own deadline says nothing about the store.
    pub(super) fn of(claimed: &Result<Claimed, StoreError>, reply_by: Option<Instant>) -> Option<Self> {
        let now = Instant::now();
        match claimed {
            Ok(Claimed::Done(outcome)) => Some(Self::Done(outcome.clone())),
            Err(error)
                if error.kind() == StoreErrorKind::Unavailable && reply_by.is_none_or(|by| now < by) =>
            {
                Some(Self::Unavailable(now, error.source()?.to_string()))
            }
            _ => None,
        }
    }
}

impl Drop for Mark<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
