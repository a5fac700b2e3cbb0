//! The error of a transport, and what it means to a caller.
use std::fmt;

use crate::{
    BoxError,
    message::{Invalid, error::DeliveryError, start_error::Error},
};

/// A transport operation failed.
#[derive(Debug)]
pub struct TransportError {
    kind: TransportErrorKind,
    source: Option<BoxError>,
}

/// The kind of a [`TransportError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransportErrorKind {
    /// No node serves the subject. The message was not delivered.
    NoHandler,
    /// The broker is unavailable. The message was not delivered.
    Unavailable,
    /// The connection was lost after the message was written. It may have been delivered.
    Disconnected,
    /// No response arrived in time. The message may have been delivered.
    TimedOut,
    /// The message exceeds the transport's size limit. It was not delivered.
    TooLarge,
    /// A permanent configuration error, such as bad credentials, versions, names or limits.
    Refused,
    /// The dead letter of an unreadable message was not stored, because the remaining room is reserved for handlers.
    NoRoom,
}

impl TransportError {
    /// Creates an error of this kind from a string or an underlying error.
    pub fn new(kind: TransportErrorKind, source: impl Into<BoxError>) -> Self {
        Self { kind, source: Some(source.into()) }
    }
    /// Returns the kind of this error.
    pub fn kind(&self) -> TransportErrorKind {
        self.kind
    }
    /// Returns `true` if the message could not be encoded.
    pub(crate) fn is_unencodable(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.is::<crate::message::codec::CodecError>())
    }
}

impl From<TransportErrorKind> for TransportError {
    fn from(kind: TransportErrorKind) -> Self {
        Self { kind, source: None }
    }
}

impl fmt::Display for TransportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (TransportErrorKind::Refused, Some(source)) = (self.kind, &self.source) {
            return source.fmt(f); // it is a whole sentence for the operator
        }
        f.write_str(match self.kind {
            TransportErrorKind::NoHandler => "no handler",
            TransportErrorKind::Unavailable => "broker unavailable",
            TransportErrorKind::Disconnected => "connection lost while waiting",
            TransportErrorKind::TimedOut => "no reply in time",
            TransportErrorKind::TooLarge => "message too large",
            TransportErrorKind::Refused => "refused",
            TransportErrorKind::NoRoom => "no room",
        })?;
        self.source.as_ref().map_or(Ok(()), |source| write!(f, ": {source}"))
    }
}

impl std::error::Error for TransportError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|source| &**source as _)
    }
}

impl From<TransportError> for DeliveryError {
    fn from(error: TransportError) -> Self {
        match error.kind() {
            TransportErrorKind::NoHandler => Self::NoHandler,
            TransportErrorKind::Disconnected => Self::Disconnected,
            TransportErrorKind::TimedOut => Self::TimedOut,
            TransportErrorKind::TooLarge => Self::Invalid(Invalid::field("", error.to_string())),
            TransportErrorKind::Refused if error.is_unencodable() => {
                Self::Invalid(Invalid::field("", error.to_string()))
            }
            TransportErrorKind::Unavailable | TransportErrorKind::Refused | TransportErrorKind::NoRoom => {
                Self::Unavailable(error.to_string())
            }
        }
    }
}

impl From<TransportError> for Error {
    fn from(error: TransportError) -> Self {
        Self::start(error.to_string())
    }
}
