//! The state of a dead-lettered job.
//!
//! A job that has a claim keeps its error in its record. A job that was undecodable or invalid has neither, and claiming its
//! key would block a corrected command. Its error is the outcome of a separate claim.
use tracing::warn;

use super::{note::store_note, record::JobRecord};
use crate::{
    backend::{
        scopes,
        store::{ClaimKey, ClaimStatus, StoreError, StoredOutcome},
        transport::Incoming,
    },
    runtime::node::NodeInner,
    workflow::continuation::first_run,
};

/// The most characters of an error that are stored.
pub(super) const ERROR_CHARS_MAX: usize = 1000;

/// How far a dead-lettered message got.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum DeadStage {
    /// It did not get its claim, so its key may belong to another job.
    BeforeClaim,
    Claimed,
}

/// Records that a job was dead-lettered, whatever the cause.
pub(crate) async fn note_dead_letter(node: &NodeInner, job: &Incoming, stage: DeadStage, error: &str) {
    let error: String = error.chars().take(ERROR_CHARS_MAX).collect();
    let (command, (id, _)) = (&*job.name, first_run(&job.envelope, 0));
    let noted = async {
        let key = node.claim_key(command, &job.envelope);
        match node.stores.idempotency.look(&key).await? {
            ClaimStatus::Held { message_id, fence } | ClaimStatus::Free { message_id, fence }
                if stage == DeadStage::Claimed || message_id == id =>
            {
                let mut record = JobRecord::load(node, command, message_id).await?;
                record.update(|job| job.note(node, fence, &[], Some(&error))).await
            }
            ClaimStatus::Absent => {
                // The error is kept for `retention`, so it expires before the outcome of a replay does.
                let note = StoredOutcome { rejected: true, answer: error.clone().into() };
                store_note(node, &scopes::dead_job(&key), note).await
            }
            _ => Ok(()),
        }
    };
    if let Err(error) = noted.await {
        warn!(%error, command, %id, "failed to record that a job was dead-lettered; its state does not show it");
    }
}

/// Returns the error of a job that was dead-lettered before it had a claim.
pub(super) async fn unclaimed_error(node: &NodeInner, key: &ClaimKey) -> Result<Option<String>, StoreError> {
    Ok(match node.stores.idempotency.look(&scopes::dead_job(key)).await? {
        ClaimStatus::Done(outcome) => Some(String::from_utf8_lossy(&outcome.answer).into_owned()),
        _ => None,
    })
}
