//! Ends a job or a group's work on an event without running it, and removes the records of workflows.
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    awaited::AwaitedEvents, continuation::first_run, job::record::JobRecord, run_end::WAITED_RETENTION,
};
use crate::{
    BoxError,
    backend::{
        store::{Claim, ClaimHolder, ClaimKey, Claimed, StoreError, StoredOutcome, VersionedRecord},
        transport::{Incoming, Outgoing},
    },
    runtime::{dispatch::HandlerEndpoint, node::NodeInner},
};

/// The stored events of one type and key, and the workflows that wait for them.
pub(crate) struct AwaitedRecord(VersionedRecord<AwaitedEvents>);

impl AwaitedRecord {
    /// Returns `None` if there is no record.
    pub(crate) async fn find(
        node: &NodeInner,
        tenant: Option<&str>,
        event: &str,
        key: &str,
    ) -> Result<Option<Self>, StoreError> {
        let record = AwaitedEvents::load(node, &node.identity.service, tenant, event, key).await?;
        Ok(record.version().map(|_| Self(record)))
    }

    /// The commands of the waiting workflows.
    pub(crate) fn commands(&self) -> Result<Vec<Incoming>, StoreError> {
        let incoming = |Outgoing { name, payload, envelope, .. }| {
            let (name, received) = (name.into(), Instant::now());
            Incoming { name, payload, envelope, received, position: None, stored: None }
        };
        self.0.value.waiting.iter().map(|waiter| waiter.command(waiter.id).map(incoming)).collect()
    }

    pub(crate) async fn remove(&self, node: &NodeInner) -> Result<(), StoreError> {
        node.stores.awaited.remove(self.0.scope()).await
    }
}

/// Gives a job an empty outcome, so that no copy of it runs again, and removes its steps, its waits and its record.
///
/// Its waits for `erased_key` stay, because they may be all that ties its other copies to that key.
pub(crate) async fn erase_job(
    node: &NodeInner,
    endpoint: &HandlerEndpoint,
    job: &Incoming,
    erased_key: &str,
) -> Result<(), BoxError> {
    let (command, limits) = (endpoint.info.name, &node.config.limits);
    // A job that cannot be decoded never runs, so it needs no outcome.
    let own = endpoint.read(&job.payload, limits).and_then(|body| endpoint.fingerprint(&*body, job, limits));
    let (mut message_id, fingerprint) = first_run(&job.envelope, *own.as_ref().unwrap_or(&0));
    if own.is_ok() {
        let key = node.claim_key(command, &job.envelope);
        message_id = end_claim(node, &key, message_id, fingerprint, &endpoint.info.title).await?;
    }
    let record = JobRecord::load(node, command, message_id).await?;
    for wait in record.value.waits.iter().filter(|wait| wait.key != erased_key) {
        let (service, tenant) = (&record.value.service, node.tenant_of(&job.envelope));
        let mut awaited = AwaitedEvents::load(node, service, tenant, &wait.event, &wait.key).await?;
        awaited.update(|awaited| awaited.leave(wait.waiter_id)).await?;
    }
    erase_steps(node, command, message_id).await?;
    Ok(node.stores.inbox.remove(record.scope()).await?)
}

/// Marks an event as handled by this service's groups, whose nodes may hold it in memory, and removes their steps.
pub(crate) async fn erase_in_groups(node: &NodeInner, event: &Incoming) -> Result<(), BoxError> {
    let (identity, id) = (&node.identity, event.envelope.id());
    for info in node.activity.handlers.iter().map(|handler| &handler.info) {
        let Some(group) = info.options.group.filter(|_| info.name == &*event.name) else { continue };
        let scope = identity.group_scope(group, &info.title);
        end_claim(node, &ClaimKey { scope, key: id.to_string() }, id, 0, &info.title).await?;
        erase_steps(node, &info.title, id).await?;
    }
    Ok(())
}

/// Stores an empty outcome unless there is one. Returns the ID of the message that first had the claim.
async fn end_claim(
    node: &NodeInner,
    key: &ClaimKey,
    message_id: Uuid,
    fingerprint: u128,
    handler: &str,
) -> Result<Uuid, BoxError> {
    let (store, owner) = (&node.stores.idempotency, Uuid::now_v7());
    let running = || format!("`{handler}` is still handling one of them").into();
    match store.claim(key, Claim { owner, message_id, fingerprint, lease: node.config.lease }).await? {
        Claimed::Owned { fence, message_id: first, .. } => {
            let outcome = StoredOutcome { rejected: false, answer: Default::default() };
            let retention = node.config.retention.max(WAITED_RETENTION);
            let is_ended = store.complete(key, ClaimHolder { owner, fence }, outcome, retention).await?;
            is_ended.then_some(first).ok_or_else(running)
        }
        Claimed::Busy { .. } => Err(running()),
        // A command whose idempotency key belongs to another payload never runs.
        Claimed::Done(_) | Claimed::Mismatch => Ok(message_id),
    }
}

/// Removes the steps that one owner has stored for a message.
pub(crate) async fn erase_steps(node: &NodeInner, owner: &str, message_id: Uuid) -> Result<(), StoreError> {
    let scope = node.identity.steps_scope(&node.identity.service, owner, message_id);
    node.stores.inbox.remove(&scope).await
}
