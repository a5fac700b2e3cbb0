//! Limits the bytes that all pulls of a connection have requested.
//!
//! NATS closes a client for which more than `max_pending` waits to be written, 64 MiB by default. A request that waits for
//! messages would keep its part of a common pool while it is idle, so the budget has two halves. One is divided equally among
//! the consumers. The other is lent, in turn, for messages that are known to be there and too large for a share.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};

/// The most bytes that a connection requests at a time, unless a single message is larger.
const BUDGET_BYTES: usize = 32 * 1024 * 1024;
const HALF: usize = BUDGET_BYTES / 2;
/// The requests that a consumer's share is divided into, so that one can travel while another is served.
pub(crate) const REQUESTS_PER_SHARE: usize = 3;
/// The smallest and largest request within a share. The upper bound leaves room for consumers that start later.
const REQUEST_BYTES: (usize, usize) = (1024, 512 * 1024);

/// The budget of one connection. Each clone takes a share, and each consumer has one clone.
#[derive(Debug, Clone)]
pub(crate) struct PullBudget(Arc<Semaphore>);

impl PullBudget {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(HALF)))
    }

    /// The most bytes that one request within a share may ask for now.
    pub(crate) fn request_bytes(&self) -> usize {
        (HALF / REQUESTS_PER_SHARE / Arc::strong_count(&self.0)).clamp(REQUEST_BYTES.0, REQUEST_BYTES.1)
    }

    /// Waits for its turn. A loan that exceeds the pool gets all of it.
    pub(crate) async fn borrow(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = u32::try_from(bytes.min(HALF)).unwrap_or(u32::MAX);
        self.0.acquire_many(bytes).await.expect("the semaphore is never closed")
    }
}
