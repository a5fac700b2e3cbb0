//! Enqueueing and cancelling with an idempotency key, where one job can have several copies in the broker.
use std::{
    sync::{LazyLock, atomic::Ordering},
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, timeout};
use tracing::warn;
use uuid::Uuid;

use super::{JobState, claimed_state};
use crate::{
    BoxError,
    backend::{
        store::{ClaimKey, StoreError, StoredOutcome},
        transport::{Cancellation, Outgoing, Receipt, TransportError, TransportErrorKind},
    },
    base::log_limit::LogLimit,
    runtime::{mediator::Viewer, node::NodeInner, shared::NodeShared},
};

/// The longest time that `enqueue` and `cancel` wait for a store. They need only the broker, so they then go on without.
const LOOKUP_MAX: Duration = Duration::from_secs(1);
/// Copies that are due at most this far apart repeat one request.
const SAME_TIME: Duration = Duration::from_secs(1);

/// Jobs that were enqueued or cancelled without their store.
static UNCHECKED: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// What the store knows of the key of a job that is about to be enqueued.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum KeyUse {
    /// No job has started under the key, or it was dead-lettered.
    #[default]
    Free,
    /// A job has started or finished under the key, or another payload has it for now.
    Started,
    /// Another payload has finished or was dead-lettered under the key, so this job cannot run.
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
    /// A delayed job is not rejected, because the claim may expire before the job is due.
    pub(crate) async fn key_use(&self, job: &Outgoing, due: Option<SystemTime>, deadline: Instant) -> KeyUse {
        if job.envelope.idempotency_key.is_none() {
            return KeyUse::Free;
        }
        let key = self.claim_key(job.name, &job.envelope);
        let found = async {
            let same_payload = match self.job_state(job.name, &key).await? {
                JobState::Unknown => return Ok(KeyUse::Free),
                JobState::GaveUp { .. } => KeyUse::Free,
                JobState::Done(_) | JobState::DoneWithoutReply if due.is_none() => KeyUse::Started,
                _ => return Ok(KeyUse::Started),
            };
            Ok(match self.has_other_payload(job, &key).await? {
                false => same_payload,
                true if due.is_some() => KeyUse::Started,
                true => KeyUse::OtherPayload,
            })
        };
        Box::pin(unless_unavailable(job.name, deadline, found)).await
    }

    /// Returns `false` if this node does not handle the job, because another version of its type can have other fingerprints.
    async fn has_other_payload(&self, job: &Outgoing, key: &ClaimKey) -> Result<bool, StoreError> {
        let handler = self.endpoints.get(job.name);
        let own = handler.and_then(|handler| handler.all_fingerprints(job, &self.config.limits).ok());
        let Some(own) = own else { return Ok(false) };
        let Some(stored) = self.stores.idempotency.fingerprint(key).await? else { return Ok(false) };
        let mark = self.request_mark(&job.envelope);
        Ok(!own.into_iter().any(|own| own == stored || mark.first_roles(own, stored).is_some()))
    }

    /// Removes a delayed job with all its delayed copies. Returns `false` if the viewer has none, or if another copy is due or has
    /// started.
    pub(crate) async fn cancel_delayed(
        &self,
        id: Uuid,
        viewer: &Viewer,
        deadline: Instant,
    ) -> Result<bool, TransportError> {
        let was_moving = self.is_moving.load(Ordering::SeqCst);
        let is_own = viewer.is_operator()
            || self.transport.find_delayed(id, deadline).await?.is_some_and(|job| viewer.sees(&job.envelope));
        if is_own && !self.config.edition.is_2027() && self.is_rescheduled(id, deadline).await? {
            return self.transport.cancel(id, deadline).await;
        }
        let cancelled =
            if is_own { self.transport.cancel_copies(id, deadline).await? } else { Cancellation::Missed };
        let job = match cancelled {
            Cancellation::Missed if was_moving => {
                let text = "the job may not have moved from the database to the broker yet";
                return Err(TransportError::new(TransportErrorKind::Unavailable, text));
            }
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

    /// Returns `true` if the job was enqueued again for another time after this copy. Cancelling the copy then completes a move.
    async fn is_rescheduled(&self, id: Uuid, deadline: Instant) -> Result<bool, TransportError> {
        let copies = self.transport.delayed_copies(id, deadline).await?;
        let own = copies.iter().find(|copy| copy.envelope.id() == id);
        Ok(own.zip(copies.iter().max_by_key(|copy| copy.position)).is_some_and(|(own, newest)| {
            newest.due.duration_since(own.due).unwrap_or_else(|earlier| earlier.duration()) > SAME_TIME
        }))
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
