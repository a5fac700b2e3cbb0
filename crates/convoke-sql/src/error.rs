use std::fmt;

use convoke_core::{BoxError, backend::store::StoreError};

/// An error from preparing or reaching the database.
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
    /// Convoke's tables are missing, or belong to a different version.
    Unprepared,
    /// The database permanently rejected an operation or the credentials.
    Refused,
    /// The database is unreachable. This may be temporary.
    Unavailable,
}

impl Error {
    pub(crate) fn unprepared(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Unprepared, message: message.into(), source: None }
    }

    /// An error of the database while it was asked `what`.
    pub(crate) fn of(what: &str, error: sqlx::Error) -> Self {
        let kind = match cause(&error) {
            ErrorCause::Refused => ErrorKind::Refused,
            ErrorCause::SerializationFailure | ErrorCause::Unavailable => ErrorKind::Unavailable,
        };
        Self { kind, message: format!("{what}: {error}"), source: Some(error.into()) }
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

/// The cause of a database's error, as far as it matters for what comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorCause {
    /// Another transaction was faster: this one is gone, and a new one may succeed.
    SerializationFailure,
    /// It may pass. A statement that was sent may have taken effect.
    Unavailable,
    /// The answer will be the same next time.
    Refused,
}

/// SQLSTATEs that may pass: the server starts or stops, lacks room or connections, became a replica, or ended a
/// statement or an idle transaction.
const PASSING: [&str; 11] =
    ["25P03", "57P01", "57P02", "57P03", "57014", "53000", "53100", "53200", "53300", "25006", "55P03"];
/// What SQLite says when another process writes, and when its disk is full or fails, as primary codes.
const PASSING_IN_SQLITE: [i32; 4] = [5, 6, 10, 13];

pub(crate) fn cause(error: &sqlx::Error) -> ErrorCause {
    let sqlx::Error::Database(database) = error else {
        return match error {
            sqlx::Error::Io(_)
            | sqlx::Error::Tls(_)
            | sqlx::Error::Protocol(_)
            | sqlx::Error::PoolTimedOut
            | sqlx::Error::PoolClosed
            | sqlx::Error::WorkerCrashed => ErrorCause::Unavailable,
            _ => ErrorCause::Refused,
        };
    };
    let code = database.code().unwrap_or_default();
    let in_sqlite = code.parse::<i32>().is_ok_and(|code| PASSING_IN_SQLITE.contains(&(code & 0xff)));
    match &*code {
        "40001" | "40P01" => ErrorCause::SerializationFailure,
        code if code.starts_with("08") || PASSING.contains(&code) => ErrorCause::Unavailable,
        code if code.len() < 5 && in_sqlite => ErrorCause::Unavailable,
        _ => ErrorCause::Refused,
    }
}

/// The error for the node that asked.
pub(crate) fn store_error(error: sqlx::Error) -> StoreError {
    match cause(&error) {
        ErrorCause::Refused => StoreError::refused(error),
        ErrorCause::SerializationFailure | ErrorCause::Unavailable => StoreError::unavailable(error),
    }
}
