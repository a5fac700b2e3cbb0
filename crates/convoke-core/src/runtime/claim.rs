//! Running a handler under a claim: claim the key, renew the lease, commit the outcome, and start over if
//! the lease is lost or a write conflicts.
//!
//! Sent commands, enqueued commands and a group's events all use this loop. They differ only in who waits
//! ([`Waiter`]) and in how they report each [`ClaimEnd`].
mod conflicts;
mod lease;
mod owned;
pub(crate) mod request_mark;
mod retries;
mod turn;

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

use tracing::warn;
use uuid::Uuid;

use crate::{
    backend::{
        store::{Claim, ClaimKey, StoreError, StoredOutcome},
        transport::Incoming,
    },
    message::{outcome::Fault, payload::MessageBody},
    runtime::{dispatch::EndpointServer, outbox::CommitError},
};

pub(crate) use conflicts::{Conflicts, NoRerun};
pub(crate) use lease::{Lease, Leases};
pub(crate) use owned::OwnedClaim;
pub(crate) use turn::{Grant, NoTurn, Turn, Waiter, reply_margin};

/// The number of attempts in a row that may lose their lease. A lease that is lost while the message only waits does not
/// count.
const LOST_LEASES_MAX: u32 = 10;

/// A message that must complete once per key.
pub(crate) struct ClaimedMessage<'a> {
    pub(crate) server: &'a EndpointServer,
    pub(crate) key: &'a Arc<ClaimKey>,
    pub(crate) message_id: Uuid,
    pub(crate) fingerprint: u128,
    pub(crate) body: &'a dyn MessageBody,
    pub(crate) incoming: &'a Incoming,
    pub(crate) waiter: Waiter,
    pub(crate) lost: &'a LostLeases,
}

/// Counts a message's attempts towards [`LOST_LEASES_MAX`].
#[derive(Default)]
pub(crate) struct LostLeases {
    /// True if losing the current lease would waste an attempt.
    has_run: AtomicBool,
    count: AtomicU32,
}

/// The result of [`ClaimedMessage::run`].
pub(crate) enum ClaimEnd<T> {
    /// The handler ran on this node.
    Ran(T),
    /// The key already has this outcome.
    Done(StoredOutcome),
    /// The key was used with another payload.
    KeyReused,
    /// The caller lacks a role that the first attempt had.
    LostRole,
    /// The key is in use, and the store failed to tell by whom.
    Unchecked(StoreError),
    /// The waiter stopped waiting before it got the claim.
    Interrupted,
    /// The handler's writes conflicted until the caller's deadline.
    Contended,
    /// The store failed. Only a caller gets this, because a stream waits for the store.
    StoreFailed(StoreError),
    /// The handler ran, and its outcome cannot be stored.
    Unrecorded { fault: Fault, attempts: u32 },
}

impl<'a> ClaimedMessage<'a> {
    /// Calls `attempt` under the claim until it returns anything but a lost lease or a conflict.
    ///
    /// `attempt` must commit or release the claim.
    pub(crate) async fn run<T, F>(&self, attempt: impl Fn(OwnedClaim<'a>) -> F) -> ClaimEnd<T>
    where
        F: Future<Output = Result<T, CommitError>>,
    {
        let (node, endpoint) = (&self.server.node, &self.server.endpoint);
        let (mark, plain, envelope) = (&self.mark(), self.fingerprint, &self.incoming.envelope);
        let (mut fingerprint, mut may_ask) = (mark.on(plain), !mark.is_empty());
        // An earlier release has stored a fingerprint without the mark.
        let others = endpoint.other_fingerprints(plain, self.body, self.incoming, &node.config.limits);
        let mut others =
            may_ask.then_some(plain).into_iter().chain(others.flat_map(|other| {
                std::iter::once(mark.on(other)).chain((!mark.is_empty()).then_some(other))
            }));
        let (mut conflicts, LostLeases { has_run, count }) = (Conflicts::default(), self.lost);
        loop {
            let claim = Claim {
                owner: Uuid::nil(),
                message_id: self.message_id,
                fingerprint,
                lease: node.config.lease,
            };
            let grant = match node.claim_turn(self.key, claim, self.waiter).await {
                Ok(Turn::Granted(grant)) => grant,
                Ok(Turn::Done(outcome)) => {
                    if self.is_command() {
                        node.compare_headers(self.key, envelope, false);
                    }
                    return ClaimEnd::Done(outcome);
                }
                Ok(Turn::Mismatch) => {
                    fingerprint = match others.next() {
                        Some(other) => other,
                        None if std::mem::take(&mut may_ask) => {
                            match Box::pin(self.with_first_roles(mark)).await {
                                Ok(stored) => stored,
                                Err(end) => return end,
                            }
                        }
                        None => return ClaimEnd::KeyReused,
                    };
                    continue;
                }
                Err(NoTurn::Interrupted) => return ClaimEnd::Interrupted,
                Err(NoTurn::StoreFailed(error)) => return ClaimEnd::StoreFailed(error),
            };
            let mut claim = OwnedClaim::new(self, grant, fingerprint);
            claim.follows_conflict = conflicts.count() > 0;
            if claim.attempt <= 1 && self.is_command() {
                node.compare_headers(self.key, envelope, true);
            }
            // Checked under the claim, because whoever took the last lease may have finished the work.
            if count.load(Ordering::Relaxed) == LOST_LEASES_MAX {
                claim.release().await;
                return ClaimEnd::Unrecorded { fault: lost_too_often(), attempts: LOST_LEASES_MAX };
            }
            has_run.store(false, Ordering::Relaxed);
            match attempt(claim).await {
                Ok(ran) => return ClaimEnd::Ran(ran),
                Err(CommitError::Fenced) => {
                    count.fetch_add(has_run.load(Ordering::Relaxed).into(), Ordering::Relaxed);
                    self.report_lost_lease();
                }
                Err(CommitError::Conflict(conflict)) => {
                    match Box::pin(conflicts.back_off(conflict, self.server, self.waiter)).await {
                        Ok(()) => {}
                        Err(NoRerun::OutOfTime) => return ClaimEnd::Contended,
                        Err(NoRerun::Failed(fault)) => {
                            return ClaimEnd::Unrecorded { fault, attempts: conflicts.count() };
                        }
                    }
                }
                Err(error) => return ClaimEnd::Unrecorded { fault: Fault::new(error), attempts: 1 },
            }
        }
    }

    fn report_lost_lease(&self) {
        let (node, endpoint) = (&self.server.node, &self.server.endpoint);
        if let Some(metrics) = &endpoint.metrics {
            metrics.leases_lost.add(1);
        }
        let Some(attempts) = node.outage_lines.lost_leases.count() else { return };
        let line = || warn!(attempts, "an attempt lost its claim; claiming the message again");
        node.log_about(self.incoming, &endpoint.info.title, line);
    }
}

fn lost_too_often() -> Fault {
    Fault::new(format!(
        "the handler lost its claim {LOST_LEASES_MAX} times: the store did not renew the lease in time, or the \
         handler blocked the runtime; move blocking work to `spawn_blocking`, or raise `lease`"
    ))
}
