use std::{fmt, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};
use tracing::debug;
use uuid::Uuid;

use super::{
    Lock,
    limits::{LOCKS_MAX, NAME_BYTES_MAX, RELEASE_TIMEOUT, TTL_MAX, TTL_MIN, WAITERS_MAX},
    table::{LockCommand, LockRefusal, LockReply, OwnerStanding},
};
use crate::engine::runtime::watch;
use crate::{
    Error, ErrorKind, ask, codec, consistency::ProposeCommands, engine::types::ProposalOp, state::Shared,
};

/// Asks the cluster for locks. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct LockRequests {
    node: Arc<dyn ProposeCommands>,
    /// This node's copy of the locks.
    state: Shared,
}

impl LockRequests {
    pub(crate) fn new(node: Arc<dyn ProposeCommands>, state: Shared) -> Self {
        Self { node, state }
    }

    pub(crate) fn lock(&self, name: impl Into<String>) -> Lock {
        Lock::new(self.clone(), name.into())
    }

    pub(super) async fn acquire(
        &self,
        name: &str,
        owner: Uuid,
        ttl: Duration,
        wait: bool,
        deadline: Instant,
    ) -> Result<LockReply, Error> {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        self.propose(LockCommand::Acquire { name: name.to_owned(), owner, ttl_ms, wait }, deadline).await
    }

    pub(super) async fn renew(
        &self,
        name: &str,
        owner: Uuid,
        fence: u64,
        deadline: Instant,
    ) -> Result<LockReply, Error> {
        self.propose(LockCommand::Renew { name: name.to_owned(), owner, fence }, deadline).await
    }

    pub(super) async fn release(&self, name: &str, owner: Uuid) -> Result<(), Error> {
        let command = LockCommand::Release { name: name.to_owned(), owner };
        self.propose(command, Instant::now() + RELEASE_TIMEOUT).await.map(drop)
    }

    /// Gives back in the background what is no longer wanted. Tried for a bounded time: then the lease ends.
    pub(super) fn abandon(&self, runtime: &tokio::runtime::Handle, name: &str, owner: Uuid) {
        let (locks, name) = (self.clone(), name.to_owned());
        runtime.spawn(async move {
            if let Err(err) = locks.release(&name, owner).await {
                debug!(lock = name, %err, "failed to release a lock; its lease will expire");
            }
        });
    }

    /// Until this node's copy says that the owner holds the lock, or until then.
    pub(super) async fn held_here(&self, name: &str, owner: Uuid, until: Instant) {
        let mut applied: watch::Receiver<u64> = self.node.applied();
        loop {
            // Before the look: what is applied after it wakes us again.
            applied.mark_unchanged();
            if self.standing(name, owner) == OwnerStanding::Holds {
                return;
            }
            tokio::select! {
                biased;
                () = sleep_until(until) => return,
                changed = applied.changed() => if changed.is_err() { return },
            }
        }
    }

    /// The standing of the owner as this node's copy has it.
    fn standing(&self, name: &str, owner: Uuid) -> OwnerStanding {
        self.state.read().map_or(OwnerStanding::Absent, |system| system.locks().standing(name, owner))
    }

    async fn propose(&self, command: LockCommand, deadline: Instant) -> Result<LockReply, Error> {
        match ask::propose(&*self.node, ProposalOp::Lock(codec::encode(&command)), deadline).await? {
            (LockReply::Refused(refusal), _) => Err(refused(refusal)),
            (answer, _) => Ok(answer),
        }
    }
}

/// The sentence for a refusal.
pub(super) fn refused(refusal: LockRefusal) -> Error {
    let overloaded = |message: String| Error::new(ErrorKind::Overloaded, message);
    match refusal {
        LockRefusal::Unreadable => {
            Error::refused("the cluster cannot decode this command: its nodes run different versions")
        }
        LockRefusal::Name => {
            Error::refused(format!("a lock name must have from 1 to {NAME_BYTES_MAX} bytes"))
        }
        LockRefusal::Ttl => Error::refused(format!("a lock's lease must be from {TTL_MIN:?} to {TTL_MAX:?}")),
        LockRefusal::TooManyWaiters => overloaded(format!("this lock already has {WAITERS_MAX} waiters")),
        LockRefusal::TooManyLocks => overloaded(format!("{LOCKS_MAX} locks are already held")),
    }
}

impl fmt::Debug for LockRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockRequests").finish_non_exhaustive()
    }
}
