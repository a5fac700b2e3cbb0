//! The usual commit on Postgres: an outcome and at most one message, in one call of the function `convoke_commit`.
//!
//! A plain statement cannot set a savepoint, or limit its own wait for a locked table. Both would take another round trip.
use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use convoke_core::backend::outbox::{CompletionRecord, SplitCommit};
use tracing::warn;

use super::{CommitAttempt, Written};
use crate::{
    base::{error::code_of, statement::Statement},
    database::{LOCK_WAIT_MAX, SqlDatabase, SqlValue},
    pool::{Lanes, connection::LaneConnection},
    records::{
        claims,
        outbox_append::{receipt, reservation},
    },
};

/// The SQLSTATEs for a missing function and a missing privilege.
const UNUSABLE: [&str; 2] = ["42883", "42501"];

static CALL: Statement = Statement::new(
    "SELECT * FROM convoke_commit($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18)",
);

/// The result of [`CommitAttempt::call_function`].
pub(super) enum Called {
    /// The database lacks the function, or the commit is not one that it can write.
    Skipped,
    /// It wrote nothing, possibly after waiting for a lock. The handler's writes are kept, and separate statements find out why.
    Declined,
    /// The transaction is ready to be committed or rolled back.
    Ended(Written),
}

impl CommitAttempt<'_> {
    /// Writes the outcome and the message in the handler's transaction, and gives it the timeouts of the stores.
    pub(super) async fn call_function<D: SqlDatabase>(
        self,
        transaction: &mut LaneConnection<D>,
        lanes: &Lanes<D>,
        idle_max: Duration,
    ) -> Result<Called, sqlx::Error> {
        let server = lanes.server.get().filter(|server| server.has_commit_function.load(Relaxed));
        let (CompletionRecord::Claim { key, holder, outcome, retention }, Some(server)) =
            (self.record, server)
        else {
            return Ok(Called::Skipped);
        };
        let (slot, count, row): (_, _, [&[u8]; 2]) = match self.only_row() {
            Some((slot, row)) => (slot, 1, [row.id.as_bytes(), &row.bytes]),
            None if self.slots.values().all(Vec::is_empty) => (0, 0, [&[], &[]]),
            None => return Ok(Called::Skipped),
        };
        let schema = SqlValue::Text(server.schema.as_deref().unwrap_or_default());
        let values = [
            &reservation(self.outbox, slot, count)[..],
            &row.map(SqlValue::Bytes),
            &claims::completion(key, &holder, outcome, retention),
            &[schema, SqlValue::millis(LOCK_WAIT_MAX), SqlValue::millis(idle_max)],
        ];
        let reserved = match transaction.fetch(&CALL, &values.concat()).await {
            Err(error) if UNUSABLE.contains(&&*code_of(&error)) => {
                server.has_commit_function.store(false, Relaxed);
                warn!(%error, "failed to call `convoke_commit`; running the handler again, and committing without the function");
                return Ok(Called::Ended(Written::Rejected(SplitCommit::Conflict)));
            }
            rows => rows?.pop(),
        };
        Ok(Called::Ended(match reserved {
            None => return Ok(Called::Declined),
            // Without rows, appending runs no statement.
            Some(_) if count == 0 => {
                Written::Committed(0, self.append(transaction).await?.unwrap_or_default())
            }
            Some(reserved) if reserved.count(1) == 0 => Written::Rejected(SplitCommit::Full),
            Some(reserved) => Written::Committed(0, vec![receipt(slot, 1, &reserved)]),
        }))
    }
}
