//! Takes claims. Those that wait at the same time share a statement on Postgres, and a transaction on SQLite.
use std::time::Duration;

use convoke_core::backend::store::{Claim, ClaimKey, StoreError};

use super::{claims::Claims, renewal::kept_after};
use crate::{
    base::{error::store_error, statement::Statement},
    database::{Durability, SqlColumn, SqlDatabase, SqlValue, StoredRow, millis},
    pool::{
        batch_queue::Batched,
        lane::{Access, queue_deadline},
    },
};

/// The longest time that a claim waits for a batch. It is half of the time in which it must get a connection.
pub(crate) const CLAIM_WAIT_MAX: Duration = Duration::from_secs(1);

/// Claims idempotency keys, so that their commands run once. It skips a key that has an outcome, is being run, or was used with
/// another payload.
///
/// Fences count microseconds, so that they grow also when the row before was removed, or was lost in a crash.
macro_rules! claim {
    ($rows:literal) => {
        concat!(
            "INSERT INTO convoke_claims AS c
                (scope, key, state, owner, fence, attempt, message_id, fingerprint, answer, lease_until, keep_until) ",
            $rows,
            " ON CONFLICT (scope, key) DO UPDATE SET
                state = 0, owner = excluded.owner,
                fence = CASE WHEN excluded.fence > c.fence THEN excluded.fence ELSE c.fence + 1 END,
                attempt = CASE WHEN c.keep_until <= {now} THEN 1 ELSE c.attempt + 1 END,
                message_id = CASE WHEN c.keep_until <= {now} THEN excluded.message_id ELSE c.message_id END,
                fingerprint = excluded.fingerprint, answer = excluded.answer,
                lease_until = excluded.lease_until, keep_until = excluded.keep_until
            WHERE c.keep_until <= {now}
                OR (c.state = 0 AND c.lease_until <= {now} AND c.owner <> excluded.owner
                    AND (c.fingerprint = excluded.fingerprint OR c.message_id = excluded.message_id))
            RETURNING fence, attempt, message_id"
        )
    };
}
static CLAIM: Statement = Statement::new(claim!(
    "VALUES ($1, $2, 0, $3, {now} * 1000, 1, $4, $5, $6, {now} + $7, {now} + $7 + $8)"
));
/// Takes the keys that are new, and those that are free and can be locked. Of two claims of one key, it takes the earlier one.
/// Keys are inserted in order, so that batches cannot deadlock each other.
static CLAIM_ALL: Statement = Statement::new(concat!(
    "WITH asked AS (
        SELECT DISTINCT ON (scope, key) *
        FROM unnest((SELECT $1), (SELECT $2), (SELECT $3), (SELECT $4), (SELECT $5), (SELECT $6), (SELECT $7))
            WITH ORDINALITY AS a (scope, key, owner, first_id, fingerprint, lease, retention, position)
        ORDER BY scope, key, position
    ), taken AS (",
    claim!(
        "SELECT scope, key, 0, owner, {now} * 1000, 1, first_id, fingerprint, '', {now} + lease, {now} + lease + retention
        FROM asked a
        WHERE (SELECT 1 FROM convoke_claims WHERE scope = a.scope AND key = a.key) IS NULL OR (
            SELECT 1 FROM convoke_claims WHERE scope = a.scope AND key = a.key
                AND (keep_until <= {now} OR (state = 0 AND lease_until <= {now}))
            FOR UPDATE SKIP LOCKED
        ) = 1
        ORDER BY scope, key"
    ),
    ", scope, key)
    SELECT position, fence, attempt, message_id FROM taken JOIN asked USING (scope, key)",
));

/// A claim that waits for its batch.
pub(crate) struct AskedClaim {
    key: ClaimKey,
    claim: Claim,
    fingerprint: [u8; 16],
    durability: Durability,
}

impl Batched for AskedClaim {
    const MAY_OVERLAP: bool = true;

    fn statement() -> &'static Statement {
        &CLAIM_ALL
    }

    fn columns(batch: &[Self]) -> Vec<SqlColumn<'_>> {
        vec![
            SqlColumn::texts(batch, |each| &each.key.scope),
            SqlColumn::texts(batch, |each| &each.key.key),
            SqlColumn::bytes(batch, |each| each.claim.owner.as_bytes()),
            SqlColumn::bytes(batch, |each| each.claim.message_id.as_bytes()),
            SqlColumn::bytes(batch, |each| &each.fingerprint),
            SqlColumn::numbers(batch, |each| millis(each.claim.lease)),
            SqlColumn::numbers(batch, |each| millis(kept_after(each.claim.lease))),
        ]
    }

    fn durability(&self) -> Durability {
        self.durability
    }
}

impl<D: SqlDatabase> Claims<D> {
    /// Returns the fence, the attempt and the message ID, or `None` if the key is not free.
    pub(crate) async fn take_claim(
        &self,
        key: &ClaimKey,
        claim: &Claim,
    ) -> Result<Option<StoredRow>, StoreError> {
        // A retry under the caller's own key has a new message ID. Only the claim remembers the first one, which handlers use to
        // name their effects elsewhere. So it must be on the disk before the handler runs.
        let key_is_message_id = key.key == claim.message_id.to_string();
        let durability = if key_is_message_id { Durability::Async } else { Durability::Synced };
        let fingerprint = claim.fingerprint.to_be_bytes();
        self.lanes.checked().await?;
        let by = queue_deadline::<D>();
        let (lane, lone_turn) = (&self.lanes.statements, self.claim_queue.lone_turn());
        if lone_turn.is_none() {
            let _turn =
                lane.wait(by, self.batched_claim_turns.take(&key.scope)).await.map_err(store_error)?;
            let asked = AskedClaim { key: key.clone(), claim: *claim, fingerprint, durability };
            if let Some(taken) = self.claim_queue.run(asked).await.pop() {
                return Ok(Some(taken));
            }
        }
        let values = [
            SqlValue::Text(&key.scope),
            SqlValue::Text(&key.key),
            SqlValue::Bytes(claim.owner.as_bytes()),
            SqlValue::Bytes(claim.message_id.as_bytes()),
            SqlValue::Bytes(&fingerprint),
            SqlValue::Bytes(&[]),
            SqlValue::millis(claim.lease),
            SqlValue::millis(kept_after(claim.lease)),
        ];
        let _turn = lane.wait(by, self.claim_turns.take(&key.scope)).await.map_err(store_error)?;
        Ok(lane.run(Access::Write(durability), Some(by), &CLAIM, &values).await.map_err(store_error)?.pop())
    }
}
