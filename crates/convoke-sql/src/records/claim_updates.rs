//! The outcomes, renewals and releases of claims, as Postgres stores them in [batches](crate::pool::batch_queue).
use std::time::Duration;

use convoke_core::backend::store::{ClaimHolder, ClaimKey, StoredOutcome};

use super::claims::{RUNNING, final_state, stored_fence};
use crate::{
    base::statement::Statement,
    database::{Durability, SqlColumn, millis},
    pool::batch_queue::{BatchQueue, Batched},
};

/// The largest answer that joins a batch. It limits the answers of a batch to 2 MiB.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
/// The longest time that an outcome waits for a batch.
pub(crate) const OUTCOME_WAIT_MAX: Duration = Duration::from_millis(500);

/// Of two updates to one claim, it stores the later one.
///
/// The `INSERT` always conflicts, and so updates. An upsert always uses the primary key, whereas an `UPDATE .. FROM` that was planned
/// while the table was small reads the whole table.
static UPDATE_CLAIMS: Statement = Statement::new(
    "WITH held AS (
        SELECT DISTINCT ON (o.scope, o.key) o.*, c.* FROM unnest(
            (SELECT $1), (SELECT $2), (SELECT $3), (SELECT $4), (SELECT $5), (SELECT $6), (SELECT $7), (SELECT $8), (SELECT $9)
        ) WITH ORDINALITY AS o (scope, key, owner, fence, state, answer, next_owner, lease, retention, position),
        LATERAL (
            SELECT attempt, message_id, fingerprint FROM convoke_claims
            WHERE scope = o.scope AND key = o.key AND owner = o.owner AND fence = o.fence AND state = 0
            FOR UPDATE SKIP LOCKED
        ) c
        ORDER BY o.scope, o.key, position DESC
    ), stored AS (
        INSERT INTO convoke_claims
            (scope, key, state, owner, fence, attempt, message_id, fingerprint, answer, lease_until, keep_until)
        SELECT scope, key, state, next_owner, fence, attempt, message_id, fingerprint, answer,
            CASE WHEN lease > 0 THEN {now} + lease ELSE 0 END, {now} + lease + retention FROM held
        ON CONFLICT (scope, key) DO UPDATE SET state = excluded.state, owner = excluded.owner, answer = excluded.answer,
            lease_until = excluded.lease_until, keep_until = excluded.keep_until
    )
    SELECT position FROM held",
);

/// A change to a claim by its holder.
#[derive(Debug)]
pub(crate) struct ClaimUpdate {
    pub(crate) key: ClaimKey,
    pub(crate) holder: ClaimHolder,
    pub(crate) change: ClaimChange,
    /// How long the record is kept after its lease.
    pub(crate) retention: Duration,
}

#[derive(Debug)]
pub(crate) enum ClaimChange {
    Complete(StoredOutcome),
    Renew(Duration),
    Release,
}

impl ClaimUpdate {
    fn state(&self) -> i64 {
        match &self.change {
            ClaimChange::Complete(outcome) => final_state(outcome),
            _ => RUNNING,
        }
    }

    fn answer(&self) -> &[u8] {
        match &self.change {
            ClaimChange::Complete(outcome) => &outcome.answer,
            _ => &[],
        }
    }

    fn next_owner(&self) -> &[u8] {
        match self.change {
            ClaimChange::Release => &[],
            _ => self.holder.owner.as_bytes(),
        }
    }

    /// Zero if the update ends the lease.
    fn lease(&self) -> Duration {
        match self.change {
            ClaimChange::Renew(lease) => lease,
            _ => Duration::ZERO,
        }
    }
}

impl Batched for ClaimUpdate {
    const MAY_OVERLAP: bool = false;

    fn statement() -> &'static Statement {
        &UPDATE_CLAIMS
    }

    fn columns(batch: &[Self]) -> Vec<SqlColumn<'_>> {
        vec![
            SqlColumn::texts(batch, |each| &each.key.scope),
            SqlColumn::texts(batch, |each| &each.key.key),
            SqlColumn::bytes(batch, |each| each.holder.owner.as_bytes()),
            SqlColumn::numbers(batch, |each| stored_fence(&each.holder)),
            SqlColumn::numbers(batch, Self::state),
            SqlColumn::bytes(batch, Self::answer),
            SqlColumn::bytes(batch, Self::next_owner),
            SqlColumn::numbers(batch, |each| millis(each.lease())),
            SqlColumn::numbers(batch, |each| millis(each.retention)),
        ]
    }

    fn durability(&self) -> Durability {
        if matches!(self.change, ClaimChange::Complete(_)) { Durability::Synced } else { Durability::Async }
    }
}

impl BatchQueue<ClaimUpdate> {
    /// Returns `true` when a batch has committed the update. After `false` the update may or may not be stored.
    pub(crate) async fn try_store(&self, update: ClaimUpdate) -> bool {
        update.answer().len() <= ANSWER_BYTES_MAX && !self.run(update).await.is_empty()
    }
}
