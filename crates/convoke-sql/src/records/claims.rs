//! Idempotency keys: who runs a command, and how it ended.
use std::time::Duration;

use convoke_core::{
    BoxFuture, Profile,
    backend::{
        format::RecordFormat,
        store::{
            Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, IdempotencyStore, StoreError, StoredOutcome,
        },
    },
    health::Finding,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{
    Stores,
    commit::StoredRecord,
    connection::LaneConnection,
    database::{Durability, SqlDatabase, SqlValue, StoredRow, fetch},
    error::store_error,
    group_commit::{ClaimChange, ClaimUpdate},
    statement::Statement,
};

/// How long an abandoned claim is remembered, so that its next run has the same message id.
pub(crate) const ABANDONED_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// Attempts to claim a key that others keep taking and releasing.
const CLAIM_TRIES: u32 = 16;
/// The first pause between two looks at a claim that a repeat waits for. Each pause is twice the last.
const LOOK_FIRST: Duration = Duration::from_millis(25);
/// The longest pause.
const LOOK_MAX: Duration = Duration::from_millis(250);

static LOOK: Statement = Statement::new(
    "SELECT state, fence, attempt, lease_until - {now}, owner, fingerprint, message_id, answer, keep_until - lease_until
    FROM convoke_claims WHERE scope = $1 AND key = $2 AND keep_until > {now}",
);
static RELEASE: Statement = Statement::new(
    "UPDATE convoke_claims SET owner = $5, lease_until = 0, keep_until = {now} + $6
    WHERE scope = $1 AND key = $2 AND owner = $3 AND fence = $4 AND state = 0 RETURNING fence",
);
static COMPLETE: Statement = Statement::new(
    "UPDATE convoke_claims SET state = $5, answer = $6, lease_until = 0, keep_until = {now} + $7
    WHERE scope = $1 AND key = $2 AND owner = $3 AND fence = $4 AND state = 0 RETURNING fence",
);
/// Finds a claim that this holder has ended.
static ENDED: Statement = Statement::new(
    "SELECT state FROM convoke_claims
    WHERE scope = $1 AND key = $2 AND owner = $3 AND fence = $4 AND state <> 0",
);

impl<D: SqlDatabase> IdempotencyStore for Stores<D> {
    fn name(&self) -> &'static str {
        D::LABEL
    }

    fn is_shared(&self) -> bool {
        D::SHARED
    }

    fn claim<'a>(&'a self, key: &'a ClaimKey, claim: Claim) -> BoxFuture<'a, Result<Claimed, StoreError>> {
        Box::pin(async move {
            for _ in 0..CLAIM_TRIES {
                if let Some(mut row) = self.take_claim(key, &claim).await? {
                    let (fence, attempt, message_id) = (row.count(0), row.count(1), row.uuid(0)?);
                    return Ok(Claimed::Owned { fence, message_id, attempt: attempts(attempt) });
                }
                if let Some(claimed) = self.look_at_claim(key, &claim).await? {
                    return Ok(claimed);
                }
            }
            Ok(Claimed::Busy { remaining: LOOK_FIRST })
        })
    }

    fn renew<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        lease: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.renew_lease(key, holder, lease))
    }

    fn complete<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            check_size(&outcome)?;
            self.checked().await.map_err(store_error)?;
            if self.inner.shared_transactions.saw_lost_rows(key, holder.fence).await {
                return self.release(key, holder, Duration::ZERO).await.map(|()| false);
            }
            let change = ClaimChange::Complete(outcome.clone());
            if self
                .inner
                .outcome_queue
                .try_store(ClaimUpdate { key: key.clone(), holder, change, retention })
                .await
            {
                return Ok(true);
            }
            let values = completion(key, &holder, &outcome, retention);
            if !self
                .write_in(&self.inner.lanes.outcomes, Durability::Synced, &COMPLETE, &values)
                .await?
                .is_empty()
            {
                return Ok(true);
            }
            let ended_before = self.read(&ENDED, &held_claim(key, &holder)).await.map_err(store_error)?;
            Ok(!ended_before.is_empty())
        })
    }

    fn release<'a>(
        &'a self,
        key: &'a ClaimKey,
        holder: ClaimHolder,
        remembered: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            self.checked().await.map_err(store_error)?;
            let (change, retention) = (ClaimChange::Release, ABANDONED_RETENTION.max(remembered));
            if self
                .inner
                .lease_queue
                .try_store(ClaimUpdate { key: key.clone(), holder, change, retention })
                .await
            {
                return Ok(());
            }
            let [scope, key, owner, fence] = held_claim(key, &holder);
            let nobody = SqlValue::Bytes(&[]);
            let values = [scope, key, owner, fence, nobody, SqlValue::millis(retention)];
            self.write(&RELEASE, &values).await.map(drop)
        })
    }

    fn changed<'a>(&'a self, key: &'a ClaimKey, wait: Duration) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (until, mut pause) = (Instant::now() + wait, LOOK_FIRST);
            let values = [SqlValue::Text(&key.scope), SqlValue::Text(&key.key)];
            loop {
                let runs = match timeout_at(until, self.read(&LOOK, &values)).await {
                    Ok(Ok(rows)) => rows.first().is_some_and(|row| row.number(0) == 0 && row.number(3) > 0),
                    _ => true, // who waits looks again by itself, and is told what is wrong
                };
                let now = Instant::now();
                if !runs || now >= until {
                    return;
                }
                sleep_until(until.min(now + pause)).await;
                pause = (2 * pause).min(LOOK_MAX);
            }
        })
    }

    fn look<'a>(&'a self, key: &'a ClaimKey) -> BoxFuture<'a, Result<ClaimStatus, StoreError>> {
        Box::pin(async move {
            let values = [SqlValue::Text(&key.scope), SqlValue::Text(&key.key)];
            let Some(mut row) = self.read(&LOOK, &values).await.map_err(store_error)?.pop() else {
                return Ok(ClaimStatus::Absent);
            };
            Ok(match known_state(key, &row)? {
                RUNNING => ClaimStatus::unfinished(row.uuid(2)?, row.count(1), row.number(3) > 0),
                state => ClaimStatus::Done(StoredOutcome {
                    rejected: state == REJECTED,
                    answer: row.bytes(3).into(),
                }),
            })
        })
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.probe())
    }

    fn findings(&self, profile: Profile) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(self.findings_for(profile))
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.flush_file())
    }
}

