//! Waiting for a claim.
use std::{sync::atomic::Ordering, time::Duration};

use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout_at},
};
use tracing::{debug, warn};
use uuid::Uuid;

use crate::{
    BoxFuture,
    backend::{
        store::{Claim, ClaimHolder, ClaimKey, Claimed, StoreError, StoredOutcome},
        transport::TransportHealth,
    },
    runtime::claim_queues::{ClaimQueue, HeadAnswer},
    runtime::shared::{NodeShared, store_backoff},
};

/// The longest wait before a busy key is claimed again.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// How long before its deadline a caller stops waiting, so that the reply still reaches it. It is at most a
/// tenth of the remaining time.
const REPLY_MARGIN: Duration = Duration::from_millis(100);

/// Who waits for a message to be handled.
#[derive(Clone, Copy)]
pub(crate) enum Waiter {
    /// A caller, which waits until its deadline and gets the store's errors.
    Caller(Instant),
    /// A stream, which keeps the message. The node waits until it stops, also for an unavailable store.
    Stream,
}

/// The store's decision on a key that is not busy.
pub(crate) enum Turn {
    Granted(Grant),
    Done(StoredOutcome),
    Mismatch,
}

/// A claim that the store granted.
#[derive(Clone, Copy)]
pub(crate) struct Grant {
    pub(crate) holder: ClaimHolder,
    /// The time of the request. The store started the lease no earlier.
    pub(crate) since: Instant,
    /// The message ID of the key's first claim.
    pub(crate) message_id: Uuid,
    /// The number of claims of the key so far.
    pub(crate) attempt: u32,
}

/// The reason why a waiter got no [`Turn`].
pub(crate) enum NoTurn {
    /// The key was busy until the caller's deadline, or the node is stopping.
    Interrupted,
    StoreFailed(StoreError),
}

impl Waiter {
    /// The time at which a caller that starts waiting now must get its reply.
    pub(crate) fn reply_by(self) -> Option<Instant> {
        let Self::Caller(deadline) = self else { return None };
        Some(deadline - reply_margin(deadline.saturating_duration_since(Instant::now())))
    }
}

/// How much of the time that is `left` a waiting caller keeps for its reply.
pub(crate) fn reply_margin(left: Duration) -> Duration {
    REPLY_MARGIN.min(left / 10)
}

impl NodeShared {
    /// Releases a claim. If that fails, the claim ends with its lease.
    pub(crate) async fn release_claim(&self, key: &ClaimKey, holder: ClaimHolder, remembered: Duration) {
        if let Err(error) = self.stores.idempotency.release(key, holder, remembered).await {
            debug!(%error, "failed to release a claim; its lease will expire");
        }
    }

    fn claim_if_paired<'a>(
        &'a self,
        key: &'a ClaimKey,
        claim: Claim,
        waiter: Waiter,
    ) -> BoxFuture<'a, Result<Claimed, StoreError>> {
        let store = &*self.stores.idempotency;
        let Some(pairing) = self.unpaired() else { return store.claim(key, claim) };
        Box::pin(async move {
            // A node that has not reached its broker yet cannot check, and still commits its own process's commands.
            let is_alone = matches!(waiter, Waiter::Caller(_))
                && pairing.is_unchecked()
                && matches!(self.transport.health(), TransportHealth::Down(_));
            if !is_alone {
                pairing.admit().await?;
            }
            store.claim(key, claim).await
        })
    }

    /// Waits until this waiter is the head of its queue.
    async fn head_of(
        &self,
        queue: &ClaimQueue,
        reply_by: Option<Instant>,
    ) -> Result<OwnedMutexGuard<Option<HeadAnswer>>, NoTurn> {
        let head = queue.head.clone().lock_owned();
        match reply_by {
            Some(by) => timeout_at(by, head).await.map_err(|_| {
                if queue.is_busy.load(Ordering::Relaxed) {
                    NoTurn::Interrupted
                } else {
                    NoTurn::StoreFailed(no_reply())
                }
            }),
            None => tokio::select! {
                head = head => Ok(head),
                () = self.stopping() => Err(NoTurn::Interrupted),
            },
        }
    }

    /// Claims a key, and waits while it is busy. Each call to the store gets a new `claim.owner`.
    pub(crate) async fn claim_turn(
        &self,
        key: &ClaimKey,
        mut claim: Claim,
        waiter: Waiter,
    ) -> Result<Turn, NoTurn> {
        let store = &*self.stores.idempotency;
        let reply_by = waiter.reply_by();
        let mark = self.claim_queues.mark(key);
        let (mut failures, mut busy_for, mut queue, mut head) = (0, None::<Duration>, None, None);
        loop {
            if mark.is_none() || busy_for.is_some() {
                let queue = &*queue.get_or_insert_with(|| self.claim_queues.queue(key, claim.fingerprint));
                queue.is_busy.fetch_or(busy_for.is_some(), Ordering::Relaxed);
                if head.is_none() {
                    let joined = Instant::now();
                    match &**head.insert(Box::pin(self.head_of(queue, reply_by)).await?) {
                        Some(HeadAnswer::Done(outcome)) => return Ok(Turn::Done(outcome.clone())),
                        Some(HeadAnswer::Unavailable(at, cause)) if *at > joined && reply_by.is_some() => {
                            return Err(NoTurn::StoreFailed(StoreError::unavailable(cause.clone())));
                        }
                        _ => {}
                    }
                }
            }
            if let Some(remaining) = busy_for.take() {
                let left = reply_by.map_or(LOOK_AGAIN, |by| by.saturating_duration_since(Instant::now()));
                if left.is_zero() {
                    return Err(NoTurn::Interrupted);
                }
                store.changed(key, remaining.min(left).min(LOOK_AGAIN)).await;
            }
            claim.owner = Uuid::now_v7();
            let since = Instant::now();
            let claimed = match waiter {
                Waiter::Caller(deadline) => timeout_at(deadline, self.claim_if_paired(key, claim, waiter))
                    .await
                    .unwrap_or_else(|_| Err(no_reply())),
                Waiter::Stream if self.is_stopping() => return Err(NoTurn::Interrupted),
                Waiter::Stream => self.claim_if_paired(key, claim, waiter).await,
            };
            if let Some(head) = &mut head {
                **head = HeadAnswer::of(&claimed, reply_by);
            }
            if let Some(newer) = claimed.as_ref().err().and_then(StoreError::newer_format) {
                self.newer_records.report(newer);
            }
            match claimed {
                Ok(Claimed::Owned { fence, message_id, attempt }) => {
                    let holder = ClaimHolder { owner: claim.owner, fence };
                    return Ok(Turn::Granted(Grant { holder, since, message_id, attempt }));
                }
                Ok(Claimed::Done(outcome)) => return Ok(Turn::Done(outcome)),
                Ok(Claimed::Mismatch) => return Ok(Turn::Mismatch),
                Ok(Claimed::Busy { remaining }) => busy_for = Some(remaining),
                Err(error) if reply_by.is_some() => return Err(NoTurn::StoreFailed(error)),
                Err(error) => {
                    if error.newer_format().is_none()
                        && let Some(messages) = self.outage_lines.delayed.count()
                    {
                        warn!(messages, %error, "the idempotency store is unavailable; messages are delayed");
                    }
                    failures += 1;
                    head = None; // callers in the queue must get the store's error, and not wait with this message
                    self.pause(store_backoff(failures)).await;
                }
            }
        }
    }
}

fn no_reply() -> StoreError {
    StoreError::unavailable("no reply before the deadline")
}
