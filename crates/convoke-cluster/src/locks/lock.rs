use std::time::Duration;

use tokio::time::Instant;

use super::{
    Guard, LockRequests,
    attempt::LockAttempt,
    limits::{NAME_BYTES_MAX, TIMEOUT, TTL, TTL_MAX, TTL_MIN},
    requests::refused,
    table::LockRefusal,
};
use crate::Error;

/// A named distributed lock. Call [`acquire`](Self::acquire) to take it.
///
/// ```no_run
/// # async fn example(lock: convoke_cluster::locks::Lock) -> Result<(), convoke_cluster::Error> {
/// use std::time::Duration;
///
/// let guard = lock.ttl(Duration::from_secs(10)).acquire(Duration::from_secs(30)).await?;
/// tokio::select! {
///     () = guard.lost() => return Ok(()), // another node may hold the lock now
///     () = the_nightly_job(guard.fence()) => {}
/// }
/// guard.release().await
/// # }
/// # async fn the_nightly_job(_: u64) {}
/// ```
#[doc(alias = "distributed lock", alias = "mutex")]
#[derive(Debug, Clone)]
#[must_use = "a lock is not held until you acquire it"]
pub struct Lock {
    locks: LockRequests,
    name: String,
    ttl: Duration,
}

impl Lock {
    pub(super) fn new(locks: LockRequests, name: String) -> Self {
        Self { locks, name, ttl: TTL }
    }

    /// Sets how long the lock stays held if its holder dies, from [`TTL_MIN`] to [`TTL_MAX`]. The holder
    /// renews it after a third of this time. Default: [`TTL`].
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Waits for the lock. Waiters acquire it in order of arrival.
    ///
    /// # Errors
    /// - [`ErrorKind::Held`](crate::ErrorKind::Held) if other owners held the lock until the timeout.
    /// - `Refused` if the name or the lease is outside the limits.
    /// - `Overloaded` if the wait queue is full.
    /// - The cluster's error if there is no leader.
    ///
    /// After any error, this call holds the lock for no longer than one lease.
    pub async fn acquire(&self, timeout: Duration) -> Result<Guard, Error> {
        self.check()?;
        self.attempt().acquire(Instant::now() + timeout).await
    }

    /// Acquires the lock if it is free, and otherwise returns `None` without waiting for it.
    ///
    /// # Errors
    /// The same as [`acquire`](Self::acquire). It waits at most [`TIMEOUT`] for the cluster to respond.
    pub async fn try_acquire(&self) -> Result<Option<Guard>, Error> {
        self.check()?;
        self.attempt().try_acquire(Instant::now() + TIMEOUT).await
    }

    fn attempt(&self) -> LockAttempt {
        LockAttempt::new(self.locks.clone(), self.name.clone(), self.ttl)
    }

    fn check(&self) -> Result<(), Error> {
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX {
            return Err(refused(LockRefusal::Name));
        }
        if self.ttl < TTL_MIN || self.ttl > TTL_MAX {
            return Err(refused(LockRefusal::Ttl));
        }
        Ok(())
    }
}
