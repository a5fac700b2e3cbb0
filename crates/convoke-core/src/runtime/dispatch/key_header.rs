//! An `Idempotency-Key` that is empty, or on a command that is not idempotent.
//!
//! Without the edition, the header is ignored with a warning, because such commands have always run.
use std::sync::LazyLock;

use tracing::warn;

use super::HandlerEndpoint;
use crate::{
    base::log_limit::LogLimit,
    message::{Invalid, envelope::Envelope, error::DeliveryError},
    runtime::node::NodeInner,
};

static IGNORED_KEYS: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

impl HandlerEndpoint {
    /// Rejects a sent command whose header has no effect, as an HTTP route does.
    pub(super) fn check_key_header(
        &self,
        node: &NodeInner,
        envelope: &Envelope,
    ) -> Result<(), DeliveryError> {
        let Some(problem) = key_problem(self.info.idempotent, envelope) else { return Ok(()) };
        if node.config.edition.is_2027() {
            return Err(DeliveryError::Invalid(Invalid::field("header Idempotency-Key", problem)));
        }
        self.warn_of_ignored_key(problem);
        Ok(())
    }

    /// Removes the key of a job whose header is ignored. In the edition, every job takes a key.
    pub(crate) fn drop_ignored_key(&self, node: &NodeInner, envelope: &mut Envelope) {
        if let Some(problem) = key_problem(self.info.idempotent || node.config.edition.is_2027(), envelope) {
            envelope.idempotency_key = None;
            self.warn_of_ignored_key(problem);
        }
    }

    fn warn_of_ignored_key(&self, problem: &str) {
        if let Some(requests) = IGNORED_KEYS.count() {
            warn!(
                name = self.info.name,
                requests, problem, "ignoring `Idempotency-Key`, so a retry runs again"
            );
        }
    }
}

fn key_problem(takes_key: bool, envelope: &Envelope) -> Option<&'static str> {
    if !takes_key {
        return Some("the command is not idempotent; remove the header, or mark the command `idempotent`");
    }
    envelope.idempotency_key.is_none().then_some("the key is empty")
}
