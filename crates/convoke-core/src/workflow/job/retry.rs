//! Sends a failed job back to its queue, and records the failure for operators.
//!
//! The delayed copy is a continuation, which earlier releases run like that of a postponed workflow.
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tracing::{debug, warn};
use uuid::Uuid;

use super::{dead::ERROR_CHARS_MAX, record::JobRecord};
use crate::{
    backend::transport::Incoming,
    base::clock::millis,
    message::envelope::Envelope,
    runtime::{circuit::FailureCount, context::Context, node::NodeInner},
    workflow::continuation::{FIRST_RUN, UNAVAILABLE_SINCE},
};

/// The latest failed attempt of a job that is being retried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedAttempt {
    /// The workflow step that failed, or `None` if the handler failed outside its steps.
    pub step: Option<String>,
    /// The number of failed attempts since the job last finished a step.
    pub attempts: u32,
    /// The error, shortened to 1,000 characters.
    pub error: String,
    /// When the next attempt is due, in milliseconds since 1970.
    pub next_unix_ms: u64,
}

/// What the copy of a failed job carries, as the third word of [`UNAVAILABLE_SINCE`].
#[derive(Serialize, Deserialize)]
pub(crate) struct RetryCopy {
    pub(crate) failures: FailureCount,
    /// The ID under which the job was enqueued. `None` if it has also been suspended or replayed.
    pub(in crate::workflow) original: Option<Uuid>,
}

impl RetryCopy {
    pub(crate) fn of(envelope: &Envelope) -> Option<Self> {
        serde_json::from_str(envelope.headers.get(UNAVAILABLE_SINCE)?.splitn(3, ' ').nth(2)?).ok()
    }

    /// Returns the job as it was enqueued, so that its dead letter has the ID that its sender knows.
    pub(crate) fn undo(copy: &Incoming) -> Option<Incoming> {
        let (id, mut job) = (Self::of(&copy.envelope)?.original?, copy.clone());
        job.envelope.set_id(id);
        job.envelope.idempotency_key.take_if(|key| **key == *id.to_string());
        job.envelope.headers = Default::default();
        for (name, value) in copy.envelope.headers.iter() {
            if name != FIRST_RUN && name != UNAVAILABLE_SINCE {
                job.envelope.headers.insert(name, value).ok()?;
            }
        }
        Some(job)
    }
}

impl Envelope {
    /// Returns `true` for the delayed copy of a job that has failed.
    #[doc(hidden)]
    pub fn is_retry(&self) -> bool {
        RetryCopy::of(self).is_some()
    }
}

impl FailedAttempt {
    pub(crate) fn new(step: Option<&str>, attempts: u32, error: &str, now: u64, delay: Duration) -> Self {
        let short = |text: &str| text.chars().take(ERROR_CHARS_MAX).collect();
        Self {
            step: step.map(short),
            attempts,
            error: short(error),
            next_unix_ms: now.saturating_add(millis(delay)),
        }
    }

    /// Reads the error of a job's latest failed attempt, which may have run on another node.
    pub(crate) async fn stored_error(node: &NodeInner, command: &str, id: Uuid) -> Option<String> {
        Some(JobRecord::load(node, command, id).await.ok()?.value.failure?.error)
    }
}

impl Context {
    /// Stores a failed attempt in the job's record. Only operators read it.
    pub(crate) async fn note_failure(&self, failure: FailedAttempt) {
        let (node, read) = (self.node_inner(), self.steps().job_record.lock().take());
        let noted = async {
            let mut record = match read {
                Some(record) => record,
                None => JobRecord::load(node, self.name(), self.id()).await?,
            };
            let note = |job: &mut JobRecord| {
                job.failure = Some(failure.clone());
                Some(job.fence) <= self.fence()
            };
            record.update(note).await
        };
        if let Err(error) = noted.await {
            debug!(%error, "failed to record the failed attempt of a job");
        }
    }

    /// Stores a copy of the job that is due after `delay`. Returns `false` if the job must wait on this node instead.
    pub(crate) async fn requeue(&self, failures: FailureCount, delay: Duration) -> bool {
        let Some(envelope) = self.envelope() else { return false };
        let original = if self.is_continued() { self.retried_id() } else { Some(envelope.id()) };
        let copy = RetryCopy { failures, original: original.filter(|_| !self.is_replayed()) };
        let Ok(copy) = serde_json::to_string(&copy) else { return false };
        let since = self.stalled(Duration::ZERO).0;
        let Err(error) = self.store_copy(delay, since, Some(&copy)).await else { return true };
        if let Some(jobs) = self.node_inner().outage_lines.retried.count() {
            self.log(|| warn!(jobs, %error, "failed to requeue a job; it waits for its retry on this node"));
        }
        false
    }

    /// If a duplicate completes a job before its retry is due, `retention` counts from that retry, which must find the outcome.
    pub(in crate::workflow) fn retention_for_retry(&self) -> Option<Duration> {
        let (node, due) = (
            self.node_inner(),
            self.steps().job_record.lock().as_ref()?.value.failure.as_ref()?.next_unix_ms,
        );
        let left = Duration::from_millis(due.checked_sub(node.transport.now_ms())?);
        Some(node.config.retention.saturating_add(left.min(node.config.patience)))
    }

    /// The original ID of a job that has been requeued, but never suspended.
    pub(in crate::workflow) fn retried_id(&self) -> Option<Uuid> {
        RetryCopy::of(self.envelope()?)?.original
    }
}
