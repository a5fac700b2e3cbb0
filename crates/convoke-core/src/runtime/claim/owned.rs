use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, warn};
use uuid::Uuid;

use super::{ClaimedMessage, Lease, LostLeases, Waiter, turn::Grant};
use crate::{
    backend::{
        outbox::CompletionRecord,
        store::{ClaimHolder, ClaimKey, StoreError, StoredOutcome},
    },
    runtime::{
        context::Context,
        dispatch::EndpointServer,
        outbox::{CommitError, RecordedUnit, UnitOfWork},
        shared::store_backoff,
        staging::StagedMessages,
    },
};

/// How long a caller's outcome may take to be stored. The caller's deadline does not shorten it, because the
/// handler has run.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a caller's outcome is committed again.
const COMMIT_PAUSE: Duration = Duration::from_millis(50);

/// A claim that this node holds. Its lease is renewed until it is committed, released or dropped.
pub(crate) struct OwnedClaim<'a> {
    server: &'a EndpointServer,
    waiter: Waiter,
    lease: Lease,
    lost: &'a LostLeases,
    pub(crate) key: &'a ClaimKey,
    pub(crate) holder: ClaimHolder,
    /// When the claim was requested.
    pub(crate) since: Instant,
    /// The number of claims of the key so far.
    pub(crate) attempt: u32,
    /// The message ID of the key's first claim.
    pub(crate) message_id: Uuid,
    pub(crate) fingerprint: u128,
    /// True if an earlier claim of this delivery ended in a conflict.
    pub(crate) follows_conflict: bool,
}

/// Notes whether the handler started, when its run ends or is cancelled.
pub(crate) struct RunWitness<'a> {
    has_run: &'a AtomicBool,
    cx: &'a Context,
    attempts_before: u32,
}

impl Drop for RunWitness<'_> {
    fn drop(&mut self) {
        if self.cx.attempt() > self.attempts_before {
            self.has_run.store(true, Ordering::Relaxed);
        }
    }
}

impl<'a> OwnedClaim<'a> {
    pub(super) fn new(message: &ClaimedMessage<'a>, grant: Grant, fingerprint: u128) -> Self {
        let ClaimedMessage { server, key, waiter, lost, .. } = *message;
        let Grant { holder, since, message_id, attempt } = grant;
        let lease = server.node.leases.hold(key.clone(), grant, server.endpoint.timeout);
        Self {
            server,
            waiter,
            lease,
            lost,
            key,
            holder,
            since,
            attempt,
            message_id,
            fingerprint,
            follows_conflict: false,
        }
    }

    /// Watches a run that is about to begin in this context.
    pub(crate) fn witness<'r>(&'r self, cx: &'r Context) -> RunWitness<'r> {
        RunWitness { has_run: &self.lost.has_run, cx, attempts_before: cx.attempt() }
    }

    /// Notes that an attempt has kept its lease to its end, and that the message now waits for the next one.
    pub(crate) fn note_lease_kept(&self) {
        self.lost.has_run.store(false, Ordering::Relaxed);
        self.lost.count.store(0, Ordering::Relaxed);
    }

    /// Runs `work`, and cancels it with [`CommitError::Fenced`] if the lease is lost.
    pub(crate) async fn guard<T>(&self, work: impl Future<Output = T>) -> Result<T, CommitError> {
        self.lease.guard(pin!(work)).await.ok_or(CommitError::Fenced)
    }

    /// Stores the outcome with the staged messages and writes, and relays the messages.
    ///
    /// A lease that ran out does not cancel this, because only the store knows whether another attempt has the
    /// claim. If the store rejects the commit, the claim is released.
    pub(crate) async fn commit(
        self,
        outcome: &StoredOutcome,
        retention: Duration,
        staged: &StagedMessages,
    ) -> Result<(), CommitError> {
        if !staged.is_empty() {
            self.server.endpoint.note_staged();
        }
        let record = CompletionRecord::Claim { key: self.key, holder: self.holder, outcome, retention };
        let committed = self.lease.outlast(self.commit_in_time(record, staged)).await;
        match committed {
            Ok(recorded) => {
                drop(self.lease);
                self.server.node.relay_rows(recorded).await;
                Ok(())
            }
            // The claim is another attempt's, or the outcome may be stored.
            Err(error @ (CommitError::Fenced | CommitError::Unavailable(_))) => Err(error),
            Err(error) => {
                self.release().await;
                Err(error)
            }
        }
    }

    async fn commit_in_time(
        &self,
        record: CompletionRecord<'_>,
        staged: &StagedMessages,
    ) -> Result<RecordedUnit, CommitError> {
        let unit = UnitOfWork::new(record, staged)?;
        let Waiter::Caller(deadline) = self.waiter else { return self.commit_until_answered(unit).await };
        let mut until = Instant::now() + COMMIT_TIMEOUT + unit.extra_time();
        // With one writer, a slow commit is waiting for another handler, and the store is not failing.
        if self.server.node.stores.inbox.has_one_writer() {
            until = until.max(deadline);
        }
        let committed = timeout_at(until, self.commit_until_answered(unit)).await;
        committed.unwrap_or_else(|_| {
            let error = StoreError::unavailable("the handler ran, but storing its outcome timed out");
            Err(CommitError::Unavailable(error))
        })
    }

    /// Repeats the commit while the store is unavailable, which is safe even if only its reply was lost.
    async fn commit_until_answered(&self, mut unit: UnitOfWork<'_>) -> Result<RecordedUnit, CommitError> {
        let node = &self.server.node;
        let mut failures = 0;
        loop {
            let error = match unit.commit(node).await {
                Ok(recorded) => return Ok(recorded),
                Err(error) => error,
            };
            if let CommitError::Unavailable(error) = &error
                && let Some(newer) = error.newer_format()
            {
                node.newer_records.report(newer);
            }
            match (self.waiter, error) {
                (Waiter::Caller(_), error @ (CommitError::Unavailable(_) | CommitError::StaleVersion)) => {
                    debug!(%error, "failed to store an outcome; retrying");
                    sleep(COMMIT_PAUSE).await;
                }
                (Waiter::Caller(_), error)
                | (_, error @ (CommitError::Conflict(_) | CommitError::Fenced)) => {
                    return Err(error);
                }
                (_, error @ CommitError::Refused(_)) if unit.has_staged() => return Err(error),
                (_, error) if node.is_stopping() => {
                    warn!(%error, "failed to record a handled message; nacking it");
                    return Err(CommitError::Fenced); // nothing that it staged was refused
                }
                (_, error) => {
                    if let Some(messages) = node.outage_lines.unrecorded.count() {
                        warn!(messages, %error, "failed to record a handled message; retrying");
                    }
                    failures += 1;
                    node.pause(store_backoff(failures)).await;
                }
            }
        }
    }

    /// Releases the claim, so that the key can run again immediately.
    pub(crate) async fn release(self) {
        self.release_remembering(Duration::ZERO).await;
    }

    /// Releases the claim, and keeps the key's first message ID for at least this long.
    pub(crate) async fn release_remembering(self, remembered: Duration) {
        drop(self.lease);
        self.server.node.release_claim(self.key, self.holder, remembered).await;
    }
}
