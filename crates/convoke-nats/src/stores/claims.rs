//! Who runs what, and how it ended.

use std::time::Duration;

use convoke_core::{
    BoxFuture,
    backend::store::{
        Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, IdempotencyStore, StoreError, StoredOutcome,
    },
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    Stores,
    decide::{ClaimStanding, ClaimStep, FoundClaim, owned},
    key,
    record::{StoredClaim, StoredClaimState},
    room::Admits,
    waiters::ClaimWaiter,
};

/// The time for which a record that nobody completed is kept at least, for its message id and the count of its runs.
const ABANDONED_MIN: Duration = Duration::from_secs(24 * 60 * 60);
/// And how many leases at least.
const ABANDONED_LEASES: u32 = 10;
/// How soon one who waits looks again by itself, at first and later: what it hears may get lost.
const LOOK: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];

/// The result of a holder's wish.
enum ClaimChange {
    Yes,
    /// The claim was this holder's and is over.
    Over(StoredClaimState),
    Lost,
}

impl IdempotencyStore for Stores {
    fn name(&self) -> &'static str {
        "nats"
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> BoxFuture<'a, Result<Claimed, StoreError>> {
        Box::pin(async move { self.claim_record(key, &key::claim(key)?, &claim).await })
    }

    fn renew<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        lease: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let renew = |record: &StoredClaim| record.renewed(lease);
            let changed = self.change(&key::claim(key)?, holder, abandoned(lease), renew).await?;
            Ok(matches!(changed, ClaimChange::Yes))
        })
    }

    fn complete<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let (len, max) = (outcome.answer.len(), StoredOutcome::BYTES_MAX);
            if len > max {
                return Err(StoreError::refused(format!("a reply of {len} bytes is larger than {max}")));
            }
            let end = |record: &StoredClaim| record.ended(&outcome);
            let changed = self.change(&key::claim(key)?, holder, retention, end).await?;
            // completed already: the answer to this owner's first call was lost
            Ok(matches!(
                changed,
                ClaimChange::Yes | ClaimChange::Over(StoredClaimState::Replied | StoredClaimState::Rejected)
            ))
        })
    }

    fn release<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        remembered: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let kept = ABANDONED_MIN.max(remembered);
            self.change(&key::claim(key)?, holder, kept, StoredClaim::released).await.map(drop)
        })
    }

    fn changed<'a>(&'a self, key: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Ok(name) = key::claim(key) {
                // Whether it changed or the time is up is the same to the caller.
                drop(timeout(wait, self.until_changed(&name)).await);
            }
        })
    }

    fn fingerprint<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<Option<u128>, StoreError>> {
        Box::pin(async move {
            let found = self.find(&key::claim(key)?, self.deadline()).await?;
            Ok(found.record.as_ref().map(|record| record.fingerprint))
        })
    }

    fn look<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<ClaimStatus, StoreError>> {
        Box::pin(async move {
            let deadline = self.deadline();
            let found = self.find(&key::claim(key)?, deadline).await?;
            let Some(record) = &found.record else { return Ok(ClaimStatus::Absent) };
            if let Some(outcome) = record.outcome() {
                return Ok(ClaimStatus::Done(outcome));
            }
            let is_held = record.state == StoredClaimState::Running
                && !found.remaining(self.inner.clock.now(&self.inner.claims, deadline).await?).is_zero();
            Ok(ClaimStatus::unfinished(record.message_id, found.fence(record), is_held))
        })
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let (inbox, deadline) = (&self.inner.inbox, self.deadline());
            // A ping would create the inbox bucket, and reserve its storage, for a service that never needs it.
            let inbox =
                async { if inbox.is_used() { inbox.ping(key::INBOX_PING, deadline).await } else { Ok(()) } };
            tokio::try_join!(self.inner.claims.ping(key::CLAIMS_PING, deadline), inbox)?;
            if self.admits(deadline).await == Admits::Nothing { Err(self.no_room()) } else { Ok(()) }
        })
    }

    fn warning(&self) -> Option<String> {
        self.inner.room.gauge.warning()
    }
}