impl<D: SqlDatabase> Stores<D> {
    /// Says why a key could not be claimed. `None`: it has become free.
    async fn look_at_claim(&self, key: &ClaimKey, claim: &Claim) -> Result<Option<Claimed>, StoreError> {
        let values = [SqlValue::Text(&key.scope), SqlValue::Text(&key.key)];
        let Some(mut row) = self.read(&LOOK, &values).await.map_err(store_error)?.pop() else {
            return Ok(None);
        };
        let (state, fence, attempt, remaining) =
            (known_state(key, &row)?, row.count(1), row.count(2), row.count(3));
        let message_id = row.uuid(2)?;
        if row.bytes(1) != claim.fingerprint.to_be_bytes() && message_id != claim.message_id {
            return Ok(Some(Claimed::Mismatch));
        }
        if state != RUNNING {
            let answer = row.bytes(3).into();
            return Ok(Some(Claimed::Done(StoredOutcome { rejected: state == REJECTED, answer })));
        }
        if row.bytes(0) == claim.owner.as_bytes() {
            // This owner has the claim already, and its answer was lost. Renewing starts the lease afresh.
            let holder = ClaimHolder { owner: claim.owner, fence };
            let renewed = self.renew(key, holder, claim.lease).await?;
            let owned = Claimed::Owned { fence, message_id, attempt: attempts(attempt) };
            return Ok(renewed.then_some(owned));
        }
        let [left, kept] = [remaining, row.count(4)].map(Duration::from_millis);
        let remaining = self.lease_left(key, left, kept).await?;
        Ok((!left.is_zero()).then_some(Claimed::Busy { remaining }))
    }
}

/// The states of a record.
pub(crate) const RUNNING: i64 = 0;
const REPLIED: i64 = 1;
const REJECTED: i64 = 2;

/// Returns the state in a row of [`LOOK`], unless a newer release has added that state.
fn known_state(key: &ClaimKey, row: &StoredRow) -> Result<i64, StoreError> {
    match row.number(0) {
        state @ (RUNNING | REPLIED | REJECTED) => Ok(state),
        _ => Err(RecordFormat::new("claim", 1).newer(&key.scope, None).into()),
    }
}

/// Stores an outcome, in a transaction that writes more.
pub(crate) async fn complete<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    key: &ClaimKey,
    holder: ClaimHolder,
    outcome: &StoredOutcome,
    retention: Duration,
) -> Result<StoredRecord, sqlx::Error> {
    let values = completion(key, &holder, outcome, retention);
    if !fetch::<D>(connection, &COMPLETE, &values).await?.is_empty() {
        return Ok(StoredRecord::Now(0));
    }
    let ended = fetch::<D>(connection, &ENDED, &held_claim(key, &holder)).await?;
    Ok(if ended.is_empty() { StoredRecord::Fenced } else { StoredRecord::Before })
}

pub(crate) fn check_size(outcome: &StoredOutcome) -> Result<(), StoreError> {
    let (bytes, max) = (outcome.answer.len(), StoredOutcome::BYTES_MAX);
    if bytes > max {
        return Err(StoreError::refused(format!("a reply of {bytes} bytes is larger than {max}")));
    }
    Ok(())
}

/// A claim and its holder, as statements name them.
pub(crate) fn held_claim<'a>(key: &'a ClaimKey, holder: &'a ClaimHolder) -> [SqlValue<'a>; 4] {
    [
        SqlValue::Text(&key.scope),
        SqlValue::Text(&key.key),
        SqlValue::Bytes(holder.owner.as_bytes()),
        SqlValue::Number(stored_fence(holder)),
    ]
}

/// The values of [`COMPLETE`].
pub(crate) fn completion<'a>(
    key: &'a ClaimKey,
    holder: &'a ClaimHolder,
    outcome: &'a StoredOutcome,
    retention: Duration,
) -> [SqlValue<'a>; 7] {
    let [scope, key, owner, fence] = held_claim(key, holder);
    let state = SqlValue::Number(final_state(outcome));
    [scope, key, owner, fence, state, SqlValue::Bytes(&outcome.answer), SqlValue::millis(retention)]
}

/// The fence of a holder, as the table has it.
pub(crate) fn stored_fence(holder: &ClaimHolder) -> i64 {
    i64::try_from(holder.fence).unwrap_or(-1) // no claim has it
}

/// The state in which an outcome leaves its claim.
pub(crate) fn final_state(outcome: &StoredOutcome) -> i64 {
    if outcome.rejected { REJECTED } else { REPLIED }
}

fn attempts(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
