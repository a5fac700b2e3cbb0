//! How a run of a job finds out that the job was cancelled.
use std::time::Duration;

use tokio::time::Instant;

use super::record::JobRecord;
use crate::{
    backend::store::VersionedRecord,
    message::outcome::Fault,
    runtime::context::Context,
    workflow::{continuation::UNAVAILABLE_SINCE, steps_record::StepsRecord},
};

/// For this long after its first claim or a check, a job may begin without reading its record. `cancel` waits as long before it returns.
pub(super) const UNCHECKED_MAX: Duration = Duration::from_millis(100);

impl Context {
    /// Returns `true` if this run may begin only after [`check_not_cancelled`](Self::check_not_cancelled).
    #[inline]
    pub(crate) fn may_be_cancelled(&self) -> bool {
        self.used_steps().is_some_and(|steps| {
            let is_woken = || self.is_continued() && self.header(UNAVAILABLE_SINCE).is_none();
            steps.job_fingerprint.is_some()
                && steps.checked_at.lock().is_none_or(|at| at.elapsed() >= UNCHECKED_MAX)
                && !is_woken()
        })
    }

    /// Fails if the job was cancelled before its first step. A job that has begun a step runs, so that it can compensate.
    ///
    /// Call it after each wait that precedes the handler.
    #[doc(hidden)]
    pub async fn check_not_cancelled(&self) -> Result<(), Fault> {
        if !self.may_be_cancelled() {
            return Ok(());
        }
        *self.steps().checked_at.lock() = Some(Instant::now());
        if self.incoming().is_some_and(|job| self.endpoint().circuit.cancels(self.node_inner(), job)) {
            let mut record =
                JobRecord::load(self.node_inner(), self.name(), self.id()).await.map_err(Fault::new)?;
            record.update(|job| !std::mem::replace(&mut job.is_cancelled, true)).await.map_err(Fault::new)?;
        }
        if !self.read_job(|job| job.is_cancelled && job.waits.is_empty()).await? {
            return Ok(());
        }
        let steps = VersionedRecord::<StepsRecord>::load(&self.node_inner().stores.inbox, self.steps_scope());
        match steps.await.map_err(Fault::new)?.version() {
            Some(_) => Ok(()),
            None => Err(Fault::cancelled("the job was cancelled before its handler began".to_owned())),
        }
    }

    /// Reads the job's record, and keeps it for the write that suspends the job.
    pub(in crate::workflow) async fn read_job<T>(
        &self,
        read: impl FnOnce(&JobRecord) -> T,
    ) -> Result<T, Fault> {
        let record = JobRecord::load(self.node_inner(), self.name(), self.id()).await.map_err(Fault::new)?;
        let found = read(&record.value);
        *self.steps().job_record.lock() = Some(record);
        Ok(found)
    }
}