impl Stores {
    /// Writes first, and reads only when that shows that there is something.
    async fn claim_record(&self, key: &ClaimKey, name: &str, claim: &Claim) -> Result<Claimed, StoreError> {
        let deadline = self.deadline();
        let mut found = self.inner.held.take_released(name, claim).unwrap_or(FoundClaim::NOTHING);
        if !self.inner.room.has_credit() && !Box::pin(self.has_room(key, deadline)).await {
            // A known key needs no more room, and its duplicate gets the stored outcome.
            found = self.find(name, deadline).await?;
            if found.record.is_none() {
                Box::pin(self.wait_for_room(key, deadline)).await?;
            }
        }
        // whoever loses a round loses it to a write that was stored, so somebody gets on in each
        loop {
            let remaining = if found.may_be_busy(claim) {
                let now = self.inner.clock.now(&self.inner.claims, deadline).await?;
                if let Some(record) = found.stored_in_future(now) {
                    // Written again, the lease counts from the present. A holder that is alive renews it in time.
                    self.write(name, &record, found.revision, abandoned(record.lease()), deadline).await?;
                }
                found.remaining(now)
            } else {
                Duration::ZERO
            };
            let record = match found.claim(claim, remaining) {
                ClaimStep::Answer(claimed) => return Ok(claimed),
                ClaimStep::Write(record) => record,
            };
            let ttl = abandoned(record.lease());
            if let Some(revision) = self.write(name, &record, found.revision, ttl, deadline).await? {
                let claimed = owned(&record, revision);
                self.inner.held.keep(name, FoundClaim { revision, at: 0, record: Some(record) });
                return Ok(claimed);
            }
            found = self.find(name, deadline).await?;
        }
    }

    /// Replaces the holder's record, if it holds the key.
    async fn change(
        &self,
        name: &str,
        holder: ClaimHolder,
        ttl: Duration,
        next: impl Fn(&StoredClaim) -> StoredClaim,
    ) -> Result<ClaimChange, StoreError> {
        let deadline = self.deadline();
        let mut found = match self.inner.held.take(name, holder) {
            Some(found) => found,
            None => self.find(name, deadline).await?,
        };
        loop {
            let record = match found.standing(holder) {
                ClaimStanding::Holds(record) => next(record).fenced(holder.fence),
                ClaimStanding::Ended(state) => return Ok(ClaimChange::Over(state)),
                ClaimStanding::Lost => return Ok(ClaimChange::Lost),
            };
            if let Some(revision) = self.write(name, &record, found.revision, ttl, deadline).await? {
                let (state, written) = (record.state, FoundClaim { revision, at: 0, record: Some(record) });
                match state {
                    StoredClaimState::Running => self.inner.held.keep(name, written),
                    StoredClaimState::Released => self.inner.held.keep_released(name, written),
                    StoredClaimState::Replied | StoredClaimState::Rejected => {}
                }
                return Ok(ClaimChange::Yes);
            }
            found = self.find(name, deadline).await?;
        }
    }

    /// `None`: another revision is the latest.
    async fn write(
        &self,
        name: &str,
        record: &StoredClaim,
        expected: u64,
        ttl: Duration,
        deadline: Instant,
    ) -> Result<Option<u64>, StoreError> {
        if Instant::now() >= deadline {
            return Err(StoreError::unavailable("too many concurrent writes to the same record"));
        }
        let data = record.encode();
        self.inner.room.spend(name.len() + data.len());
        self.inner.claims.put(name, data, expected, Some(ttl), deadline).await
    }

    async fn find(&self, name: &str, deadline: Instant) -> Result<FoundClaim, StoreError> {
        let Some(entry) = self.inner.claims.last(name, deadline).await? else {
            return Ok(FoundClaim::NOTHING);
        };
        let record = if entry.data.is_empty() { None } else { Some(StoredClaim::decode(name, &entry.data)?) };
        Ok(FoundClaim { revision: entry.revision, at: entry.at, record })
    }

    async fn until_changed(&self, name: &str) {
        let mut waiter = self.inner.waiters.join(self.inner.claims.subject(name));
        if let Some(waiter) = &mut waiter {
            waiter.listening().await;
        }
        let [mut pause, pause_max] = LOOK;
        loop {
            let next = match self.remaining(name).await {
                Ok(Duration::ZERO) => return,
                Ok(remaining) => pause.min(remaining),
                Err(_) => pause,
            };
            // what changed while we looked is heard here as well
            tokio::select! {
                () = woken(waiter.as_mut()) => return,
                () = sleep(next) => {}
            }
            pause = (pause * 2).min(pause_max);
        }
    }

    /// For how long the record is still held; zero when there is nothing to wait for.
    async fn remaining(&self, name: &str) -> Result<Duration, StoreError> {
        let deadline = self.deadline();
        let found = self.find(name, deadline).await?;
        Ok(found.remaining(self.inner.clock.now(&self.inner.claims, deadline).await?))
    }
}

async fn woken(waiter: Option<&mut ClaimWaiter>) {
    match waiter {
        Some(waiter) => waiter.woken().await,
        None => std::future::pending().await,
    }
}

/// The longest time that a record is kept whose run may end without a word.
fn abandoned(lease: Duration) -> Duration {
    ABANDONED_MIN.max(lease.saturating_mul(ABANDONED_LEASES))
}
