//! Messages that a handler stages: they leave with its outcome.
use std::{fmt, sync::Weak};

use uuid::Uuid;

use super::{Context, OutcomeRecord};
use crate::{
    backend::{store::ClaimKey, transport::Outgoing},
    message::{Invalid, Message, envelope::Envelope},
    runtime::staging::{StagedDue, StagedItem},
    workflow::OpenTransaction,
};

/// The most messages that one attempt may stage, unless `outbox_max` is higher.
const STAGED_MAX: usize = 100_000;

/// A staged message, to which you can add options. The message is committed even if you ignore this value.
pub struct StagedMessage<'a> {
    cx: &'a Context,
    /// The place of the message among the staged. It is free when the message was refused.
    place: usize,
}

impl StagedMessage<'_> {
    /// Returns the message's ID, which is the same in every attempt.
    ///
    /// To cancel a delayed command before it is due, pass this ID to
    /// [`Mediator::cancel`](crate::Mediator::cancel).
    pub fn id(&self) -> Uuid {
        let staged = self.cx.staged().messages.get(self.place).map(|staged| staged.message.envelope.id());
        staged.unwrap_or_else(|| self.cx.staged_id(self.place))
    }

    /// Adds a header, which handlers read with `cx.header(name)`. An invalid header turns the attempt into a
    /// fault.
    pub fn header(self, name: impl AsRef<str>, value: impl AsRef<str>) -> Self {
        self.change(|StagedItem { message, .. }| message.envelope.add_header(name.as_ref(), value.as_ref()))
    }

    /// Sets the idempotency key: 1 to 255 visible ASCII characters. Default: the message's ID.
    ///
    /// Sent and enqueued commands share their keys. An event's key determines its ID, as with
    /// [`Publish::idempotency_key`](crate::request::Publish::idempotency_key).
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        self.change(|StagedItem { message, .. }| message.envelope.set_key(Some(key.into())))
    }

    fn change(self, change: impl FnOnce(&mut StagedItem) -> Result<(), Invalid>) -> Self {
        let mut staging = self.cx.staged();
        if let Some(staged) = staging.messages.get_mut(self.place) {
            let name = staged.message.name;
            match change(staged) {
                // After every change, because the key and the tenant can be set in either order.
                Ok(()) => staged.message.derive_event_id(self.cx.at.node.tenant_header.as_deref()),
                Err(invalid) => staging.refuse(name, &invalid),
            }
        }
        drop(staging);
        self
    }
}

impl fmt::Debug for StagedMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StagedMessage").field("place", &self.place).finish_non_exhaustive()
    }
}

impl Context {
    /// Returns `true` if no caller waits for this attempt. Stores serve such work after sent commands and queries.
    #[doc(hidden)]
    pub fn is_background(&self) -> bool {
        self.is_stored()
    }

    /// Returns the claim that is completed together with the staged messages and writes.
    #[doc(hidden)]
    pub fn claim_key(&self) -> Option<&ClaimKey> {
        match &self.place {
            OutcomeRecord::Claim(key) => Some(key),
            _ => None,
        }
    }

    /// Extends the handler's timeout by the time that it has waited for a connection.
    #[doc(hidden)]
    pub fn discount_wait(&self, waited: std::time::Duration) {
        self.until.discount(waited);
    }

    /// Declares which errors of this attempt mean that the store is unavailable. They do not use up an attempt.
    #[doc(hidden)]
    pub fn recognize_outages(&self, is_outage: fn(&(dyn std::error::Error + 'static)) -> bool) {
        self.staged().is_outage = Some(is_outage);
    }

    /// Lets this attempt's transaction recognize a prepared statement that a migration has outdated. The handler then runs again.
    #[doc(hidden)]
    pub fn recognize_stale_statements(&self, transaction: Weak<dyn OpenTransaction>) {
        self.staged().transaction = Some(transaction);
    }

    pub(super) fn stage<M: Message>(&self, message: M, due: StagedDue) -> StagedMessage<'_> {
        let mut staging = self.staged();
        let place = staging.messages.len();
        if let Some(replay) = self.at.endpoint.info.replay() {
            staging.problem = Some(replay.may_not("publish"));
        } else if place >= STAGED_MAX.max(self.at.node.config.outbox_max) {
            staging.problem.get_or_insert_with(|| {
                format!(
                    "cannot stage more than {place} messages in one attempt: split the work into several commands, or \
                     raise `outbox_max`"
                )
            });
        } else {
            match self.outgoing(message, place) {
                Ok(message) => staging.messages.push(StagedItem { message, due }),
                Err(invalid) => staging.refuse(M::NAME, &invalid),
            }
        }
        StagedMessage { cx: self, place }
    }

    fn outgoing<M: Message>(&self, message: M, place: usize) -> Result<Outgoing, Invalid> {
        let mut envelope = Envelope::caused_by(Some(&self.cause()), &[])?.unwrap_or_default();
        envelope.set_id(self.staged_id(place));
        envelope.cause_name = Some(self.name().into());
        envelope.source = Some(self.node().into());
        Outgoing::of(message, *envelope)
    }

    /// The id of the message at this place among the staged: the same at every repetition.
    fn staged_id(&self, place: usize) -> Uuid {
        match self.staging_step() {
            Some(step) => derived_id(self.step_id(&step), &self.at.node.identity.service, "", place),
            None => self.derived_id(&self.at.endpoint.info.title, place),
        }
    }

    /// The id of something that this service makes of the message: the same at every repetition.
    pub(crate) fn derived_id(&self, name: &str, index: usize) -> Uuid {
        derived_id(self.id(), &self.at.node.identity.service, name, index)
    }
}

/// The id of the `index`th message that a service makes for `cause` under a name, such as that of its handler: the same at every
/// repetition. Another service may have a handler of the same name.
pub(crate) fn derived_id(cause: Uuid, service: &str, name: &str, index: usize) -> Uuid {
    let mut input = Vec::with_capacity(25 + service.len() + name.len());
    input.extend_from_slice(cause.as_bytes());
    input.extend_from_slice(&(index as u64).to_be_bytes());
    input.extend_from_slice(service.as_bytes());
    input.push(b'/'); // no service has one in its name
    input.extend_from_slice(name.as_bytes());
    let hash = xxhash_rust::xxh3::xxh3_128(&input).to_be_bytes();
    // The time of the cause in front, so that ids of events sort by time as well.
    let mut bytes = hash;
    bytes[..6].copy_from_slice(&cause.as_bytes()[..6]);
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staged_ids_repeat_and_differ_by_place_handler_and_service() {
        let cause = Uuid::now_v7();
        let id = |service, handler, place| derived_id(cause, service, handler, place);
        assert_eq!(id("s", "A::a", 0), id("s", "A::a", 0));
        assert_ne!(id("s", "A::a", 0), id("s", "A::a", 1));
        assert_ne!(id("s", "A::a", 0), id("s", "A::b", 0));
        assert_ne!(id("s", "A::a", 0), id("t", "A::a", 0));
        assert_eq!(id("s", "A::a", 0).get_version_num(), 8);
    }
}
