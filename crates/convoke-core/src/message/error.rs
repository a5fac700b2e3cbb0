use serde::{Deserialize, Serialize};

use crate::message::{Invalid, denied::Denied, error_texts::UNDECODABLE, outcome::Fault};

/// The error returned to the caller of a command or query.
///
/// Check [`executed`](Self::executed) before you retry. It reports whether the handler ran in any of the
/// call's attempts.
///
/// ```
/// use convoke_core::{Executed, Rejection, SendError};
///
/// fn advice(error: &SendError<Rejection>) -> &'static str {
///     match (error.rejected(), error.executed()) {
///         (Some(_), _) => "show the rejection to the user",
///         (None, Executed::No) => "the handler did not run, so a retry is safe",
///         (None, _) => "retry only with the same idempotency key",
///     }
/// }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SendError<E> {
    /// The handler ran and rejected the request.
    #[error("rejected: {0}")]
    Rejected(E),
    /// The message failed validation. The handler did not run.
    #[error("{0}")]
    Invalid(Invalid),
    /// The receiver could not decode the message. The handler did not run.
    #[error("{UNDECODABLE}: {0}")]
    Undecodable(String),
    /// The idempotency key was already used with a different payload. The handler did not run.
    #[error("the idempotency key was used with another payload")]
    KeyReused,
    /// An earlier request with this key was still running at the deadline.
    #[error("still in progress")]
    InProgress,
    /// No node handles this message. The handler did not run.
    #[error("no handler")]
    NoHandler,
    /// The node is overloaded. The handler did not run.
    #[error("overloaded")]
    Overloaded,
    /// No node was ready, or the read model is being built, lacks events or was not fresh in time. The handler did not run.
    #[error("not ready: the node is unhealthy, or its read model is incomplete or behind")]
    NotReady,
    /// Only the leader handles this message, and this node is not the leader. The handler did not run.
    #[error("not the leader{}", .leader.as_ref().map(|l| format!(", ask {l}")).unwrap_or_default())]
    NotLeader {
        /// The leader's address, if it is known.
        leader: Option<String>,
    },
    /// A required store or broker is unavailable, or the handler is paused. The handler did not run.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The connection was lost before the reply arrived. The handler may have run.
    #[error("connection lost while waiting for the reply")]
    Disconnected,
    /// No reply arrived before the deadline. The handler may have run.
    #[error("no reply in time")]
    TimedOut,
    /// The handler ran and failed.
    #[error("the handler failed: {0}")]
    Faulted(String),
    /// An attempt lost its claim or conflicted, and the next one could not start for this reason. The handler may have run.
    #[error("an attempt was interrupted, and the next one could not start: {0}")]
    Interrupted(String),
    /// The caller is unknown, or may not do this. The request changed nothing.
    #[error("denied: {0}")]
    Denied(#[source] Denied),
}

/// An error and what caused it as one text. An outer error often repeats the inner one's words: they are told once.
pub(crate) fn joined(chain: &[String]) -> String {
    let mut text = String::new();
    for error in chain {
        if !text.ends_with(error.as_str()) {
            text.push_str(if text.is_empty() { "" } else { ": " });
            text.push_str(error);
        }
    }
    text
}

/// Whether the handler ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Executed {
    /// The handler ran to completion.
    Yes,
    /// The handler did not run, so it is safe to retry.
    No,
    /// The handler may have run, or may still run.
    Unknown,
    /// The handler is still running.
    Running,
}

impl<E> SendError<E> {
    /// Returns the rejection, if this is one.
    pub fn rejected(&self) -> Option<&E> {
        if let Self::Rejected(err) = self { Some(err) } else { None }
    }

    /// Returns whether the handler ran.
    pub fn executed(&self) -> Executed {
        match self {
            Self::Rejected(_) | Self::Faulted(_) => Executed::Yes,
            Self::InProgress => Executed::Running,
            Self::Disconnected | Self::Interrupted(_) | Self::TimedOut => Executed::Unknown,
            Self::Denied(_)
            | Self::Invalid(_)
            | Self::Undecodable(_)
            | Self::KeyReused
            | Self::NoHandler
            | Self::Overloaded
            | Self::NotReady
            | Self::NotLeader { .. }
            | Self::Unavailable(_) => Executed::No,
        }
    }
}

