//! Pausing and resuming handlers, for the dashboard, the CLI and tests.
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{JobAdminError, JobAdminErrorKind};
use crate::{
    backend::store::StoreError,
    base::clock::unix_ms,
    runtime::{
        mediator::Mediator,
        node::{StoredPause, why_never_paused},
    },
};

/// The most characters of a reason.
const REASON_CHARS_MAX: usize = 200;
/// The most handlers of a service that can be paused at a time.
const PAUSES_MAX: usize = 256;

/// Pauses and resumes the handlers of this service, on all its nodes.
///
/// A change applies to this node before the call returns, and to the others within about two seconds. Name a handler as
/// reports do, such as `Mails::confirm`. The part after `::` is enough if it is unique.
///
/// Each call fails as `Forbidden` if the mediator has a tenant or a caller.
#[derive(Debug, Clone)]
pub struct PauseAdmin {
    mediator: Mediator,
}

/// The pause of one handler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HandlerPause {
    /// The handler's full name. The service may no longer have it.
    pub handler: String,
    /// The operator's reason, which may be empty.
    pub reason: String,
    /// The start of the pause, in milliseconds since 1970.
    pub since_unix_ms: u64,
}

impl Mediator {
    /// Returns a handle for pausing and resuming this service's handlers.
    pub fn pauses(&self) -> PauseAdmin {
        PauseAdmin { mediator: self.clone() }
    }
}

impl PauseAdmin {
    /// Pauses a handler until it is resumed. If it is paused already, only the reason changes.
    ///
    /// Running attempts finish, events and jobs wait in order, and sent commands fail with `Unavailable`.
    ///
    /// # Errors
    /// Returns an error if this node has no such handler, if it is a query, view or projection, if the reason has more
    /// than one line or 200 characters, or if the pause cannot be stored.
    pub async fn pause(&self, handler: &str, reason: &str) -> Result<HandlerPause, JobAdminError> {
        self.mediator.viewer().check_operator("pause a handler").map_err(JobAdminError::forbidden)?;
        let invalid = |text: String| JobAdminError::new(JobAdminErrorKind::Invalid, text);
        if reason.chars().count() > REASON_CHARS_MAX || reason.contains(char::is_control) {
            return Err(invalid(format!("a reason is one line of at most {REASON_CHARS_MAX} characters")));
        }
        let (node, handler) = (&self.mediator.node, self.full_name(handler, [])?);
        let named = node.activity.handlers.iter().filter(|one| one.info.title == handler);
        // Handlers may share a name. `None` is the minimum, so one that can be paused is enough.
        if let Some(why) = named.map(|one| why_never_paused(&one.info)).min().flatten() {
            return Err(invalid(format!("`{handler}` cannot be paused: {why}")));
        }
        let mut paused = None;
        let stored = node.pauses.change(|pauses| {
            let is_new = !pauses.contains_key(&handler);
            paused = (!is_new || pauses.len() < PAUSES_MAX).then(|| {
                let pause = pauses.entry(handler.clone()).or_default();
                reason.clone_into(&mut pause.reason);
                if is_new {
                    pause.since_unix_ms = unix_ms();
                }
                shown((handler.clone(), pause.clone()))
            });
            paused.is_some()
        });
        stored.await.map_err(|error| unconfirmed(&error))?;
        paused.ok_or_else(|| invalid(format!("{PAUSES_MAX} handlers are paused; resume one first")))
    }

    /// Ends a handler's pause and returns it, or returns `None` if the handler was not paused.
    ///
    /// It also ends the pause of a handler that a deployment has renamed or removed.
    ///
    /// # Errors
    /// Returns an error if the handler is neither paused nor on this node, or if the change cannot be stored.
    pub async fn resume(&self, handler: &str) -> Result<Option<HandlerPause>, JobAdminError> {
        self.mediator.viewer().check_operator("resume a handler").map_err(JobAdminError::forbidden)?;
        let (mut name, mut ended) = (Ok(()), None);
        let stored = self.mediator.node.pauses.change(|pauses| {
            let found = self.full_name(handler, pauses.keys());
            let removed = found.as_ref().ok().and_then(|handler| pauses.remove_entry(handler));
            let is_changed = removed.is_some();
            (name, ended) = (found.map(drop), removed.or(ended.take()));
            is_changed
        });
        stored.await.map_err(|error| unconfirmed(&error))?;
        let Some(ended) = ended.map(shown) else { return name.map(|()| None) };
        Ok(Some(ended))
    }

    /// Lists the service's pauses, by the name of their handler.
    ///
    /// # Errors
    /// Returns an error if the pauses cannot be read.
    pub async fn list(&self) -> Result<Vec<HandlerPause>, JobAdminError> {
        self.mediator.viewer().check_operator("list the pauses").map_err(JobAdminError::forbidden)?;
        let pauses = self.mediator.node.pauses.read().await.map_err(|error| {
            JobAdminError::new(JobAdminErrorKind::Unavailable, format!("failed to read the pauses: {error}"))
        })?;
        Ok(pauses.into_iter().map(shown).collect())
    }

    /// Finds a name among this node's handlers and the `paused` ones.
    pub(super) fn full_name<'a>(
        &'a self,
        name: &str,
        paused: impl IntoIterator<Item = &'a String>,
    ) -> Result<String, JobAdminError> {
        let handlers = || self.mediator.node.activity.handlers.iter().map(|one| &one.info);
        let pausable = handlers().filter(|info| why_never_paused(info).is_none()).map(|info| &info.title);
        let offered: BTreeSet<_> = pausable.chain(paused).collect();
        let all: BTreeSet<_> = handlers().map(|info| &info.title).chain(offered.iter().copied()).collect();
        if all.iter().any(|known| *known == name) {
            return Ok(name.to_owned());
        }
        let is_meant = |known: &&String| known.rsplit_once("::").is_some_and(|(_, method)| method == name);
        let meant: BTreeSet<_> = all.into_iter().filter(is_meant).collect();
        let (kind, text) = match meant.first() {
            Some(only) if meant.len() == 1 => return Ok((*only).clone()),
            Some(_) => (
                JobAdminErrorKind::Invalid,
                format!("`{name}` is ambiguous; name one of: {}", listed(&meant)),
            ),
            None => {
                let (service, known) = (self.mediator.service(), listed(&offered));
                let text = format!("the service {service} has no handler `{name}`; name one of: {known}");
                (JobAdminErrorKind::NoHandler, text)
            }
        };
        Err(JobAdminError::new(kind, text))
    }
}

fn listed(names: &BTreeSet<&String>) -> String {
    let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

fn shown((handler, pause): (String, StoredPause)) -> HandlerPause {
    HandlerPause { handler, reason: pause.reason, since_unix_ms: pause.since_unix_ms }
}

fn unconfirmed(error: &StoreError) -> JobAdminError {
    let text = format!("failed to confirm the change ({error}); it is safe to repeat it");
    JobAdminError::new(JobAdminErrorKind::Unavailable, text)
}
