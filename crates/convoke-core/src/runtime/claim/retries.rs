//! Whether a command whose fingerprint differs from the stored one is a retry all the same.
use std::time::Duration;

use tokio::time::timeout;

use super::{ClaimEnd, ClaimedMessage, Waiter, request_mark::RequestMark};
use crate::{
    backend::store::{StoreError, StoreErrorKind},
    message::MessageKind,
    runtime::shared::AWAY_PAUSE,
    workflow,
};

/// The longest wait for a store to tell a key's fingerprint.
const LOOKUP_MAX: Duration = Duration::from_secs(5);

impl ClaimedMessage<'_> {
    /// Returns the message's mark. A workflow's continuation has it in the fingerprint that it carries.
    pub(super) fn mark(&self) -> RequestMark {
        let envelope = &self.incoming.envelope;
        let is_continued = || workflow::first_run(envelope, 0).0 != envelope.id();
        if envelope.headers.is_empty() || !self.is_command() || is_continued() {
            return RequestMark::default();
        }
        self.server.node.request_mark(envelope)
    }

    pub(super) fn is_command(&self) -> bool {
        self.server.endpoint.info.kind == MessageKind::Command
    }

    /// Returns the stored fingerprint if it differs only in the caller's roles.
    ///
    /// The handler's own checks do not run for a stored reply, so a caller who has lost a role does not get it. A job has no reply.
    pub(super) async fn with_first_roles<T>(&self, mark: &RequestMark) -> Result<u128, ClaimEnd<T>> {
        let (node, endpoint) = (&self.server.node, &self.server.endpoint);
        let stored = self.stored_fingerprint().await?.ok_or(ClaimEnd::KeyReused)?;
        let others =
            endpoint.other_fingerprints(self.fingerprint, self.body, self.incoming, &node.config.limits);
        let first =
            [self.fingerprint].into_iter().chain(others).find_map(|own| mark.first_roles(own, stored));
        match first {
            None => Err(ClaimEnd::KeyReused),
            Some(first) if matches!(self.waiter, Waiter::Caller(_)) && !mark.has_roles(first) => {
                Err(ClaimEnd::LostRole)
            }
            Some(_) => Ok(stored),
        }
    }

    /// A stream waits for an unavailable store, as it does for a claim.
    async fn stored_fingerprint<T>(&self) -> Result<Option<u128>, ClaimEnd<T>> {
        let node = &self.server.node;
        loop {
            let stored = timeout(LOOKUP_MAX, node.stores.idempotency.fingerprint(self.key)).await;
            match (stored.unwrap_or_else(|late| Err(StoreError::unavailable(late))), self.waiter) {
                (Err(error), Waiter::Stream) if error.kind() == StoreErrorKind::Unavailable => {}
                (stored, _) => return stored.map_err(ClaimEnd::Unchecked),
            }
            node.pause(AWAY_PAUSE).await;
            if node.is_stopping() {
                return Err(ClaimEnd::Interrupted);
            }
        }
    }
}
