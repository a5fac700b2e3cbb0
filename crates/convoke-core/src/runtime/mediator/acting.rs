//! The caller for whom a mediator acts.
use std::sync::atomic::{AtomicBool, Ordering};

use super::Mediator;
use crate::{
    message::{
        Invalid,
        caller::{self, CALLER_HEADER, Caller},
        envelope::Envelope,
    },
    runtime::live::note_stream_tenant,
};

tokio::task_local! {
    /// The caller of the HTTP request that this task serves.
    static REQUEST_CALLER: Caller;
}

/// True once any request had a caller. Until then, no call pays for a look at its task.
static HAS_REQUEST_CALLERS: AtomicBool = AtomicBool::new(false);

/// Where a mediator's caller comes from.
#[derive(Clone)]
pub(super) enum Acting {
    /// From the message of its handler, or else from the request that the task serves.
    Unset,
    /// As `Unset`, but it was cloned during this caller's request, and keeps the caller in a spawned task.
    Cloned(Caller),
    Chosen(Caller),
    Nobody,
}

impl Caller {
    /// Runs a request. Each mediator that it uses or clones acts for this caller, unless it was told otherwise.
    #[doc(hidden)]
    pub fn serve<F: Future>(self, request: F) -> impl Future<Output = F::Output> {
        if !HAS_REQUEST_CALLERS.load(Ordering::Relaxed) {
            HAS_REQUEST_CALLERS.store(true, Ordering::Release);
        }
        note_stream_tenant(self.tenant());
        REQUEST_CALLER.scope(self, request)
    }
}

impl Clone for Mediator {
    fn clone(&self) -> Self {
        let acting = match &self.acting {
            Acting::Unset | Acting::Cloned(_) => self.own_caller().map_or(Acting::Unset, Acting::Cloned),
            chosen => chosen.clone(),
        };
        Self { node: self.node.clone(), within: self.within.clone(), headers: self.headers.clone(), acting }
    }
}

impl Mediator {
    /// Returns a mediator that acts for a caller.
    ///
    /// Its messages, and all that follow from them, have the caller and the caller's tenant. The idempotency keys that it sends
    /// and the [jobs](Self::job) that it finds are this caller's own.
    ///
    /// A handler's mediator passes on the caller of its message by itself. The keys that a handler chooses are shared by
    /// the tenant's callers, so that `invoice-17` is charged once, whoever asks.
    #[must_use]
    pub fn with_caller(&self, caller: Caller) -> Self {
        Self { acting: Acting::Chosen(caller), ..self.clone() }
    }

    /// Returns a mediator that acts for the service itself, even in a handler or behind `authenticate`.
    ///
    /// It keeps its tenant. To act for another one, call [`with_header`](Self::with_header) afterwards.
    #[must_use]
    pub fn without_caller(&self) -> Self {
        let nobody = Self { acting: Acting::Nobody, ..self.clone() };
        let (Some(header), Some(caller)) = (&self.node.tenant_header, self.own_caller()) else {
            return nobody;
        };
        // An empty tenant is invalid, and none at all would make this the operator's mediator.
        nobody.with_header(header, self.tenant_of_caller(&caller).ok().flatten().unwrap_or_default())
    }

    /// Returns the caller that its messages have.
    pub fn caller(&self) -> Option<Caller> {
        if matches!(self.acting, Acting::Nobody) {
            return None;
        }
        self.own_caller().or_else(|| caller::read(self.cause()?.headers.get(CALLER_HEADER)?).ok())
    }

    /// Returns the caller that enters through this mediator, and not one that a handler passes on.
    pub(crate) fn own_caller(&self) -> Option<Caller> {
        let of_request = || REQUEST_CALLER.try_with(Caller::clone).ok();
        match &self.acting {
            Acting::Unset if self.within.is_none() => of_request(),
            Acting::Unset | Acting::Nobody => None,
            Acting::Cloned(caller) => of_request().or_else(|| Some(caller.clone())),
            Acting::Chosen(caller) => Some(caller.clone()),
        }
    }

    /// Returns the key under which an idempotency key of this mediator is stored.
    pub(crate) fn own_key(&self, key: String) -> String {
        match self.own_caller() {
            Some(caller) => caller.own_key(key),
            None => key,
        }
    }

    /// Returns `false` if [`name_caller`](Self::name_caller) has nothing to do.
    #[inline]
    pub(super) fn may_name_caller(&self) -> bool {
        !matches!(self.acting, Acting::Unset) || HAS_REQUEST_CALLERS.load(Ordering::Relaxed)
    }

    /// Writes its own caller and that caller's tenant into the envelope of a new message, whose sender has set these headers.
    pub(super) fn name_caller(
        &self,
        envelope: &mut Option<Box<Envelope>>,
        headers: &[(String, String)],
    ) -> Result<(), Invalid> {
        if let (Acting::Nobody, Some(envelope)) = (&self.acting, &mut *envelope) {
            envelope.headers.remove(CALLER_HEADER);
        }
        let Some(caller) = self.own_caller() else { return Ok(()) };
        let envelope = envelope.get_or_insert_with(|| Box::new(Envelope::first()));
        if let (Some(header), Some(tenant)) = (&self.node.tenant_header, self.tenant_of_caller(&caller)?) {
            let set = headers.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(header));
            if set.is_some_and(|(_, set)| set.trim() != tenant) {
                return Err(caller::other_tenant());
            }
            envelope.add_header(header, tenant)?;
        }
        let added = envelope.headers.insert(CALLER_HEADER, &caller.to_header()?);
        added.map_err(|problem| Invalid::field("caller", problem))
    }

    /// Returns the tenant of its own caller, if that fits the app and the mediator's headers.
    pub(super) fn tenant_of_caller<'a>(&self, caller: &'a Caller) -> Result<Option<&'a str>, Invalid> {
        let problem = match (&self.node.tenant_header, caller.tenant()) {
            (None, Some(_)) => {
                "the caller has a tenant, but the app keeps no tenants apart; add `.tenant(\"tenant\")` to the app"
            }
            (Some(_), None) => return Err(caller::other_tenant()),
            (Some(header), Some(tenant)) if self.own_header(header).is_some_and(|set| set != tenant) => {
                return Err(caller::other_tenant());
            }
            (_, tenant) => return self.node.required_tenant(|_| tenant),
        };
        Err(Invalid::field("caller", problem))
    }
}
