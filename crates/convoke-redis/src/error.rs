use std::fmt;

use convoke_core::{
    BoxError,
    backend::{format::RecordFormat, store::StoreError},
};
use redis::{ErrorKind as Redis, RedisError, ServerErrorKind as Server};

/// An error from configuring or reaching Redis.
///
/// The message is one sentence for the operator. It never contains credentials.
#[derive(Debug)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    source: Option<BoxError>,
}

/// The kind of an [`Error`](struct@Error).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The configuration is invalid.
    Invalid,
    /// The server rejected the credentials, or a TLS certificate was rejected.
    Unauthorized,
    /// The server is not supported.
    Unsupported,
    /// The server is unreachable. This may be temporary.
    Unavailable,
}

impl Error {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Invalid, message: message.into(), source: None }
    }

    pub(crate) fn unauthorized(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Unauthorized, message: message.into(), source: None }
    }

    pub(crate) fn unsupported(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Unsupported, message: message.into(), source: None }
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Unavailable, message: message.into(), source: None }
    }

    pub(crate) fn because(mut self, source: impl Into<BoxError>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Returns the kind of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|source| &**source as _)
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        match error.kind {
            ErrorKind::Unavailable => Self::unavailable(error),
            _ => Self::refused(error),
        }
    }
}

/// The meaning of an answer of Redis for the call that got it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnswerVerdict {
    /// The problem may pass, and a repeat can help.
    Passing,
    /// As `Passing`, but this server became a replica: only another connection helps.
    Demoted,
    /// The credentials are refused. A connection that failed so never tries again by itself.
    Unauthorized,
    /// The answer will be the same next time.
    Lasting,
}

pub(crate) fn verdict(error: &RedisError) -> AnswerVerdict {
    match error.kind() {
        Redis::Server(Server::ReadOnly) => AnswerVerdict::Demoted,
        Redis::Io
        | Redis::ClusterConnectionNotFound
        | Redis::Parse
        | Redis::Server(
            Server::BusyLoading
            | Server::TryAgain
            | Server::ClusterDown
            | Server::MasterDown
            | Server::Moved
            | Server::Ask
            | Server::NoScript,
        ) => AnswerVerdict::Passing,
        Redis::AuthenticationFailed => AnswerVerdict::Unauthorized,
        _ => match error.code() {
            Some("NOAUTH" | "WRONGPASS") => AnswerVerdict::Unauthorized,
            // Full, cannot save, too few replicas, or busy with somebody's script.
            Some("OOM" | "MISCONF" | "NOREPLICAS" | "BUSY") => AnswerVerdict::Passing,
            _ => AnswerVerdict::Lasting,
        },
    }
}

/// The error of a call that is not repeated any more.
pub(crate) fn store_error(error: RedisError) -> StoreError {
    // `lua/claim_record.lua` raises this code with the key, and Redis appends the place in the script.
    if let (Some("NEWERCLAIM"), Some(detail)) = (error.code(), error.detail()) {
        let key = detail.rsplit_once(" script: ").map_or(detail, |(key, _)| key);
        return RecordFormat::new("claim", 1).newer(key, None).into();
    }
    match verdict(&error) {
        AnswerVerdict::Passing | AnswerVerdict::Demoted => StoreError::unavailable(error),
        AnswerVerdict::Unauthorized | AnswerVerdict::Lasting => StoreError::refused(error),
    }
}
