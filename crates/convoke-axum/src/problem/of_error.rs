//! The table of errors: what became of a message, as a status and a body.

use convoke_core::{DeliveryError, Denied, Executed, Invalid, Never, Problem, SendError};
use http::{HeaderValue, StatusCode, header::WWW_AUTHENTICATE};

use super::ProblemDetails;

/// Seconds after which a node that could not serve may be asked again: about the time a failover takes.
const RETRY_AFTER_SECONDS: u64 = 1;

impl<E: Problem> From<&SendError<E>> for ProblemDetails {
    fn from(error: &SendError<E>) -> Self {
        match error {
            SendError::Rejected(refusal) => Self::refusal(refusal),
            other => of(other).executed(other.executed()),
        }
    }
}

impl<E: Problem> From<SendError<E>> for ProblemDetails {
    fn from(error: SendError<E>) -> Self {
        Self::from(&error)
    }
}

impl From<&Invalid> for ProblemDetails {
    fn from(invalid: &Invalid) -> Self {
        Self::from(&SendError::<Never>::Invalid(invalid.clone()))
    }
}

impl From<DeliveryError> for ProblemDetails {
    fn from(failed: DeliveryError) -> Self {
        Self::from(&SendError::<Never>::from(failed))
    }
}

impl From<Denied> for ProblemDetails {
    fn from(denied: Denied) -> Self {
        let problem = Self::refusal(&denied).executed(Executed::No);
        match denied.status() {
            StatusCode::UNAUTHORIZED => problem.header(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")),
            _ => problem,
        }
    }
}

fn of<E>(error: &SendError<E>) -> ProblemDetails {
    match error {
        SendError::Invalid(invalid) => of_invalid(invalid),
        SendError::Denied(denied) => denied.clone().into(),
        SendError::Undecodable(text) => {
            named(StatusCode::BAD_REQUEST, "undecodable", "The message could not be read", text)
        }
        SendError::KeyReused => named(
            StatusCode::UNPROCESSABLE_ENTITY,
            "key-reused",
            "The idempotency key was used before",
            "this Idempotency-Key was used with another payload: use a new key for a new request",
        ),
        SendError::InProgress => named(
            StatusCode::CONFLICT,
            "in-progress",
            "Still in progress",
            "an earlier request with this Idempotency-Key is still in progress; retry to get its result",
        )
        .retry_after(RETRY_AFTER_SECONDS),
        SendError::NoHandler => {
            away("no-handler", "No handler", "no node with a handler for this message is reachable")
        }
        SendError::Overloaded => away("overloaded", "Overloaded", "too many requests are waiting"),
        SendError::NotReady => away(
            "not-ready",
            "Not ready",
            "the node is unhealthy, or its read model is incomplete, is being built or is behind, and no other node is available",
        ),
        SendError::NotLeader { leader } => away(
            "not-leader",
            "Not the leader",
            "only the leader handles this request, and this node is not the leader",
        )
        .leader(leader.as_deref()),
        SendError::Unavailable(_) => {
            away("unavailable", "Unavailable", "the operation is paused, or a dependency is unavailable")
        }
        SendError::Disconnected => named(
            StatusCode::BAD_GATEWAY,
            "disconnected",
            "Connection lost",
            "the connection to the handling node was lost; the request may have been executed",
        ),
        SendError::Interrupted(_) => named(
            StatusCode::BAD_GATEWAY,
            "disconnected",
            "Interrupted",
            "the store was too slow or unavailable, or the node is overloaded; the request may have been executed",
        ),
        SendError::TimedOut => named(
            StatusCode::GATEWAY_TIMEOUT,
            "timed-out",
            "Timed out",
            "the request timed out; it may have been executed",
        ),
        // A fault's text is for those who run the service: it may name tables, hosts and files.
        _ => named(
            StatusCode::INTERNAL_SERVER_ERROR,
            "faulted",
            "The handler failed",
            "the request failed during execution",
        ),
    }
}

fn of_invalid(invalid: &Invalid) -> ProblemDetails {
    // A message names another tenant than its caller's.
    if let [violation] = &*invalid.violations
        && violation.field == "convoke-caller"
    {
        return Denied::forbidden(&violation.message).into();
    }
    let problem = named(StatusCode::BAD_REQUEST, "invalid", "The message is not valid", &invalid.to_string());
    invalid.violations.iter().cloned().fold(problem, ProblemDetails::field)
}

/// Nothing ran, and another node or a later time may do.
fn away(code: &str, title: &str, detail: &str) -> ProblemDetails {
    let detail = format!("{detail}; the request was not executed");
    named(StatusCode::SERVICE_UNAVAILABLE, code, title, &detail)
        .executed(Executed::No)
        .retry_after(RETRY_AFTER_SECONDS)
}

fn named(status: StatusCode, code: &str, title: &str, detail: &str) -> ProblemDetails {
    ProblemDetails::new(status, detail).code(code).title(title)
}
