use std::fmt;

use serde::{Deserialize, Serialize};

use crate::workflow::{JobError, JobErrorKind};

/// An operation of [`JobAdmin`](super::JobAdmin) or [`PauseAdmin`](crate::report::PauseAdmin) failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobAdminError {
    kind: JobAdminErrorKind,
    text: String,
}

/// The kind of a [`JobAdminError`]. Nothing was changed, unless the kind is `Unavailable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum JobAdminErrorKind {
    /// The node has no such handler or schedule.
    NoHandler,
    /// The job has not started yet, or its record has expired.
    UnknownJob,
    /// The job has finished, so it cannot be cancelled.
    Finished,
    /// An argument is invalid, or the command failed validation.
    Invalid,
    /// The payload does not match the command's type.
    Undecodable,
    /// The operation concerns the whole service, and the mediator has a tenant or a caller.
    Forbidden,
    /// The broker or a store failed, or does not support the operation.
    #[serde(other)]
    Unavailable,
}

impl JobAdminError {
    pub(crate) fn new(kind: JobAdminErrorKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    pub(super) fn unknown_job(command: &str, key: &str) -> Self {
        let text = format!(
            "no job `{key}` of `{command}` is known: it has not started yet, or its record has expired"
        );
        Self::new(JobAdminErrorKind::UnknownJob, text)
    }

    pub(crate) fn forbidden(text: String) -> Self {
        Self::new(JobAdminErrorKind::Forbidden, text)
    }

    /// Returns the kind of this error.
    pub fn kind(&self) -> JobAdminErrorKind {
        self.kind
    }
}

impl From<JobError> for JobAdminError {
    fn from(error: JobError) -> Self {
        let kind = match error.kind() {
            JobErrorKind::InvalidKey | JobErrorKind::InvalidTenant => JobAdminErrorKind::Invalid,
            JobErrorKind::Unknown => JobAdminErrorKind::UnknownJob,
            JobErrorKind::Finished => JobAdminErrorKind::Finished,
            _ => JobAdminErrorKind::Unavailable,
        };
        Self::new(kind, error.to_string())
    }
}

impl fmt::Display for JobAdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for JobAdminError {}
