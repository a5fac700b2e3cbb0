mod outbox;
mod records;

use std::{collections::HashMap, sync::MutexGuard, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use uuid::Uuid;

use outbox::OutboxSlots;
use records::{ABANDONED_RETENTION, ClaimRecord, ClaimRecords, CompletedClaim};

use crate::{
    BoxFuture,
    backend::{
        store::{
            Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, IdempotencyStore, InboxStore, StoreError,
            StoredOutcome,
        },
        stores::Stores,
    },
    base::sync::Mutex,
};

/// The time for which an inbox record is kept after its last write.
const INBOX_RETENTION: Duration = Duration::from_hours(60 * 24);

/// In-memory stores. Other processes cannot see them, and they are lost when the process exits.
///
/// They hold up to a million claims. Each idempotent command creates one, which is kept for the
/// configuration's `retention`. At 80 % of the limit, a warning appears in the log and in the node's health.
/// From 70 % on, the oldest completed claims of groups make room for new claims.
#[derive(Debug, Default)]
pub struct InProcessStores {
    state: Mutex<StoresState>,
    changed: Notify,
    /// Notified when rows leave the outbox.
    settled: Notify,
    /// True if no other node can have them.
    of_one_node: bool,
}

/// Creates in-memory stores, which one or more apps can share.
pub fn stores_in_process() -> Stores {
    Stores::of(InProcessStores::default())
}

/// Stores for an app that names none: they end with its node.
pub(crate) fn stores_of_one_node() -> Stores {
    Stores::of(InProcessStores { of_one_node: true, ..InProcessStores::default() })
}

#[derive(Debug, Default)]
struct StoresState {
    records: ClaimRecords,
    inbox: HashMap<String, InboxRecord>,
    /// The number of inbox records at which outdated ones are looked for.
    inbox_count_max: usize,
    fence: u64,   // one for all keys: it only grows, also when a record is gone
    numbers: u64, // of records and versions
    outbox: OutboxSlots,
}

#[derive(Debug)]
struct InboxRecord {
    content: Bytes,
    version: u64,
    saved: Instant,
}

impl InProcessStores {
    pub(crate) const NAME: &str = "in-process";

    /// Sets the maximum number of claims. At the limit, idempotent commands fail until a claim expires. At
    /// least 1. Default: 1,000,000.
    #[must_use]
    pub fn claims_max(mut self, most: usize) -> Self {
        self.state.get_mut().records.keep_at_most(most);
        self
    }

    /// Returns the number of messages waiting in these stores' outboxes.
    pub fn outbox_waiting(&self) -> usize {
        self.state().outbox.waiting()
    }

    fn state(&self) -> MutexGuard<'_, StoresState> {
        self.state.lock()
    }
}

impl StoresState {
    fn claim(&mut self, key: &ClaimKey, claim: Claim) -> Result<Claimed, StoreError> {
        let now = Instant::now();
        self.records.forget_expired(key, now);
        let Claim { owner, message_id, fingerprint, lease } = claim;
        let (lease_until, fence) = (now + lease, self.fence + 1);
        let known = self.records.update(key, |record| {
            if record.fingerprint != fingerprint && record.message_id != message_id {
                return Claimed::Mismatch;
            }
            if let Some(done) = &record.done {
                return Claimed::Done(done.outcome.clone());
            }
            if record.owner != owner {
                if record.lease_until > now {
                    return Claimed::Busy { remaining: record.lease_until - now };
                }
                (record.owner, record.fence) = (owner, fence);
                record.attempt = record.attempt.saturating_add(1);
            }
            (record.lease_until, record.remembered) = (lease_until, ABANDONED_RETENTION);
            Claimed::Owned { fence: record.fence, message_id: record.message_id, attempt: record.attempt }
        });
        let claimed = match known {
            Some(known) => known,
            None => {
                self.numbers += 1;
                let (attempt, number) = (1, self.numbers);
                let record = ClaimRecord {
                    owner,
                    message_id,
                    fingerprint,
                    fence,
                    attempt,
                    lease_until,
                    remembered: ABANDONED_RETENTION,
                    done: None,
                    number,
                };
                self.records.insert(key, record)?;
                Claimed::Owned { fence, message_id, attempt }
            }
        };
        if matches!(claimed, Claimed::Owned { fence: taken, .. } if taken == fence) {
            self.fence = fence;
        }
        Ok(claimed)
    }

