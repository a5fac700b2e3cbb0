//! Idempotency keys: which attempt runs a command, and its outcome.
use std::{sync::Arc, time::Duration};

use convoke_core::backend::{
    format::RecordFormat,
    store::{Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed, StoreError, StoredOutcome},
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    claim_batch::{AskedClaim, CLAIM_WAIT_MAX},
    claim_updates::{ClaimChange, ClaimUpdate, OUTCOME_WAIT_MAX},
};
use crate::{
    base::statement::Statement,
    database::{Durability, SqlDatabase, SqlValue, StoredRow},
    pool::{Lanes, batch_queue::BatchQueue, connection::LaneConnection, turns::NamedTurns},
};

/// How long an abandoned claim is remembered, so that its next run has the same message id.
pub(crate) const ABANDONED_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// The claims of one scope that may share a batch on Postgres, or a transaction on SQLite. There, a handler's transaction runs between
/// two such rounds, so with few, a burst of claims would wait for longer than their lease.
const CLAIMS_PER_ROUND: u32 = 64;
/// Attempts to claim a key that others keep taking and releasing.
const CLAIM_TRIES: u32 = 16;
/// The first pause between two looks at a claim that a duplicate waits for. Each pause is twice the last.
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

/// The claims of one node's stores, and the queues in which changes to them wait.
pub(crate) struct Claims<D: SqlDatabase> {
    pub(super) lanes: Arc<Lanes<D>>,
    pub(super) claim_turns: NamedTurns,
    pub(super) batched_claim_turns: NamedTurns,
    pub(super) claim_queue: BatchQueue<AskedClaim>,
    outcome_queue: BatchQueue<ClaimUpdate>,
    pub(super) lease_queue: BatchQueue<ClaimUpdate>,
}

impl<D: SqlDatabase> Claims<D> {
    pub(crate) fn new(lanes: &Arc<Lanes<D>>) -> Self {
        let lane = &lanes.statements;
        Self {
            lanes: Arc::clone(lanes),
            claim_turns: NamedTurns::new(if lane.shares_writes() { CLAIMS_PER_ROUND } else { lane.size() }),
            batched_claim_turns: NamedTurns::new(CLAIMS_PER_ROUND),
            claim_queue: BatchQueue::start(lane, CLAIM_WAIT_MAX),
            outcome_queue: BatchQueue::start(&lanes.outcomes, OUTCOME_WAIT_MAX),
            lease_queue: BatchQueue::start(&lanes.renewals, D::ANSWER_TIMEOUT),
        }
    }

    pub(crate) async fn claim(&self, key: &ClaimKey, claim: Claim) -> Result<Claimed, StoreError> {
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
    }

    /// Stores an outcome by itself. The database must have passed its checks.
    pub(crate) async fn complete(
        &self,
        key: &ClaimKey,
        holder: ClaimHolder,
        outcome: StoredOutcome,
        retention: Duration,
    ) -> Result<bool, StoreError> {
        let change = ClaimChange::Complete(outcome.clone());
        let update = ClaimUpdate { key: key.clone(), holder, change, retention };
        if self.outcome_queue.try_store(update).await {
            return Ok(true);
        }
        let values = completion(key, &holder, &outcome, retention);
        let stored =
            self.lanes.write_in(&self.lanes.outcomes, Durability::Synced, &COMPLETE, &values).await?;
        Ok(!stored.is_empty() || !self.lanes.read(&ENDED, &held_claim(key, &holder)).await?.is_empty())
    }

    pub(crate) async fn release(
        &self,
        key: &ClaimKey,
        holder: ClaimHolder,
        remembered: Duration,
    ) -> Result<(), StoreError> {
        self.lanes.checked().await?;
        let (change, retention) = (ClaimChange::Release, ABANDONED_RETENTION.max(remembered));
        let update = ClaimUpdate { key: key.clone(), holder, change, retention };
        if self.lease_queue.try_store(update).await {
            return Ok(());
        }
        let [scope, key, owner, fence] = held_claim(key, &holder);
        let nobody = SqlValue::Bytes(&[]);
        let values = [scope, key, owner, fence, nobody, SqlValue::millis(retention)];
        self.lanes.write(&RELEASE, &values).await.map(drop)
    }

    /// Returns when the claim is no longer running, or after `wait`.
    pub(crate) async fn changed(&self, key: &ClaimKey, wait: Duration) {
        let (until, mut pause) = (Instant::now() + wait, LOOK_FIRST);
        loop {
            let runs = match timeout_at(until, self.row_of(key)).await {
                Ok(Ok(row)) => row.is_some_and(|row| row.number(0) == 0 && row.number(3) > 0),
                _ => true, // the caller's next claim reports the error
            };
            let now = Instant::now();
            if !runs || now >= until {
                return;
            }
            sleep_until(until.min(now + pause)).await;
            pause = (2 * pause).min(LOOK_MAX);
        }
    }

    pub(crate) async fn look(&self, key: &ClaimKey) -> Result<ClaimStatus, StoreError> {
        let Some(mut row) = self.row_of(key).await? else {
            return Ok(ClaimStatus::Absent);
        };
        Ok(match known_state(key, &row)? {
            RUNNING => ClaimStatus::unfinished(row.uuid(2)?, row.count(1), row.number(3) > 0),
            state => {
                ClaimStatus::Done(StoredOutcome { rejected: state == REJECTED, answer: row.bytes(3).into() })
            }
        })
    }

    pub(crate) async fn fingerprint(&self, key: &ClaimKey) -> Result<Option<u128>, StoreError> {
        let Some(mut row) = self.row_of(key).await? else { return Ok(None) };
        known_state(key, &row)?;
        Ok(row.bytes(1).try_into().ok().map(u128::from_be_bytes))
    }

    async fn row_of(&self, key: &ClaimKey) -> Result<Option<StoredRow>, StoreError> {
        Ok(self.lanes.read(&LOOK, &[SqlValue::Text(&key.scope), SqlValue::Text(&key.key)]).await?.pop())
    }

    /// Returns why a key could not be claimed, or `None` if it has become free.
    async fn look_at_claim(&self, key: &ClaimKey, claim: &Claim) -> Result<Option<Claimed>, StoreError> {
        let Some(mut row) = self.row_of(key).await? else {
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
            let renewed = Box::pin(self.renew_lease(key, holder, claim.lease)).await?;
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

/// The result of storing the record that marks a handler as done.
pub(crate) enum StoredRecord {
    /// With the new version of a checkpoint.
    Now(u64),
    /// By an earlier call, with all that belongs to it.
    Before,
    /// Another run has the claim.
    Fenced,
    /// The checkpoint has another version.
    Stale,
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
    if !connection.fetch(&COMPLETE, &values).await?.is_empty() {
        return Ok(StoredRecord::Now(0));
    }
    let ended = connection.fetch(&ENDED, &held_claim(key, &holder)).await?;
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
