// docs/guides/custom-backends.md:30 of f55da368
use std::{collections::HashMap, future::ready, sync::Mutex, time::{Duration, Instant}};
use bytes::Bytes;
use convoke::{BoxFuture, Stores, backend::store::*};
use convoke_conformance::stores::Fixture;
use uuid::Uuid;

type Answer<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// `claim` is the key's first claim, with the latest owner. `until` is when the lease or the stored outcome expires.
struct Row { claim: Claim, fence: u64, attempt: u32, until: Instant, outcome: Option<StoredOutcome> }

#[derive(Default)]
struct Tables { claims: HashMap<ClaimKey, Row>, inbox: HashMap<String, (Bytes, u64)>, fences: u64, versions: u64 }

#[derive(Default)]
struct MyStore(Mutex<Tables>);

impl MyStore {
    fn transaction<T: Send + 'static>(&self, run: impl FnOnce(&mut Tables) -> Result<T, StoreError>) -> Answer<'_, T> {
        Box::pin(ready(run(&mut self.0.lock().unwrap())))
    }

    /// Updates a claim if `by` still holds it.
    fn change(&self, key: &ClaimKey, by: ClaimHolder, change: impl FnOnce(&mut Row) -> bool) -> Answer<'_, bool> {
        self.transaction(|tables| {
            let row = tables.claims.get_mut(key).filter(|row| (row.claim.owner, row.fence) == (by.owner, by.fence));
            Ok(row.is_some_and(change))
        })
    }
}

impl IdempotencyStore for MyStore {
    fn name(&self) -> &'static str { "mine" }
    fn is_shared(&self) -> bool { false } // return true if other nodes can reach the store

    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> Answer<'a, Claimed> {
        self.transaction(|Tables { claims, fences, .. }| {
            let now = Instant::now();
            claims.retain(|_, row| row.outcome.is_none() || row.until > now);
            let free = Claim { owner: Uuid::nil(), ..claim };
            let new = Row { claim: free, fence: 0, attempt: 0, until: now, outcome: None };
            let row = claims.entry(key.clone()).or_insert(new);
            let redelivered = row.claim.message_id == claim.message_id;
            if row.claim.fingerprint != claim.fingerprint && !redelivered { return Ok(Claimed::Mismatch); }
            if let Some(outcome) = &row.outcome { return Ok(Claimed::Done(outcome.clone())); }
            if row.claim.owner != claim.owner { // the same owner asks again if our reply was lost
                if row.until > now { return Ok(Claimed::Busy { remaining: row.until - now }); }
                *fences += 1;
                (row.claim.owner, row.fence, row.attempt) = (claim.owner, *fences, row.attempt + 1);
            }
            row.until = now + claim.lease;
            Ok(Claimed::Owned { fence: row.fence, message_id: row.claim.message_id, attempt: row.attempt })
        })
    }
    fn renew<'a>(&'a self, key: &'a ClaimKey, holder: ClaimHolder, lease: Duration) -> Answer<'a, bool> {
        self.change(key, holder, |row| {
            if row.outcome.is_none() { row.until = Instant::now() + lease; }
            row.outcome.is_none()
        })
    }
    fn complete<'a>(
        &'a self, key: &'a ClaimKey, holder: ClaimHolder, outcome: StoredOutcome, retention: Duration,
    ) -> Answer<'a, bool> {
        if outcome.answer.len() > StoredOutcome::BYTES_MAX {
            return Box::pin(ready(Err(StoreError::refused("the answer is too large"))));
        }
        self.change(key, holder, |row| {
            (row.until, row.outcome) = (Instant::now() + retention, Some(outcome));
            true
        })
    }
    fn release<'a>(&'a self, key: &'a ClaimKey, holder: ClaimHolder, _: Duration) -> Answer<'a, ()> {
        let released = self.change(key, holder, |row| {
            if row.outcome.is_none() { (row.claim.owner, row.until) = (Uuid::nil(), Instant::now()); }
            true
        });
        Box::pin(async { released.await.map(drop) })
    }
    fn changed<'a>(&'a self, _: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()> {
        Box::pin(tokio::time::sleep(wait.min(Duration::from_millis(50)))) // polling works; a notification is better
    }
    fn ping(&self) -> Answer<'_, ()> { self.transaction(|_| Ok(())) }
}

impl InboxStore for MyStore {
    fn load<'a>(&'a self, scope: &'a str) -> Answer<'a, Option<(Bytes, u64)>> {
        self.transaction(|tables| Ok(tables.inbox.get(scope).cloned()))
    }
    fn save<'a>(&'a self, scope: &'a str, record: Bytes, expected: Option<u64>) -> Answer<'a, u64> {
        self.transaction(|tables| {
            if tables.inbox.get(scope).map(|(_, version)| *version) != expected { return Err(StoreError::conflict()); }
            tables.versions += 1; // one counter for all scopes, so versions are never reused
            tables.inbox.insert(scope.to_owned(), (record, tables.versions));
            Ok(tables.versions)
        })
    }
    fn remove<'a>(&'a self, scope: &'a str) -> Answer<'a, ()> {
        self.transaction(|tables| { tables.inbox.remove(scope); Ok(()) })
    }
}

/// The suite needs two connections to one store. In memory, they are the same object.
async fn fixture(_test: &str) -> Option<Fixture> {
    let stores = Stores::of(MyStore::default());
    Some(Fixture::new(stores.clone(), stores))
}
convoke_conformance::stores!(fixture); // generates one test per guarantee
convoke_conformance::redelivery!(fixture); // a message always matches its own earlier delivery
