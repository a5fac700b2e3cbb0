use std::{borrow::Cow, fmt, io};

use convoke_core::{
    BoxError,
    backend::{format::NewerFormat, store::StoreError},
};
use sqlx::error::DatabaseError;

type AnyError = dyn std::error::Error + 'static;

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
    /// Convoke's tables are missing or belong to a different version, or the server does not meet the requirements.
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

    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Refused, message: message.into(), source: None }
    }

    /// An error of the database while it was asked `what`.
    pub(crate) fn of(what: &str, error: sqlx::Error) -> Self {
        let fix = permanent_fix(&error);
        let kind = match cause(&error) {
            ErrorCause::SerializationFailure | ErrorCause::Unavailable if fix.is_none() => {
                ErrorKind::Unavailable
            }
            _ => ErrorKind::Refused,
        };
        let message = format!("{what}: {}{}", describe(&error), fix.unwrap_or_default());
        Self { kind, message, source: Some(error.into()) }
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

/// SQLSTATEs after which a connection is useless: the server is starting or stopping, has ended the session after a timeout, or
/// has become a standby.
const DISCONNECTED: [&str; 7] = ["25P03", "25P04", "57P01", "57P02", "57P03", "57P05", "25006"];
/// Other SQLSTATEs that may pass: the server lacks room or connections, or has cancelled a statement.
const PASSING: [&str; 6] = ["57014", "53000", "53100", "53200", "53300", LOCK_TIMEOUT];
/// The SQLSTATEs of a serialization failure and of a deadlock.
pub(crate) const CONFLICTS: [&str; 2] = ["40001", "40P01"];
/// The SQLSTATE of a statement that waited too long for a lock.
pub(crate) const LOCK_TIMEOUT: &str = "55P03";
/// The problem of a call that timed out.
pub(crate) const NO_RESPONSE: &str = "the database is not responding";
/// A pooler without a free server connection accepts clients, and leaves their statements waiting.
pub(crate) const POOLER_HINT: &str =
    "if it is behind a pooler, the pool size may be too small (`default_pool_size` in PgBouncer)";
/// SQLSTATEs that no handler causes by itself: the server is starting or stopping.
const SERVER_DOWN: [&str; 4] = ["57P01", "57P02", "57P03", "08006"];
/// What SQLite says when another connection writes, as primary codes.
const LOCKED_IN_SQLITE: [i32; 2] = [5, 6];
const READ_ONLY_IN_SQLITE: i32 = 8;
/// What SQLite says when its disk fails or is full.
const FULL_IN_SQLITE: [i32; 2] = [10, 13];

pub(crate) fn cause(error: &sqlx::Error) -> ErrorCause {
    let sqlx::Error::Database(database) = error else {
        return match error {
            sqlx::Error::Io(_)
            | sqlx::Error::Tls(_)
            | sqlx::Error::Protocol(_)
            | sqlx::Error::InvalidSavePointStatement
            | sqlx::Error::PoolTimedOut
            | sqlx::Error::PoolClosed
            | sqlx::Error::WorkerCrashed => ErrorCause::Unavailable,
            _ => ErrorCause::Refused,
        };
    };
    let code = database.code().unwrap_or_default();
    match &*code {
        code if CONFLICTS.contains(&code) => ErrorCause::SerializationFailure,
        code if ends_connection(error) || PASSING.contains(&code) => ErrorCause::Unavailable,
        _ if has_sqlite_code(error, &LOCKED_IN_SQLITE) || is_full(error) || is_read_only(error) => {
            ErrorCause::Unavailable
        }
        _ => ErrorCause::Refused,
    }
}

/// Returns `true` if the connection on which the error occurred must be closed.
pub(crate) fn ends_connection(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(error) => error.kind() != io::ErrorKind::TimedOut,
        sqlx::Error::Tls(_) | sqlx::Error::Protocol(_) | sqlx::Error::WorkerCrashed => true,
        // A handler has ended its transaction by a statement, and sqlx would count it as open for ever.
        sqlx::Error::InvalidSavePointStatement => true,
        _ => {
            let code = code_of(error);
            code.starts_with("08") || DISCONNECTED.contains(&&*code)
        }
    }
}

