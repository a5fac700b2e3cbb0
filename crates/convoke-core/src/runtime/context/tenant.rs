use std::sync::LazyLock;

use tracing::warn;

use super::Context;
use crate::{
    backend::transport::Outgoing,
    base::log_limit::LogLimit,
    message::{Invalid, MessageKind, outcome::Fault},
    runtime::{node::NodeInner, staging::StagedMessages},
};

/// Projected events that were published without a tenant.
static WITHOUT_TENANT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

impl Context {
    /// Returns the tenant of this message. See [`App::tenant`](crate::App::tenant).
    ///
    /// Commands and queries always have one, because they are rejected otherwise.
    ///
    /// # Errors
    /// Returns a fault that is not retried if the app has no tenants, or for an event or a tick without one.
    pub fn tenant(&self) -> Result<&str, Fault> {
        let tenant = self.node_inner().required_tenant(|name| self.header(name)).map_err(Fault::poison)?;
        tenant.ok_or_else(|| Fault::poison("the app has no tenants: add `.tenant(\"tenant\")` to the app"))
    }

    pub(crate) fn tenant_if_any(&self) -> Option<&str> {
        self.node_inner().tenant_of(self.envelope()?)
    }
}

impl NodeInner {
    /// Rejects an event without a tenant in edition 2027, because it would stop a projection for all tenants.
    #[inline]
    pub(crate) fn check_event_tenant(&self, event: &Outgoing) -> Result<(), Invalid> {
        match self.required_tenant(|name| event.envelope.headers.get(name)) {
            Err(invalid) if self.config.edition.is_2027() => return Err(invalid),
            Err(_) if self.projections.apply(event.name) => {
                if let Some(events) = WITHOUT_TENANT.count() {
                    warn!(
                        event = event.name,
                        events, "an event has no tenant, and stops any projection that needs one"
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Takes the reason why staged messages cannot leave. Only now are their headers complete.
    pub(crate) fn problem_of(&self, staged: &mut StagedMessages) -> Option<String> {
        if self.tenant_header.is_none() {
            return staged.problem.take();
        }
        let messages = staged.messages.iter().map(|item| &item.message);
        let mut events = messages.filter(|message| message.kind == MessageKind::Event);
        if let Some((name, invalid)) =
            events.find_map(|event| Some((event.name, self.check_event_tenant(event).err()?)))
        {
            staged.refuse(name, &invalid);
        }
        staged.problem.take()
    }
}
