//! Whose jobs, dead letters and history a mediator may see and change.
use super::{Mediator, acting::Acting};
use crate::message::{
    caller::{CALLER_HEADER, Caller},
    envelope::Envelope,
};

/// The messages that a mediator may see.
pub(crate) enum Viewer {
    /// All of them. Only this viewer may act on the service as a whole.
    Operator,
    /// Those with this value in the tenant header.
    Tenant { header: String, tenant: String },
    /// Those that name this caller.
    Caller(Caller),
    /// None, because its tenant or caller is invalid.
    Nobody,
}

impl Viewer {
    pub(crate) fn sees(&self, envelope: &Envelope) -> bool {
        match self {
            Self::Operator => true,
            Self::Tenant { header, tenant } => envelope.headers.get(header) == Some(tenant),
            Self::Caller(own) => matches!(envelope.caller(), Ok(Some(caller)) if caller.is_same(own)),
            Self::Nobody => false,
        }
    }

    pub(crate) fn is_operator(&self) -> bool {
        matches!(self, Self::Operator)
    }

    /// Fails unless it is the operator. `action` continues "failed to", as in `pause a handler`.
    pub(crate) fn check_operator(&self, action: &str) -> Result<(), String> {
        self.is_operator().then_some(()).ok_or_else(|| {
            format!(
                "failed to {action}: this mediator acts for one tenant or caller; if that is an operator, use \
                 `mediator.as_operator()`"
            )
        })
    }
}

impl Mediator {
    /// Returns a mediator that has no tenant, caller, headers or handler, like [`Node::mediator`](crate::Node::mediator).
    ///
    /// A mediator with a [tenant](Self::with_header) or a [caller](Self::with_caller) finds only their jobs and dead letters,
    /// and cannot pause handlers, run schedules or repair projections. This one can, so check who is asking first.
    ///
    /// A handler's mediator has its message's tenant in edition 2027, and in any edition if the message has a caller.
    #[must_use]
    pub fn as_operator(&self) -> Self {
        Self { acting: Acting::Nobody, ..Self::of(self.node.clone()) }
    }

    pub(crate) fn viewer(&self) -> Viewer {
        let tenant = self.required_tenant();
        if let Some(caller) = self.own_caller() {
            return tenant.map_or(Viewer::Nobody, |_| Viewer::Caller(caller));
        }
        let Some(header) = &self.node.tenant_header else { return Viewer::Operator };
        let carried = self.cause().map(|cause| &cause.headers);
        // Every command has a tenant, so programs of earlier editions operate the service from a tenant's handler.
        let is_bound = carried.is_some_and(|carried| {
            carried.get(CALLER_HEADER).is_some()
                || (self.node.config.edition.is_2027() && carried.get(header).is_some())
        });
        match tenant {
            _ if !is_bound && self.own_header(header).is_none() => Viewer::Operator,
            Ok(Some(tenant)) => Viewer::Tenant { header: header.clone(), tenant },
            _ => Viewer::Nobody,
        }
    }
}