    fn complete(
        &mut self,
        key: &ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> bool {
        let now = Instant::now();
        let completed = self.records.update(key, |record| {
            if record.owner != holder.owner || record.fence != holder.fence {
                return None;
            }
            record.done.get_or_insert(CompletedClaim { outcome, kept_until: now + retention });
            Some((record.fingerprint, record.expiry())) // also for a repeated completion of the same owner
        });
        let Some((fingerprint, expiry)) = completed.flatten() else { return false };
        if fingerprint == 0 && key.is_of_group() {
            self.records.note_of_group(now, expiry);
        }
        true
    }

    fn save(&mut self, scope: &str, record: Bytes, expected: Option<u64>) -> Result<u64, StoreError> {
        let found = self.inbox.get(scope).map(|record| record.version);
        if found != expected {
            return Err(StoreError::conflict());
        }
        let saved = Instant::now();
        if found.is_none() && self.inbox.len() >= self.inbox_count_max {
            self.inbox.retain(|_, record| saved - record.saved < INBOX_RETENTION);
            self.inbox_count_max = 1000 + 2 * self.inbox.len();
        }
        self.numbers += 1; // a record that comes again has a version of its own
        self.inbox.insert(scope.to_owned(), InboxRecord { content: record, version: self.numbers, saved });
        Ok(self.numbers)
    }
}

impl IdempotencyStore for InProcessStores {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn is_shared(&self) -> bool {
        false
    }

    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> BoxFuture<'a, Result<Claimed, StoreError>> {
        Box::pin(async move { self.state().claim(key, claim) })
    }

    fn renew<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        lease: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let renewed = self.state().records.update(key, |record| {
                let held = record.is_held_by(holder);
                if held {
                    record.lease_until = Instant::now() + lease;
                }
                held
            });
            Ok(renewed.unwrap_or(false))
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
            if outcome.answer.len() > StoredOutcome::BYTES_MAX {
                return Err(StoreError::refused("the outcome is larger than 256 KiB"));
            }
            let stored = self.state().complete(key, holder, outcome, retention);
            self.changed.notify_waiters();
            Ok(stored)
        })
    }

    fn release<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        remembered: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            self.state().records.update(key, |record| {
                if record.is_held_by(holder) {
                    record.lease_until = Instant::now();
                    record.remembered = ABANDONED_RETENTION.max(remembered);
                    record.owner = Uuid::nil(); // who gave it back cannot renew it
                }
            });
            self.changed.notify_waiters();
            Ok(())
        })
    }

    fn changed<'a>(&'a self, key: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let changed = self.changed.notified();
            let mut changed = std::pin::pin!(changed);
            changed.as_mut().enable(); // before the look, so that no change is missed
            let now = Instant::now();
            let held =
                |r: &ClaimRecord| r.done.is_none().then(|| r.lease_until.saturating_duration_since(now));
            let Some(remaining) = self.state().records.get(key).and_then(held) else { return };
            // The end of the lease is a change too: whoever waits may run it then.
            let _ = timeout(wait.min(remaining), changed).await;
        })
    }

    fn fingerprint<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<Option<u128>, StoreError>> {
        Box::pin(async move { Ok(self.state().records.fingerprint(key, Instant::now())) })
    }

    fn look<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<ClaimStatus, StoreError>> {
        Box::pin(async move { Ok(self.state().records.status(key, Instant::now())) })
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    fn warning(&self) -> Option<String> {
        self.state().records.warning(Instant::now())
    }
}

