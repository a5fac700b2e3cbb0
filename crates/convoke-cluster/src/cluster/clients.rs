use std::sync::Arc;

use super::Cluster;
use crate::{
    Config, Error, StateMachine,
    kv::{Kv, Machine},
    locks::{Guard, Lock, LockRequests},
};

impl Cluster {
    /// Starts this node with the built-in key-value store as its state machine.
    ///
    /// # Errors
    /// The same as [`start_with`](Self::start_with).
    pub async fn start(config: Config) -> Result<Self, Error> {
        Self::start_with(config, Machine::default()).await
    }

    /// Returns a handle to the replicated key-value store. The handle keeps the node alive.
    #[must_use]
    pub fn kv(&self) -> Kv {
        let kv = Kv::new(Arc::clone(&self.inner) as _, Arc::clone(&self.inner.system));
        kv.measured(self.inner.kv_metrics.clone()).consistency(self.inner.config.consistency)
    }
}

impl<M: StateMachine> Cluster<M> {
    /// Returns a handle to the distributed lock with this name. It does not acquire the lock.
    pub fn lock(&self, name: impl Into<String>) -> Lock {
        LockRequests::new(Arc::clone(&self.inner) as _, Arc::clone(&self.inner.system)).lock(name)
    }

    /// Acquires the lock if it is free, and otherwise returns `None` immediately.
    ///
    /// # Errors
    /// The same as [`Lock::try_acquire`].
    pub async fn try_lock(&self, name: impl Into<String>) -> Result<Option<Guard>, Error> {
        self.lock(name).try_acquire().await
    }
}
