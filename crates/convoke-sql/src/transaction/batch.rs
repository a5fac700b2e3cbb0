//! The outcomes of a batch's other events, which join the transaction before its commit.
use convoke_core::backend::{outbox::CompletionRecord, store::StoreError};
use sqlx::SqlSafeStr as _;

use super::{HandlerTransaction, TransactionStage};
use crate::{
    base::error::store_error,
    database::{IDLE_MAX, SqlDatabase, within},
    pool::{batch_queue::Batched as _, connection::LaneConnection},
    records::{
        claim_updates::{ClaimChange, ClaimUpdate},
        claims::{self, StoredRecord},
    },
};

/// Fails if the handler has ended its transaction on SQLite. It leaves the savepoint for the commit's own check.
const STILL_OPEN: &str =
    "RELEASE a_handler_must_not_end_its_transaction; SAVEPOINT a_handler_must_not_end_its_transaction";

impl<D: SqlDatabase> HandlerTransaction<D> {
    /// Completes all of these claims, or rolls the transaction back.
    pub(super) async fn complete_all(&self, records: &[CompletionRecord<'_>]) -> Result<(), StoreError> {
        let mut connection = match self.take() {
            TransactionStage::Ready(connection) if connection.is_open() => connection,
            _ => {
                return Err(StoreError::refused(
                    "the handler has rolled its transaction back, or still uses it",
                ));
            }
        };
        let completed = within::<D, _>(complete(&mut connection, records)).await;
        if connection.noted(completed).map_err(store_error)? < records.len() {
            return Err(StoreError::refused("the claim of one of its events is lost or locked"));
        }
        self.put_back(connection);
        Ok(())
    }
}

/// Returns the number of claims that it has completed.
async fn complete<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    records: &[CompletionRecord<'_>],
) -> Result<usize, sqlx::Error> {
    // On Postgres, this also limits how long a frozen node keeps the locks that follow.
    D::execute(connection, D::begin_commit(IDLE_MAX).unwrap_or_else(|| STILL_OPEN.into_sql_str())).await?;
    let (mut completed, mut updates) = (0, Vec::new());
    for record in records {
        let CompletionRecord::Claim { key, holder, outcome, retention } = *record else { continue };
        if D::ONE_WRITER {
            let stored = claims::complete(connection, key, holder, outcome, retention).await?;
            completed += usize::from(matches!(stored, StoredRecord::Now(_)));
        } else {
            let change = ClaimChange::Complete(outcome.clone());
            updates.push(ClaimUpdate { key: key.clone(), holder, change, retention });
        }
    }
    if !updates.is_empty() {
        let statement = ClaimUpdate::statement().text_in(&D::DIALECT, connection.schema.as_ref());
        completed = D::fetch_batch(connection, statement, ClaimUpdate::columns(&updates)).await?.len();
    }
    Ok(completed)
}
