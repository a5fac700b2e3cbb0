use std::{
    fmt,
    time::{SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    backend::store::StoredOutcome,
    message::{codec::ShownPayload, payload::Payload},
    workflow::{FailedAttempt, JobState, JobStep},
};

// These limits keep a report, and a page of them, within one message.
/// The steps in the report of one job.
pub(super) const STEPS_MAX: usize = 500;
/// The steps of each workflow on a page.
pub(super) const LISTED_STEPS_MAX: usize = 5;
/// The characters of a step's name or an event's key.
const NAME_CHARS_MAX: usize = 200;
/// The size of a result as JSON.
const RESULT_BYTES_MAX: usize = 256 * 1024;

/// One page of waiting workflows.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkflowPage {
    /// The workflows, in the order in which their current waits began. A page can be empty without being the last.
    pub workflows: Vec<JobReport>,
    /// The position after which the next page starts, or `None` if this is the last page.
    pub next: Option<u64>,
}

/// A job's state for display.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobReport {
    /// The wire name of the command.
    pub command: String,
    /// The idempotency key, or else the ID.
    pub key: String,
    /// The state of the job.
    pub state: JobPhase,
    /// True if the job is waiting or dead-lettered, and was cancelled.
    pub cancelled: bool,
    /// The wire names of the events that it waits for. Empty if an earlier release began the wait.
    pub events: Vec<String>,
    /// The key of the first of those events.
    pub event_key: Option<String>,
    /// The time at which the wait times out, in milliseconds since 1970.
    pub until_unix_ms: Option<u64>,
    /// The number of finished steps. It is 0 once the job is done.
    pub steps_finished: usize,
    /// The names of the most recent finished steps, oldest first: up to 5 on a page, and otherwise up to 500.
    pub steps: Vec<String>,
    /// The reply, the rejection, or the error with which the job was dead-lettered.
    pub result: Option<Value>,
    /// The latest failed attempt, if the job is being retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailedAttempt>,
}

/// The state in a [`JobReport`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum JobPhase {
    /// A node is running the handler.
    Running,
    /// The workflow is waiting for an event.
    Waiting,
    /// The job has started, and no node is running it now.
    Retrying,
    /// The job was dead-lettered.
    DeadLettered,
    /// The handler replied.
    Done,
    /// The handler rejected a command that was sent with this key.
    Rejected,
}

impl JobReport {
    /// Returns `None` for an unknown job.
    pub(super) fn of(command: &str, key: &str, state: JobState<StoredOutcome>) -> Option<Self> {
        let plain = |state| Self {
            command: command.to_owned(),
            key: key.to_owned(),
            state,
            cancelled: false,
            events: Vec::new(),
            event_key: None,
            until_unix_ms: None,
            steps_finished: 0,
            steps: Vec::new(),
            result: None,
            failure: None,
        };
        Some(match state {
            JobState::Unknown => return None,
            JobState::Running => plain(JobPhase::Running),
            JobState::Retrying => plain(JobPhase::Retrying),
            JobState::Waiting { key, until, waits, is_cancelled, .. } => {
                let mut events: Vec<_> = waits.into_iter().map(|wait| wait.event).collect();
                events.dedup();
                let waiting = plain(JobPhase::Waiting).waiting_until(until);
                Self { cancelled: is_cancelled, events, event_key: Some(shortened(&key)), ..waiting }
            }
            JobState::GaveUp { error, is_cancelled, .. } => Self {
                cancelled: is_cancelled,
                result: Some(bounded(error.into())),
                ..plain(JobPhase::DeadLettered)
            },
            JobState::DoneWithoutReply => plain(JobPhase::Done),
            JobState::Done(outcome) => {
                let state = if outcome.rejected { JobPhase::Rejected } else { JobPhase::Done };
                let payload = Payload::Bytes { codec: StoredOutcome::CODEC, bytes: outcome.answer };
                let result = ShownPayload::of(&payload).map(|shown| match shown {
                    ShownPayload::Payload(value) => bounded(value),
                    unreadable => bounded(unreadable.to_string().into()),
                });
                Self { result, ..plain(state) }
            }
        })
    }

    pub(super) fn waiting_until(self, until: SystemTime) -> Self {
        let until = until.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Self { state: JobPhase::Waiting, until_unix_ms: Some(until.try_into().unwrap_or(u64::MAX)), ..self }
    }

    pub(super) fn with_steps(self, steps: Vec<JobStep>, most: usize) -> Self {
        let recent = steps.iter().skip(steps.len().saturating_sub(most));
        Self {
            steps_finished: steps.len(),
            steps: recent.map(|step| shortened(&step.name)).collect(),
            ..self
        }
    }

    /// Removes the job's key, its result, its failure and the keys of its events, for viewers who may see only names and times.
    ///
    /// A step name that the handler chose is kept as it is.
    #[must_use]
    pub fn without_keys(self) -> Self {
        let steps = self.steps.iter().map(|step| without_event_key(step)).collect();
        Self { key: String::new(), event_key: None, result: None, failure: None, steps, ..self }
    }
}

/// Convoke names a wait `wait [#n] EVENT KEY`, and a publish step `publish EVENT KEY#n`.
fn without_event_key(step: &str) -> String {
    let mut words = step.split(' ');
    match (words.next(), words.find(|word| !word.starts_with('#'))) {
        (Some(verb @ ("wait" | "publish")), Some(event)) if !event.starts_with('`') => {
            format!("{verb} {event}")
        }
        _ => step.to_owned(),
    }
}

fn shortened(name: &str) -> String {
    match name.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name.to_owned(),
    }
}

fn bounded(result: Value) -> Value {
    match result.to_string().len() {
        bytes if bytes > RESULT_BYTES_MAX => {
            format!("the result is too large to show ({bytes} bytes)").into()
        }
        _ => result,
    }
}

impl fmt::Display for JobPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Retrying => "retrying",
            Self::DeadLettered => "dead-lettered",
            Self::Done => "done",
            Self::Rejected => "rejected",
        })
    }
}
