use std::sync::LazyLock;

use tracing::warn;

use super::Context;
use crate::{
    backend::transport::Outgoing,
    base::log_limit::LogLimit,
    message::{Invalid, MessageKind, envelope::Envelope, outcome::Fault},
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
        self.node_inner().handler_tenant(|name| self.header(name))
    }

    pub(crate) fn tenant_if_any(&self) -> Option<&str> {
        self.node_inner().tenant_of(self.envelope()?)
    }
}

impl NodeInner {
    /// Returns the tenant that a handler asks for. `header` looks up a header of its message.
    pub(crate) fn handler_tenant<'a>(
        &self,
        header: impl FnOnce(&str) -> Option<&'a str>,
    ) -> Result<&'a str, Fault> {
        let tenant = self.required_tenant(header).map_err(Fault::poison)?;
        tenant.ok_or_else(|| Fault::poison("the app has no tenants: add `.tenant(\"tenant\")` to the app"))
    }

    /// Rejects an event without a tenant in edition 2027, because it would stop a projection for all tenants. Rejects one for
    /// another tenant than its caller's in any edition, because its handlers would apply the caller's roles there.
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
            Ok(Some(tenant)) => return event.envelope.check_caller(Some(tenant)),
            _ => {}
        }
        Ok(())
    }

    /// Rejects a job for another tenant than its caller's, which would only be dead-lettered.
    pub(crate) fn check_callers_tenant(&self, job: &Envelope) -> Result<(), Invalid> {
        self.tenant_of(job).map_or(Ok(()), |tenant| job.check_caller(Some(tenant)))
    }

    /// Takes the reason why staged messages cannot leave. Only now are their headers complete.
    pub(crate) fn problem_of(&self, staged: &mut StagedMessages) -> Option<String> {
        if self.tenant_header.is_none() {
            return staged.problem.take();
        }
        let check = |message: &Outgoing| match message.kind {
            MessageKind::Event => self.check_event_tenant(message),
            _ => self.check_callers_tenant(&message.envelope),
        };
        let mut messages = staged.messages.iter().map(|item| &item.message);
        if let Some((name, invalid)) =
            messages.find_map(|message| Some((message.name, check(message).err()?)))
        {
            staged.refuse(name, &invalid);
        }
        staged.problem.take()
    }
}
