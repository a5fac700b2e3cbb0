//! The record of a job that keeps failing, or was suspended, dead-lettered or cancelled. Other jobs have none.
//!
//! The job and [`cancel`](super::Job::cancel) both write it by compare-and-swap. Either the job sees the cancellation before it
//! is suspended, or `cancel` sees the wait and wakes the job.
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::FailedAttempt;
use crate::{
    backend::{
        format::{RecordFormat, UnknownFields},
        store::{RecordContent, StoreError, VersionedRecord},
    },
    runtime::node::NodeInner,
};

#[derive(Serialize, Deserialize)]
pub(in crate::workflow) struct JobRecord {
    format: u8,
    /// The service that handles the job. Empty until the job itself has written the record.
    pub(in crate::workflow) service: String,
    /// The fencing token of the attempt that `waits` and `error` describe. They are outdated once the claim has another.
    pub(super) fence: u64,
    pub(in crate::workflow) waits: Vec<StoredWait>,
    /// Why the job was dead-lettered.
    pub(in crate::workflow) error: Option<String>,
    pub(in crate::workflow) is_cancelled: bool,
    /// The epoch and the last sequence number of the event stream when the job was cancelled. Release 0.1.2 does not set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cancelled_after: Option<(u64, u64)>,
    /// The latest failed attempt, until the job is suspended or dead-lettered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<FailedAttempt>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl RecordContent for JobRecord {
    const FORMAT: RecordFormat = RecordFormat::new("job record", 1);
}

/// An open wait for one event type.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::workflow) struct StoredWait {
    pub(in crate::workflow) event: String,
    pub(in crate::workflow) key: String,
    /// In Unix milliseconds.
    pub(in crate::workflow) until: u64,
    pub(in crate::workflow) waiter_id: Uuid,
}

impl Default for JobRecord {
    fn default() -> Self {
        Self {
            format: 1,
            service: String::new(),
            fence: 0,
            waits: Vec::new(),
            error: None,
            is_cancelled: false,
            cancelled_after: None,
            failure: None,
            unknown: UnknownFields::default(),
        }
    }
}

impl JobRecord {
    /// Like a claim's scope, it leaves the service out.
    pub(in crate::workflow) fn scope(node: &NodeInner, command: &str, message_id: Uuid) -> String {
        node.identity.job_scope(command, message_id)
    }

    pub(in crate::workflow) async fn load(
        node: &NodeInner,
        command: &str,
        message_id: Uuid,
    ) -> Result<VersionedRecord<Self>, StoreError> {
        VersionedRecord::load(&node.stores.inbox, Self::scope(node, command, message_id)).await
    }

    /// Returns `true` if the job was cancelled, unless the event at this position is known to have been stored before that. Any
    /// event goes before a cancellation that has no position.
    pub(in crate::workflow) fn is_cancelled_before(&self, event: Option<(u64, u64)>) -> bool {
        self.cancelled_after.is_some_and(|last| event.is_none_or(|event| event > last))
    }

    /// Notes how the attempt with this fencing token ended. Returns `false` if a later attempt has already done so.
    pub(in crate::workflow) fn note(
        &mut self,
        node: &NodeInner,
        fence: u64,
        waits: &[StoredWait],
        error: Option<&str>,
    ) -> bool {
        if self.fence > fence {
            return false;
        }
        self.failure = None;
        self.service.clone_from(&node.identity.service);
        (self.fence, self.waits, self.error) = (fence, waits.to_vec(), error.map(str::to_owned));
        true
    }
}
