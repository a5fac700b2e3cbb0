//! An `Idempotency-Key` on a sent command that is not idempotent.
use std::sync::LazyLock;

use tracing::warn;

use crate::{
    base::log_limit::LogLimit,
    message::{Invalid, error::DeliveryError},
    runtime::node::NodeInner,
};

static IGNORED_KEYS: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// Rejects the request, as an HTTP route does. Without the edition it only warns, because such requests have always run.
#[cold]
pub(super) fn check_unusable(node: &NodeInner, name: &str) -> Result<(), DeliveryError> {
    if node.config.edition.is_2027() {
        let problem = format!("`{name}` is not idempotent, so a retry would run it again; remove the header");
        return Err(DeliveryError::Invalid(Invalid::field("header Idempotency-Key", problem)));
    }
    if let Some(requests) = IGNORED_KEYS.count() {
        warn!(
            name,
            requests, "ignoring `Idempotency-Key`, so a retry runs again; mark the command `idempotent`"
        );
    }
    Ok(())
}
