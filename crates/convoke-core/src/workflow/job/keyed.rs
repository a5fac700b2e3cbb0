//! Enqueueing and cancelling with an idempotency key, where one job can have several copies in the broker.
use std::{
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, timeout};
use tracing::warn;
use uuid::Uuid;

use super::{JobState, claimed_state};
use crate::{
    BoxError,
    backend::{
        store::{Claim, ClaimHolder, ClaimKey, Claimed, StoreError, StoredOutcome},
        transport::{Cancellation, Outgoing, Receipt, TransportError},
    },
    base::log_limit::LogLimit,
    runtime::{node::NodeInner, shared::NodeShared},
};

/// The longest time that `enqueue` and `cancel` wait for a store. They need only the broker, so they then go on without.
const LOOKUP_MAX: Duration = Duration::from_secs(1);

/// Jobs that were enqueued or cancelled without their store.
static UNCHECKED: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// What the store knows of the key of a job that is about to be enqueued.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum KeyUse {
    /// No job has started under the key, or it was dead-lettered.
    #[default]
    Free,
    /// A job has started or finished under the key.
    Started,
    /// Another payload has finished under the key, so this job cannot run.
    OtherPayload,
}

impl NodeShared {
    /// Stores a job in the broker. It is a duplicate too if another delayed copy has its key.
    pub(crate) async fn store_job(
        &self,
        job: Outgoing,
        due: Option<SystemTime>,
        deadline: Instant,
    ) -> Result<Receipt, TransportError> {
        let Some((due, key)) = due.zip(job.envelope.idempotency_key.as_deref()) else {
            return self.transport.enqueue(job, due, deadline).await;
        };
        let name = [job.name, self.tenant_of(&job.envelope).unwrap_or_default(), key].join(" ");
        self.transport.enqueue_copy(xxhash_rust::xxh3::xxh3_128(name.as_bytes()), job, due, deadline).await
    }
}

impl NodeInner {
    /// Looks up the key of a job.
    ///
    /// A delayed job is not compared, because the outcome may expire before the job is due. Neither is one that this node
    /// does not handle, because another version of its type can have other fingerprints.
    pub(crate) async fn key_use(&self, job: &Outgoing, due: Option<SystemTime>, deadline: Instant) -> KeyUse {
        if job.envelope.idempotency_key.is_none() {
            return KeyUse::Free;
        }
        let key = self.claim_key(job.name, &job.envelope);
        let found = async {
            Ok(match self.job_state(job.name, &key).await? {
                JobState::Unknown | JobState::GaveUp { .. } => KeyUse::Free,
                JobState::Done(_) | JobState::DoneWithoutReply if due.is_none() => {
                    let handler = self.endpoints.get(job.name);
                    let all =
                        handler.and_then(|handler| handler.all_fingerprints(job, &self.config.limits).ok());
                    self.compare(&key, job.envelope.id(), all.unwrap_or_default()).await?
                }
                _ => KeyUse::Started,
            })
        };
        Box::pin(unless_unavailable(job.name, deadline, found)).await
    }

    /// Compares a payload with that of a finished job. Claiming a finished key changes nothing.
    async fn compare(
        &self,
        key: &ClaimKey,
        message_id: Uuid,
        fingerprints: Vec<u128>,
    ) -> Result<KeyUse, StoreError> {
        let (owner, lease, mut found) = (Uuid::now_v7(), self.config.lease, KeyUse::Started);
        for fingerprint in fingerprints {
            match self.stores.idempotency.claim(key, Claim { owner, message_id, fingerprint, lease }).await? {
                Claimed::Mismatch => found = KeyUse::OtherPayload,
                Claimed::Done(_) | Claimed::Busy { .. } => return Ok(KeyUse::Started),
                // The outcome has just expired.
                Claimed::Owned { fence, .. } => {
                    self.release_claim(key, ClaimHolder { owner, fence }, Duration::ZERO).await;
                    return Ok(KeyUse::Free);
                }
            }
        }
        Ok(found)
    }

    /// Removes a delayed job with all its delayed copies. Returns `false` if there is none, or if another copy is due or has
    /// started.
    pub(crate) async fn cancel_delayed(&self, id: Uuid, deadline: Instant) -> Result<bool, TransportError> {
        let job = match self.transport.cancel_copies(id, deadline).await? {
            Cancellation::Missed => return Ok(false),
            Cancellation::Removed(Some(job)) if job.envelope.idempotency_key.is_some() => job,
            Cancellation::Removed(_) => return Ok(true),
        };
        // Read last, because a copy leaves the broker only after its state is stored.
        let has_started = async {
            let state = self.job_state(&job.name, &self.claim_key(&job.name, &job.envelope)).await?;
            Ok(!matches!(state, JobState::Unknown | JobState::GaveUp { .. }))
        };
        Ok(!Box::pin(unless_unavailable(&job.name, deadline, has_started)).await)
    }

    async fn job_state(&self, command: &str, key: &ClaimKey) -> Result<JobState<StoredOutcome>, StoreError> {
        claimed_state(self, command, key, self.stores.idempotency.look(key).await?).await
    }
}

/// Returns the default if the lookup fails. Half of the time until the deadline is left for the broker.
async fn unless_unavailable<T: Default>(
    command: &str,
    deadline: Instant,
    lookup: impl Future<Output = Result<T, BoxError>>,
) -> T {
    let within = LOOKUP_MAX.min(deadline.saturating_duration_since(Instant::now()) / 2);
    timeout(within, lookup).await.unwrap_or_else(|late| Err(late.into())).unwrap_or_else(|error| {
        if let Some(jobs) = UNCHECKED.count() {
            warn!(command, jobs, %error, "failed to look up the key of a job; assuming that the job has not started");
        }
        T::default()
    })
}
