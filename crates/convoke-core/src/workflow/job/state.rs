//! What a caller learns about a job.
use std::time::SystemTime;

/// The state of an enqueued command. `R` is its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState<R> {
    /// No node has started the job yet, or its record has expired.
    Unknown,
    /// A node holds the job's claim. This includes the backoff between that node's attempts.
    Running,
    /// The workflow is suspended.
    #[non_exhaustive]
    Waiting {
        /// The wire name of the awaited event. If there are several, the first.
        event: String,
        /// The awaited key.
        key: String,
        /// When the wait times out.
        until: SystemTime,
        /// Every event type that an open wait waits for.
        waits: Vec<JobWait>,
        /// True if the job was cancelled and has not run since.
        is_cancelled: bool,
    },
    /// The job has started, but no node holds it now. It runs again, for example after a crash or when a
    /// dependency is available.
    Retrying,
    /// The job was dead-lettered, or the broker has lost the timer of its wait.
    #[non_exhaustive]
    GaveUp {
        /// The last error.
        error: String,
        /// True if the job was cancelled.
        is_cancelled: bool,
    },
    /// The job has finished with this outcome.
    Done(R),
    /// The job has succeeded, but its reply was larger than 256 KiB or could not be encoded, and was not stored.
    DoneWithoutReply,
}

/// An event that a workflow is waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobWait {
    /// The wire name of the event.
    pub event: String,
    /// The awaited key.
    pub key: String,
    /// When the wait times out.
    pub until: SystemTime,
}

/// A finished step of a workflow.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobStep {
    /// The name of the step.
    pub name: String,
    /// When the step finished, or `None` if a node of an older version stored it.
    pub finished: Option<SystemTime>,
}

impl<R> JobState<R> {
    pub(super) fn try_map<T, E>(self, map: impl FnOnce(R) -> Result<T, E>) -> Result<JobState<T>, E> {
        Ok(match self {
            Self::Unknown => JobState::Unknown,
            Self::Running => JobState::Running,
            Self::Waiting { event, key, until, waits, is_cancelled } => {
                JobState::Waiting { event, key, until, waits, is_cancelled }
            }
            Self::Retrying => JobState::Retrying,
            Self::GaveUp { error, is_cancelled } => JobState::GaveUp { error, is_cancelled },
            Self::Done(outcome) => JobState::Done(map(outcome)?),
            Self::DoneWithoutReply => JobState::DoneWithoutReply,
        })
    }
}
