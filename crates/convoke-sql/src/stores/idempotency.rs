//! [`Stores`] as the store of idempotency keys.
use std::time::Duration;

use convoke_core::{
    BoxFuture, Profile,
    backend::store::{
        Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, IdempotencyStore, StoreError, StoredOutcome,
    },
    health::Finding,
};

use super::Stores;
use crate::{
    base::error::{is_full, is_read_only, is_sqlite_full},
    database::SqlDatabase,
    records::claims,
};

impl<D: SqlDatabase> IdempotencyStore for Stores<D> {
    fn name(&self) -> &'static str {
        D::LABEL
    }

    fn is_shared(&self) -> bool {
        D::SHARED
    }

    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> BoxFuture<'a, Result<Claimed, StoreError>> {
        Box::pin(self.inner.claims.claim(key, claim))
    }

    fn renew<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        lease: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.inner.claims.renew_lease(key, holder, lease))
    }

    fn complete<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            claims::check_size(&outcome)?;
            self.inner.lanes.checked().await?;
            if self.inner.transactions.shared.saw_lost_rows(key, holder.fence).await {
                return self.release(key, holder, Duration::ZERO).await.map(|()| false);
            }
            self.inner.claims.complete(key, holder, outcome, retention).await
        })
    }

    fn release<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        remembered: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.inner.claims.release(key, holder, remembered))
    }

    fn changed<'a>(&'a self, key: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()> {
        Box::pin(self.inner.claims.changed(key, wait))
    }

    fn fingerprint<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<Option<u128>, StoreError>> {
        Box::pin(self.inner.claims.fingerprint(key))
    }

    fn look<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<ClaimStatus, StoreError>> {
        Box::pin(self.inner.claims.look(key))
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.inner.lanes.probe())
    }

    fn findings(&self, profile: Profile) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(self.findings_for(profile))
    }

    /// The handler holds no `Tx`, so a lost connection or a pool's timeout may be that of an unrelated database.
    fn is_outage(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        // Postgres also reports a full disk if one oversized query exhausts its shared memory or temporary files.
        let is_read_only = is_read_only(error);
        is_sqlite_full(error)
            || (is_read_only || is_full(error)) && self.inner.lanes.may_reject_writes(is_read_only)
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.flush_file())
    }
}
