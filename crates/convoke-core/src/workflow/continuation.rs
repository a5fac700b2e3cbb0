//! The copies of its command that make a suspended workflow run again.
//!
//! A copy has a new ID and the original's idempotency key, so all runs share one claim. Its headers tell the run why it was
//! started.
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    backend::transport::{Outgoing, PARTITION_UNKEYED, TransportError},
    message::{MessageKind, envelope::Envelope, outcome::Fault},
    runtime::{context::Context, node::NodeInner},
};

/// The deadline of one call to the broker.
pub(super) const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The ID and the fingerprint of the original command.
pub(super) const FIRST_RUN: &str = "convoke-first-run";
/// Names the wait whose timeout has passed. An awaited event may still be in the stream, unhandled.
pub(super) const TIME_IS_UP: &str = "convoke-time-is-up";
/// Names the wait for which no event was stored in time.
pub(super) const NO_EVENT_CAME: &str = "convoke-no-event-came";
/// When the job first found a dependency unavailable or postponed itself and, after a space, when this copy is due. Both
/// are in Unix milliseconds. The copy of a failed job has a third word, which earlier releases ignore.
pub(super) const UNAVAILABLE_SINCE: &str = "convoke-unavailable-since";

/// Returns the message ID and the fingerprint under which a message is claimed.
///
/// A continuation uses those of the original command, whose type may have had other fields then.
pub(crate) fn first_run(envelope: &Envelope, fingerprint: u128) -> (Uuid, u128) {
    let original = || {
        let (id, fingerprint) = envelope.headers.get(FIRST_RUN)?.split_once(' ')?;
        Some((id.parse().ok()?, u128::from_str_radix(fingerprint, 16).ok()?))
    };
    original().unwrap_or_else(|| (envelope.id(), fingerprint))
}

/// Returns `true` if a delayed command is the timeout of a wait.
pub(crate) fn is_wait_timer(envelope: &Envelope) -> bool {
    envelope.headers.get(TIME_IS_UP).is_some() && envelope.headers.get(UNAVAILABLE_SINCE).is_none()
}

/// Stores a continuation, which is delivered after `delay` or immediately.
pub(super) async fn enqueue(
    node: &NodeInner,
    command: Outgoing,
    delay: Option<Duration>,
) -> Result<(), TransportError> {
    let due = delay.map(|delay| node.transport.now() + delay);
    node.transport.enqueue(command, due, Instant::now() + BROKER_TIMEOUT).await.map(drop)
}

impl Context {
    /// Returns `true` if this run was started by a continuation.
    pub(super) fn is_continued(&self) -> bool {
        self.header(FIRST_RUN).is_some()
    }

    /// Copies the command that is being handled, with a new ID and optionally one more header.
    pub(super) fn continuation(&self, id: Uuid, header: Option<(&str, &str)>) -> Result<Outgoing, Fault> {
        let (Some(incoming), Some(fingerprint)) = (self.incoming(), self.steps().job_fingerprint) else {
            return Err(Fault::poison("only an enqueued command can be suspended"));
        };
        let mut envelope = incoming.envelope.clone();
        envelope.idempotency_key.get_or_insert_with(|| incoming.envelope.id().to_string().into());
        envelope.set_id(id);
        envelope.headers = Default::default();
        let kept = incoming.envelope.headers.iter().filter(|(name, _)| *name != UNAVAILABLE_SINCE);
        let first_run = format!("{} {fingerprint:x}", self.id());
        for (name, value) in kept.chain([(FIRST_RUN, &*first_run)]).chain(header) {
            envelope.headers.insert(name, value).map_err(Fault::new)?;
        }
        self.note_stored_steps(&mut envelope);
        let (kind, partition) = (MessageKind::Command, PARTITION_UNKEYED);
        Ok(Outgoing { name: self.name(), kind, partition, payload: incoming.payload.clone(), envelope })
    }
}