impl<E> From<DeliveryError> for SendError<E> {
    fn from(failed: DeliveryError) -> Self {
        match failed {
            DeliveryError::Invalid(invalid) => Self::Invalid(invalid),
            DeliveryError::Undecodable(text) => Self::Undecodable(text),
            DeliveryError::Denied(denied) => Self::Denied(denied),
            DeliveryError::KeyReused => Self::KeyReused,
            DeliveryError::InProgress => Self::InProgress,
            DeliveryError::NoHandler => Self::NoHandler,
            DeliveryError::Overloaded => Self::Overloaded,
            DeliveryError::NotReady => Self::NotReady,
            DeliveryError::NotLeader { leader } => Self::NotLeader { leader },
            DeliveryError::Unavailable(text) => Self::Unavailable(text),
            DeliveryError::Disconnected => Self::Disconnected,
            DeliveryError::Interrupted(cause) => Self::Interrupted(cause),
            DeliveryError::TimedOut => Self::TimedOut,
            DeliveryError::Faulted(fault) => Self::Faulted(fault.to_string()),
        }
    }
}

/// The error of a delivery that produced neither a reply nor a rejection. Behaviours receive and return it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeliveryError {
    /// The message failed validation.
    #[error("{0}")]
    Invalid(Invalid),
    /// The message could not be decoded.
    #[error("{UNDECODABLE}: {0}")]
    Undecodable(String),
    /// The idempotency key was already used with a different payload.
    #[error("the idempotency key was used with another payload")]
    KeyReused,
    /// An earlier attempt with this key is still running.
    #[error("still in progress")]
    InProgress,
    /// No node handles this message.
    #[error("no handler")]
    NoHandler,
    /// This node is overloaded.
    #[error("overloaded")]
    Overloaded,
    /// This node is not ready, or the read model is being built, lacks events or was not fresh in time.
    #[error("not ready: the node is unhealthy, or its read model is incomplete or behind")]
    NotReady,
    /// This node is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader's address, if it is known.
        leader: Option<String>,
    },
    /// A required store or broker is unavailable, or the handler is paused.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The connection was lost before the reply arrived.
    #[error("connection lost while waiting for the reply")]
    Disconnected,
    /// The deadline passed.
    #[error("no reply in time")]
    TimedOut,
    /// The handler, or a behaviour, failed.
    #[error("the handler failed: {0}")]
    Faulted(Fault),
    /// An attempt lost its claim or conflicted, and the next one could not start for this reason.
    #[error("an attempt was interrupted, and the next one could not start: {0}")]
    Interrupted(String),
    /// The caller is unknown, or may not do this.
    #[error("denied: {0}")]
    Denied(Denied),
}

impl From<Denied> for DeliveryError {
    fn from(denied: Denied) -> Self {
        Self::Denied(denied)
    }
}

impl DeliveryError {
    /// The end of a handler that returned this fault. The denial of a nested call stays a fault, because this handler has run.
    pub(crate) fn of_handler(fault: Fault) -> Self {
        match fault.source().downcast_ref::<Denied>() {
            Some(denied) => Self::Denied(denied.clone()),
            None => Self::Faulted(fault.poisoned_if_denied()),
        }
    }

    /// Creates a fault from the error that caused it.
    pub fn fault(source: impl Into<crate::BoxError>) -> Self {
        Self::Faulted(Fault::new(source))
    }

    /// Returns whether the handler ran.
    pub fn executed(&self) -> Executed {
        match self {
            Self::Faulted(_) => Executed::Yes,
            Self::InProgress => Executed::Running,
            Self::Disconnected | Self::Interrupted(_) | Self::TimedOut => Executed::Unknown,
            Self::Denied(_)
            | Self::Invalid(_)
            | Self::Undecodable(_)
            | Self::KeyReused
            | Self::NoHandler
            | Self::Overloaded
            | Self::NotReady
            | Self::NotLeader { .. }
            | Self::Unavailable(_) => Executed::No,
        }
    }

    /// The end of a request after this number of attempts. If the only one could not start, the caller can safely retry.
    pub(crate) fn after_attempts(self, attempts: u32) -> Self {
        match self {
            Self::Faulted(fault) if attempts == 1 && fault.is_unstarted() => {
                Self::Unavailable(fault.to_string())
            }
            failed => failed,
        }
    }

