//! Behaviours that most services want, each opt-in.
use std::{sync::Arc, time::Duration};

use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use crate::{
    handler::behavior::{Behavior, Delivered, Delivery, Next},
    message::error::DeliveryError,
};

/// Middleware that cancels a delivery after a time limit. The limit includes inner behaviours.
#[derive(Debug, Clone, Copy)]
pub struct Timeout(Duration);

impl Timeout {
    /// Creates a timeout with this limit. The caller's deadline still applies if it is earlier.
    pub fn after(limit: Duration) -> Self {
        Self(limit)
    }
}

impl Behavior for Timeout {
    const ACCEPTS_BATCHES: bool = true;

    async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
        tokio::time::timeout(self.0, next.run(delivery)).await.unwrap_or(Err(DeliveryError::TimedOut))
    }
}

/// Middleware that retries faults with exponential backoff.
///
/// It never retries replies, rejections or [poison](crate::Failure::poison) faults.
#[doc(alias = "backoff")]
#[derive(Debug, Clone, Copy)]
pub struct Retry {
    attempts: u32,
    pause: Duration,
}

impl Retry {
    /// Allows this many attempts, including the first. The initial delay is 50 ms.
    pub fn attempts(attempts: u32) -> Self {
        Self { attempts: attempts.max(1), pause: Duration::from_millis(50) }
    }

    /// Sets the delay after the first attempt. It doubles after each further attempt.
    #[must_use]
    pub fn pause(mut self, pause: Duration) -> Self {
        self.pause = pause;
        self
    }
}

impl Behavior for Retry {
    const ACCEPTS_BATCHES: bool = true;

    async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
        let mut pause = self.pause;
        for _ in 1..self.attempts {
            let fault = match next.run(delivery.clone()).await {
                Err(DeliveryError::Faulted(fault)) if !fault.is_poison() && !fault.is_waiting() => fault,
                ended => return ended,
            };
            let wait = fault.retry_after().unwrap_or(pause);
            if delivery.context().remaining() <= wait {
                return Err(DeliveryError::Faulted(fault)); // another run would begin after the deadline
            }
            tokio::time::sleep(wait).await;
            delivery.context().keep_rate_after(Duration::MAX).await?;
            pause = pause.saturating_mul(2);
        }
        next.run(delivery).await
    }
}

/// Middleware that limits concurrent deliveries across all handlers of a node.
///
/// Further deliveries wait for a free slot until their deadline. The wait does not count against the
/// handler's timeout.
#[doc(alias = "bulkhead")]
#[derive(Debug, Clone)]
pub struct ConcurrencyLimit(Arc<Semaphore>);

impl ConcurrencyLimit {
    /// Creates a limit of `at_once` concurrent deliveries. The minimum is one.
    pub fn new(at_once: usize) -> Self {
        Self(Arc::new(Semaphore::new(at_once.clamp(1, Semaphore::MAX_PERMITS))))
    }
}

impl Behavior for ConcurrencyLimit {
    const ACCEPTS_BATCHES: bool = true;

    async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
        let (cx, since) = (delivery.context(), Instant::now());
        let Ok(permit) = timeout_at(cx.deadline(), self.0.acquire()).await else {
            return Err(DeliveryError::Overloaded); // nothing ran
        };
        cx.until.discount(since.elapsed());
        let _permit = permit.expect("the semaphore is never closed");
        next.run(delivery).await
    }
}