impl InboxStore for InProcessStores {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        let found = |record: &InboxRecord| (record.content.clone(), record.version);
        Box::pin(async move { Ok(self.state().inbox.get(scope).map(found)) })
    }

    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move { self.state().save(scope, record, expected) })
    }

    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            self.state().inbox.remove(scope);
            Ok(())
        })
    }

    fn outlives_node(&self) -> bool {
        !self.of_one_node
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: usize = 10_000;
    const RETENTION: Duration = Duration::from_secs(90);

    fn key(n: usize) -> ClaimKey {
        ClaimKey { scope: "s".to_owned(), key: n.to_string() }
    }

    /// Claims a key, and says at how many other records that looked.
    async fn claim(store: &InProcessStores, n: usize) -> (Result<(ClaimHolder, u32), StoreError>, usize) {
        let (owner, message_id) = (Uuid::now_v7(), Uuid::now_v7());
        let claim = Claim { owner, message_id, fingerprint: 0, lease: Duration::from_secs(1) };
        let before = store.state().records.looked_at;
        let claimed = store.claim(&key(n), claim).await;
        let looked_at = store.state().records.looked_at - before;
        let held = claimed.map(|claimed| match claimed {
            Claimed::Owned { fence, attempt, .. } => (ClaimHolder { owner, fence }, attempt),
            other => panic!("{n} is free, and not {other:?}"),
        });
        (held, looked_at)
    }

    async fn complete(store: &InProcessStores, n: usize) -> usize {
        let (held, looked_at) = claim(store, n).await;
        let (holder, _) = held.unwrap_or_else(|error| panic!("{n}: {error}"));
        let outcome = StoredOutcome { rejected: false, answer: Bytes::new() };
        let completed = store.complete(&key(n), holder, outcome, RETENTION).await;
        assert!(completed.expect("it is there"), "nobody else has it");
        looked_at
    }

    #[tokio::test(start_paused = true)]
    async fn as_many_keys_pass_as_expire_and_no_claim_looks_at_more_than_eight_others() {
        let store = InProcessStores::default().claims_max(BOUND);
        for n in 0..200_000 {
            assert!(complete(&store, n).await <= 8, "key {n}");
            let kept = store.state().records.count();
            assert!(kept <= 9_000, "{kept} are kept at key {n}");
            assert_eq!(store.warning().is_some(), kept >= 8_000, "{kept} are kept at key {n}");
            if n % 10 == 9 {
                tokio::time::advance(Duration::from_millis(100)).await; // 9,000 within the retention
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_store_refuses_new_keys_at_a_look_and_takes_them_when_old_ones_expire() {
        let store = InProcessStores::default().claims_max(BOUND);
        for n in 0..BOUND {
            complete(&store, n).await;
        }
        let (refused, looked_at) = claim(&store, BOUND).await;
        let text = refused.expect_err("there is no room").to_string();
        assert_eq!(
            (text.as_str(), looked_at),
            ("store refused: the in-process store is full: 10000 claims", 1)
        );
        tokio::time::advance(RETENTION).await;
        assert_eq!(store.warning(), None, "what expired makes room");
        for n in 0..BOUND {
            assert!(complete(&store, n).await <= 8, "key {n} again");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_claim_is_kept_for_a_day_after_its_last_renewal() {
        let store = InProcessStores::default();
        let (held, _) = claim(&store, 1).await;
        let (holder, _) = held.expect("it is free");
        let day = Duration::from_hours(24);
        assert!(store.renew(&key(1), holder, day).await.expect("it answers"));
        tokio::time::advance(2 * day - Duration::from_secs(1)).await;
        assert_eq!(claim(&store, 1).await.0.expect("its lease ended").1, 2, "the first attempt is known");
        tokio::time::advance(day + Duration::from_secs(1)).await;
        assert_eq!(claim(&store, 1).await.0.expect("it is free").1, 1, "nobody knows it any more");
    }
}
