//! Keeps a workflow from starting over when the store has lost its steps.
//!
//! A continuation is in the broker, and carries the number of steps that the store had when it was written.
use super::{continuation::TIME_IS_UP, steps_record::StepsRecord};
use crate::{
    backend::format::NewerFormat,
    message::{
        envelope::{Envelope, Headers},
        outcome::Fault,
    },
    runtime::context::Context,
};

/// The header with that number. Older nodes copy it unchanged, so the store may have more steps.
const STEPS: &str = "convoke-steps";

const LOST: &str = "the store lacks this workflow's record, or some of its finished steps, because the store was changed, \
    emptied or restored. A replay runs the missing steps again: check their effects first, or drop this dead letter";

impl Context {
    /// Adds the number of stored steps to a continuation.
    pub(super) fn note_stored_steps(&self, continuation: &mut Envelope) {
        let steps =
            self.steps().with_confirmed(StepsRecord::results).unwrap_or_else(|| self.expected_steps());
        continuation.headers.remove(STEPS);
        // A command that is at the limit of headers needs the room for those that end its waits.
        if steps > 0 && continuation.headers.iter().count() + 3 < Headers::COUNT_MAX {
            let _ = continuation.headers.insert(STEPS, &steps.to_string());
        }
    }

    fn expected_steps(&self) -> usize {
        self.header(STEPS).filter(|_| !self.is_replayed()).and_then(|steps| steps.parse().ok()).unwrap_or(0)
    }

    /// Returns `true` if this run continues a workflow. A replay does not count, because an operator has ordered it.
    #[inline]
    pub(crate) fn resumes_workflow(&self) -> bool {
        self.used_steps().is_some_and(|steps| steps.job_fingerprint.is_some())
            && !self.is_replayed()
            && self.header(STEPS).or_else(|| self.header(TIME_IS_UP)).is_some()
    }

    /// Fails if the store lacks what earlier runs have stored. It precedes the handler, which would take the error for a
    /// step's own, and might compensate.
    pub(crate) async fn check_steps_survived(&self) -> Result<(), Fault> {
        let is_lost = self.has_lost_steps().await.inspect_err(|fault| {
            NewerFormat::find(fault.source()).inspect(|newer| self.node_inner().newer_records.report(newer));
        });
        if is_lost.as_ref().is_ok_and(|is_lost| !is_lost) {
            return Ok(());
        }
        // The end of the run would store the empty record.
        self.steps().unload().await;
        Err(is_lost.err().unwrap_or_else(|| Fault::poison(LOST)))
    }

    async fn has_lost_steps(&self) -> Result<bool, Fault> {
        let (cached, expected) = (self.lock_steps().await?, self.expected_steps());
        if expected > 0 || cached.record.version().is_some() {
            return Ok(cached.record.value.results() < expected);
        }
        // The timer is from release 0.1.3 or earlier, or no step preceded the wait. The wait has then left its claim. If an
        // earlier timer has found the loss, there is a claim again, and a dead letter.
        let is_unknown = self.steps().is_first_claim;
        self.read_job(|job| job.waits.is_empty() && (is_unknown || job.error.is_some())).await
    }
}
