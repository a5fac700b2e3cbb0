//! Records that a message has not crashed its node, so that outages and a workflow's resumptions do not dead-letter it.
//!
//! A claim only counts how often it was taken. A second, released claim marks each batch of claims in which the handler
//! returned. It expires by itself.
use futures_util::future::join_all;
use tracing::debug;
use uuid::Uuid;

use super::{HandlerWork, Policy};
use crate::{
    backend::store::{Claim, ClaimHolder, ClaimKey, ClaimStatus, Claimed},
    runtime::{claim::OwnedClaim, node::NodeInner},
    workflow::WAITED_RETENTION,
};

/// The claims that share a mark. The first batch needs none, so most events never get one.
const BATCH: u32 = 10;
/// A mark protects the claims of its own batch and of this many later ones.
const PROTECTED_BATCHES: u32 = 2;

/// Notes that the node has outlived an attempt under this claim.
pub(super) async fn note_survived(policy: &Policy, work: &HandlerWork, claim: &OwnedClaim<'_>) {
    let node = &work.server.node;
    if claim.attempt < BATCH {
        return;
    }
    let (key, owner) = (mark(claim, claim.attempt / BATCH), Uuid::now_v7());
    let request = Claim { owner, message_id: claim.message_id, fingerprint: 0, lease: node.config.lease };
    let waits_for =
        if policy.counts_job_crashes { Some(WAITED_RETENTION) } else { node.transport.event_retention() };
    let kept = node.config.patience.max(waits_for.unwrap_or_default());
    match node.stores.idempotency.claim(&key, request).await {
        Ok(Claimed::Owned { fence, .. }) => {
            node.release_claim(&key, ClaimHolder { owner, fence }, kept).await
        }
        Ok(_) => {}
        Err(error) => debug!(%error, "failed to record that a message has not crashed its node"),
    }
}

/// Returns `true` if a node outlived one of the message's recent claims, or if the store cannot say now.
pub(super) async fn has_survived(node: &NodeInner, claim: &OwnedClaim<'_>) -> bool {
    let batch = claim.attempt / BATCH;
    let marks: Vec<_> =
        (batch.saturating_sub(PROTECTED_BATCHES)..=batch).map(|one| mark(claim, one)).collect();
    let found = join_all(marks.iter().map(|key| node.stores.idempotency.look(key))).await;
    found.iter().any(|status| !matches!(status, Ok(ClaimStatus::Absent | ClaimStatus::Unsupported)))
}

fn mark(claim: &OwnedClaim<'_>, batch: u32) -> ClaimKey {
    ClaimKey { scope: claim.key.scope.clone(), key: format!("{}-survived-{batch}", claim.key.key) }
}