/// Returns `true` if a statement of a `Tx` failed because the database is down or read-only, or SQLite is full. Timeouts and locks are left
/// out, because the handler would probably cause them again.
pub(crate) fn is_outage(error: &AnyError) -> bool {
    let is_down =
        matches!(error.downcast_ref(), Some(sqlx::Error::Io(_))) || SERVER_DOWN.contains(&&*code_of(error));
    is_down || is_sqlite_full(error) || is_read_only(error)
}

pub(crate) fn is_full(error: &AnyError) -> bool {
    code_of(error) == "53100" || is_sqlite_full(error)
}

pub(crate) fn is_sqlite_full(error: &AnyError) -> bool {
    has_sqlite_code(error, &FULL_IN_SQLITE)
}

/// Returns `true` if a write was rejected because the database, the connection or the transaction is read-only.
pub(crate) fn is_read_only(error: &AnyError) -> bool {
    code_of(error) == "25006" || has_sqlite_code(error, &[READ_ONLY_IN_SQLITE])
}

/// Returns `true` if SQLite's error has one of these primary codes. A SQLSTATE has five characters, and SQLite's codes have fewer.
fn has_sqlite_code(error: &AnyError, primary: &[i32]) -> bool {
    let code = code_of(error);
    code.len() < 5 && code.parse::<i32>().is_ok_and(|code| primary.contains(&(code & 0xff)))
}

/// Returns `true` if Postgres rejected a prepared statement because the columns of its result have changed.
pub(crate) fn is_stale_statement(error: &AnyError) -> bool {
    database_error(error).is_some_and(|error| {
        // The code stands for any unsupported feature, and the message may be translated.
        #[cfg(feature = "postgres")]
        if let Some(error) = error.try_downcast_ref::<sqlx::postgres::PgDatabaseError>()
            && error.routine() != Some("RevalidateCachedQuery")
        {
            return false;
        }
        error.code().as_deref() == Some("0A000")
    })
}

/// The database's code for the error, or an empty string.
pub(crate) fn code_of(error: &AnyError) -> Cow<'_, str> {
    database_error(error).and_then(|error| error.code()).unwrap_or_default()
}

/// A transparent wrapper hides the `sqlx::Error`, so that only its boxed source is among a fault's causes.
fn database_error(error: &AnyError) -> Option<&dyn DatabaseError> {
    let boxed = || error.downcast_ref::<Box<dyn DatabaseError>>().map(|boxed| &**boxed);
    error.downcast_ref().and_then(sqlx::Error::as_database_error).or_else(boxed)
}

/// The fix for an error that looks like an outage, but does not pass by itself.
fn permanent_fix(error: &sqlx::Error) -> Option<&'static str> {
    let text = error.to_string();
    if text.contains("unsupported startup parameter") {
        Some("; add it to `ignore_startup_parameters` in the pooler's configuration")
    } else if text.contains("invalid peer certificate") {
        Some("; set `sslrootcert` in the URL to the server's certificate authority, and check the host name")
    } else if has_sqlite_code(error, &[READ_ONLY_IN_SQLITE]) {
        Some("; make the file and its directory writable")
    } else {
        None
    }
}

/// An error for a database that cannot be used right now. It says nothing about a connection.
pub(crate) fn unavailable(problem: &str) -> sqlx::Error {
    sqlx::Error::Io(io::Error::new(io::ErrorKind::TimedOut, problem))
}

/// Like [`unavailable`], for tables that a newer release has changed.
pub(crate) fn outdated(newer: NewerFormat) -> sqlx::Error {
    sqlx::Error::Io(io::Error::new(io::ErrorKind::TimedOut, newer))
}

/// The text of an error, without the prefix that sqlx puts before those of [`unavailable`].
pub(crate) fn describe(error: &sqlx::Error) -> String {
    match error {
        sqlx::Error::Io(error) if error.kind() == io::ErrorKind::TimedOut => error.to_string(),
        sqlx::Error::Database(database) if database.message() == "query_wait_timeout" => {
            format!("{error}; {POOLER_HINT}")
        }
        _ => error.to_string(),
    }
}

/// The error for the node that asked.
pub(crate) fn store_error(error: sqlx::Error) -> StoreError {
    match (cause(&error), error) {
        (ErrorCause::Refused, error) => StoreError::refused(error),
        (_, sqlx::Error::Io(error)) if error.kind() == io::ErrorKind::TimedOut => {
            error.downcast::<NewerFormat>().map_or_else(StoreError::unavailable, StoreError::from)
        }
        (_, error) => StoreError::unavailable(error),
    }
}
