//! Keeps a fact about a job as the outcome of a separate claim, because only claims expire after `retention`.
use uuid::Uuid;

use crate::{
    backend::store::{Claim, ClaimHolder, ClaimKey, Claimed, StoreError, StoredOutcome},
    runtime::node::NodeInner,
};

/// Stores a note, unless the key has one or is getting one.
pub(super) async fn store_note(
    node: &NodeInner,
    key: &ClaimKey,
    note: StoredOutcome,
) -> Result<(), StoreError> {
    let (store, owner) = (&node.stores.idempotency, Uuid::now_v7());
    let claim = Claim { owner, message_id: owner, fingerprint: 0, lease: node.config.lease };
    if let Claimed::Owned { fence, .. } = store.claim(key, claim).await? {
        store.complete(key, ClaimHolder { owner, fence }, note, node.config.retention).await?;
    }
    Ok(())
}