    /// The end of a request whose earlier run may have done something: "nothing ran" is true of the last one only.
    pub(crate) fn after_a_run(self) -> Self {
        if self.executed() == Executed::No { Self::Interrupted(self.to_string()) } else { self }
    }

    /// Converts the error to its wire form, which has a code and a description.
    pub fn to_wire(&self) -> WireFailure {
        let (code, detail) = match self {
            Self::Invalid(invalid) => return WireFailure::invalid(invalid),
            Self::Denied(denied) => return denied.to_wire(),
            Self::Undecodable(text) => ("undecodable", text.clone()),
            Self::KeyReused => ("key-reused", String::new()),
            Self::InProgress => ("in-progress", String::new()),
            Self::NoHandler => ("no-handler", String::new()),
            Self::Overloaded => ("overloaded", String::new()),
            Self::NotReady => ("not-ready", String::new()),
            Self::NotLeader { leader } => ("not-leader", leader.clone().unwrap_or_default()),
            Self::Unavailable(text) => ("unavailable", text.clone()),
            Self::Disconnected => ("disconnected", String::new()),
            // Callers of earlier releases retry this code, and would take a new one for a fault.
            Self::Interrupted(cause) => ("disconnected", cause.clone()),
            Self::TimedOut => ("timed-out", String::new()),
            Self::Faulted(fault) => ("faulted", fault.to_string()),
        };
        WireFailure { code: code.to_owned(), detail, violations: Invalid::default() }
    }

    /// Converts the wire form back to an error. An unknown code becomes a fault, because the handler may have
    /// run.
    pub fn from_wire(wire: WireFailure) -> Self {
        match wire.code.as_str() {
            "invalid" => Denied::from_wire(&wire).map_or(Self::Invalid(wire.violations), Self::Denied),
            "undecodable" => Self::Undecodable(wire.detail),
            "key-reused" => Self::KeyReused,
            "in-progress" => Self::InProgress,
            "no-handler" => Self::NoHandler,
            "overloaded" => Self::Overloaded,
            "not-ready" => Self::NotReady,
            "not-leader" => Self::NotLeader { leader: (!wire.detail.is_empty()).then_some(wire.detail) },
            "unavailable" => Self::Unavailable(wire.detail),
            "disconnected" if wire.detail.is_empty() => Self::Disconnected,
            "disconnected" => Self::Interrupted(wire.detail),
            "timed-out" => Self::TimedOut,
            _ => Self::fault(wire.detail),
        }
    }
}

/// The wire form of a [`DeliveryError`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireFailure {
    /// The error code, such as `overloaded`.
    pub code: String,
    /// A human-readable description.
    #[serde(default)]
    pub detail: String,
    /// The violations, if the code is `invalid`.
    #[serde(default)]
    pub violations: Invalid,
}

impl WireFailure {
    fn invalid(invalid: &Invalid) -> Self {
        Self { code: "invalid".to_owned(), detail: String::new(), violations: invalid.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::outcome::Never;

    #[test]
    fn each_failure_travels_and_says_whether_it_ran() {
        let all = [
            (DeliveryError::Invalid(Invalid::field("a", "b")), Executed::No),
            (DeliveryError::Undecodable("x".into()), Executed::No),
            (Denied::forbidden("x").into(), Executed::No),
            (Denied::unauthenticated("x").into(), Executed::No),
            (DeliveryError::KeyReused, Executed::No),
            (DeliveryError::InProgress, Executed::Running),
            (DeliveryError::NoHandler, Executed::No),
            (DeliveryError::Overloaded, Executed::No),
            (DeliveryError::NotReady, Executed::No),
            (DeliveryError::NotLeader { leader: Some("n1".into()) }, Executed::No),
            (DeliveryError::Unavailable("redis".into()), Executed::No),
            (DeliveryError::Disconnected, Executed::Unknown),
            (DeliveryError::Interrupted("overloaded".into()), Executed::Unknown),
            (DeliveryError::TimedOut, Executed::Unknown),
            (DeliveryError::fault("boom"), Executed::Yes),
        ];
        for (failed, executed) in all {
            let wire = failed.to_wire();
            let back = DeliveryError::from_wire(wire.clone());
            assert_eq!(back.to_wire(), wire);
            assert_eq!(back.executed(), executed, "{}", wire.code);
            assert_eq!(SendError::<Never>::from(back).executed(), executed, "{}", wire.code);
        }
    }
}
