//! Describes failing handlers and their waiting messages for a node's health.
use std::time::{Duration, SystemTime};

use jiff::Timestamp;

use super::CircuitStatus;
use crate::{
    message::MessageKind,
    runtime::{
        dispatch::HandlerEndpoint,
        node::NodeInner,
        problems::{Dependency, ProblemCode, Subject},
    },
};

/// Returns the entries of the handlers that are retrying, or whose messages will not wait much longer.
pub(crate) fn handler_problems(node: &NodeInner) -> Vec<Dependency> {
    let mut found = Vec::new();
    for endpoint in node.activity.handlers.iter().filter(|endpoint| endpoint.circuit.is_engaged()) {
        let (status, subject) = (endpoint.circuit.status(), Subject::Handler(endpoint.info.title.clone()));
        let problems = failure(endpoint, &status).into_iter().chain(expiry(node, endpoint, &status));
        found.extend(problems.map(|(code, text)| subject.clone().problem(code, text)));
    }
    found
}

fn failure(endpoint: &HandlerEndpoint, status: &CircuitStatus) -> Option<(ProblemCode, String)> {
    let (error, waiting) = (status.last_error.as_ref()?, status.waiting);
    if let Some(since) = status.failing_since.map(timestamp) {
        let text = format!(
            "it has been failing since {since}; messages waiting on this node: {waiting}; last error: {error}"
        );
        return Some((ProblemCode::HandlerFailing, text));
    }
    let state = endpoint.circuit.state.lock();
    let message = state.last_failed()?;
    let text = format!("it failed on {} and is being retried: {}", message.shown, message.error);
    Some((ProblemCode::HandlerRetrying, text))
}

/// Warns when half of the time has passed that a message can wait.
fn expiry(
    node: &NodeInner,
    endpoint: &HandlerEndpoint,
    status: &CircuitStatus,
) -> Option<(ProblemCode, String)> {
    let (state, patience) = (endpoint.circuit.state.lock(), node.config.patience);
    let failing = || state.failing.values();
    let in_stream = || {
        let is_held = status.paused.is_some() || status.failing_since.is_some();
        let kept = node
            .transport
            .event_retention()
            .filter(|_| is_held && endpoint.info.kind == MessageKind::Event)?;
        let oldest = failing().filter_map(|message| message.stored).chain(state.oldest_paused).min()?;
        let left = second_half(kept, oldest.elapsed().ok()?)?;
        Some(format!(
            "its waiting events start to expire from the stream in {left:#}; raise `nats.events.max_age`"
        ))
    };
    let in_patience = || {
        status.failing_since?;
        let left = second_half(patience, failing().map(|message| message.failing_for).max()?)?;
        Some(format!(
            "its failing messages start to become dead letters in {left:#}, when they reach `patience`"
        ))
    };
    Some((ProblemCode::HandlerBacklogExpiring, in_stream().or_else(in_patience)?))
}

/// Returns the whole minutes that are left of `limit`, once half of it is used.
fn second_half(limit: Duration, used: Duration) -> Option<jiff::SignedDuration> {
    let left = Duration::from_mins(limit.saturating_sub(used).as_secs() / 60);
    left.try_into().ok().filter(|_| !limit.is_zero() && used >= limit / 2)
}

fn timestamp(time: SystemTime) -> String {
    Timestamp::try_from(time).unwrap_or_default().strftime("%FT%TZ").to_string()
}
