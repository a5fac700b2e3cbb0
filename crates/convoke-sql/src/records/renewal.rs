//! Renews the leases of claims, on connections that never wait for a row lock.
use std::time::Duration;

use convoke_core::backend::store::{ClaimHolder, ClaimKey, StoreError};
use tokio::time::sleep;

use super::{
    claim_updates::{ClaimChange, ClaimUpdate},
    claims::{ABANDONED_RETENTION, Claims, held_claim},
};
use crate::{
    base::{error::store_error, statement::Statement},
    database::{Durability, SqlDatabase, SqlValue},
    pool::lane::Access,
};

/// The pauses between attempts to renew a claim whose row is locked. Duplicates lock it briefly, and its commit until it ends.
const LOCKED_PAUSES_MS: [u64; 5] = [10, 20, 40, 80, 160];

/// Skips a claim that is locked, or whose lease lasts for more than `$7` already.
static RENEW: Statement = Statement::new(
    "UPDATE convoke_claims SET lease_until = {now} + $5, keep_until = {now} + $5 + $6
    WHERE scope = $1 AND key = $2 AND EXISTS (
        SELECT 1 FROM convoke_claims
        WHERE scope = $1 AND key = $2 AND owner = $3 AND fence = $4 AND state = 0 AND lease_until <= {now} + $7 {skip_locked}
    ) RETURNING fence",
);
static LEASE_LEFT: Statement = Statement::new(
    "SELECT lease_until - {now} FROM convoke_claims
    WHERE scope = $1 AND key = $2 AND owner = $3 AND fence = $4 AND state = 0",
);
static EXTEND: Statement = Statement::new(
    "UPDATE convoke_claims SET lease_until = {now} + $4, keep_until = {now} + $4 + $5
    WHERE scope = $1 AND key = $2 AND fence = $3 AND state = 0 AND lease_until < {now} + $4 RETURNING fence",
);
/// Starts a lease of `$4` again, unless its holder has changed it meanwhile.
static RESTART: Statement = Statement::new(
    "UPDATE convoke_claims SET lease_until = {now} + $4, keep_until = {now} + $4 + $5
    WHERE scope = $1 AND key = $2 AND state = 0 AND keep_until - lease_until = $5 AND lease_until > {now} + $4 + $3
    RETURNING fence",
);

/// Earlier releases keep a claim for [`ABANDONED_RETENTION`] alone, so their rows are clearly below this.
const KEPT_MIN: Duration = ABANDONED_RETENTION.saturating_add(Duration::from_mins(1));
/// By how much the times in a row can be off, because a statement reads the clock more than once.
const CLOCK_NOISE_MAX: Duration = Duration::from_secs(1);

/// How long a claim is kept after this lease. Adding the lease lets `keep_until - lease_until` show its length.
pub(crate) fn kept_after(lease: Duration) -> Duration {
    KEPT_MIN.saturating_add(lease)
}

impl<D: SqlDatabase> Claims<D> {
    /// Returns what is left of another owner's lease. If that is more than its length, the clock was set back, and the lease
    /// starts again. A holder that is alive renews it in time.
    pub(crate) async fn lease_left(
        &self,
        key: &ClaimKey,
        left: Duration,
        kept: Duration,
    ) -> Result<Duration, StoreError> {
        let lease = kept.checked_sub(KEPT_MIN).filter(|lease| left > *lease + CLOCK_NOISE_MAX);
        let Some(lease) = lease else { return Ok(left) };
        let [noise, length, kept] = [CLOCK_NOISE_MAX, lease, kept].map(SqlValue::millis);
        self.lanes
            .write(&RESTART, &[SqlValue::Text(&key.scope), SqlValue::Text(&key.key), noise, length, kept])
            .await?;
        Ok(lease)
    }

    pub(crate) async fn renew_lease(
        &self,
        key: &ClaimKey,
        holder: ClaimHolder,
        lease: Duration,
    ) -> Result<bool, StoreError> {
        self.lanes.checked().await?;
        let (change, retention) = (ClaimChange::Renew(lease), kept_after(lease));
        let update = ClaimUpdate { key: key.clone(), holder, change, retention };
        if !self.lanes.has_snapshots() && self.lease_queue.try_store(update).await {
            return Ok(true);
        }
        let (lane, claim) = (&self.lanes.renewals, held_claim(key, &holder));
        let [scope, key, owner, fence] = claim;
        // An extended lease is left alone, because an update would conflict with the handler's transaction.
        let enough = if self.lanes.has_snapshots() { lease } else { Duration::MAX };
        let [lease, kept, enough_millis] = [lease, retention, enough].map(SqlValue::millis);
        for pause in LOCKED_PAUSES_MS {
            let values = [scope, key, owner, fence, lease, kept, enough_millis];
            if !self.lanes.write_in(lane, Durability::Async, &RENEW, &values).await?.is_empty() {
                return Ok(true);
            }
            match lane.run(Access::Read, None, &LEASE_LEFT, &claim).await.map_err(store_error)?.pop() {
                None => return Ok(false),
                Some(left) if Duration::from_millis(left.count(0)) > enough => return Ok(true),
                Some(_) => sleep(Duration::from_millis(pause)).await,
            }
        }
        Err(StoreError::unavailable("another transaction has locked the claim"))
    }

    /// Extends a lease so far that it needs no renewal while a handler's transaction is open. Under `REPEATABLE READ`, that
    /// transaction could not complete a claim that was renewed after its snapshot.
    pub(crate) async fn extend_lease(
        &self,
        key: &ClaimKey,
        fence: u64,
        lease: Duration,
    ) -> Result<(), StoreError> {
        let values = [
            SqlValue::Text(&key.scope),
            SqlValue::Text(&key.key),
            SqlValue::Number(i64::try_from(fence).unwrap_or(-1)), // no claim has it
            SqlValue::millis(lease),
            SqlValue::millis(kept_after(lease)),
        ];
        self.lanes.write(&EXTEND, &values).await.map(drop)
    }
}
