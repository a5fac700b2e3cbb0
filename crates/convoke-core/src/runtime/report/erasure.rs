//! Erases the stored messages of one key.
mod pass;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tracing::info;

use super::admin::{JobAdminError, JobAdminErrorKind};
use crate::runtime::mediator::Mediator;
use pass::ErasurePass;
pub(super) use pass::Removing;

/// An erasure searches again until it finds nothing, because handlers may still be writing.
const PASSES_MAX: usize = 4;

/// What an erasure has removed, or what it would remove.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[must_use = "an erasure can be incomplete"]
pub struct Erasure {
    /// The number of messages in each place, such as `events` or `dead letters`.
    pub found: BTreeMap<String, u64>,
    /// The reasons why this service may still hold payloads of the key. Remove them, and erase again.
    pub problems: BTreeSet<String>,
    /// The wire names of stored messages that may have the key, but that this service cannot decode or does not handle.
    /// Erase the key in the services that handle them too.
    pub foreign: BTreeSet<String>,
}

impl Erasure {
    /// The places that no erasure reaches.
    pub const NOT_REACHED: &[&str] = &[
        "messages that mention the data under another key, or lack the key or the tenant",
        "stored replies, and the errors and step names of finished jobs, until their retention ends",
        "your own tables, the rows of projections, and views until their node restarts",
        "what a handler that already has the message stores later; erase again after its last attempt",
        "the kept history, dead letters and workflows of services that were not asked",
        "logs, traces and the nodes' recent runs",
        "backups, and free space in the files of NATS, Redis and the database, including write-ahead logs",
    ];

    /// Returns `true` if payloads of the key can be left only in the places of [`NOT_REACHED`](Self::NOT_REACHED).
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.problems.is_empty() && self.foreign.is_empty()
    }
}

impl Mediator {
    /// Permanently removes the messages with this key from the event stream, and from this service's kept history, jobs,
    /// workflows, dead letters and parked messages.
    ///
    /// A job belongs to the key if that is its message key or idempotency key, or if it waits for an event of the key. It
    /// ends without running again, so it does not compensate. With tenants, only this mediator's tenant is affected.
    ///
    /// Check [`Erasure::is_complete`]. The call is safe to cancel and to repeat. It reads one partition of the event stream
    /// and all waiting jobs, so it can take minutes. Do not call it while you hold a transaction, or from a job of the key.
    ///
    /// # Errors
    /// Returns `Invalid` if the key is empty, or the app has tenants and this mediator has none. Returns `Forbidden` if
    /// it acts for a caller.
    pub async fn erase(&self, key: &str) -> Result<Erasure, JobAdminError> {
        self.erasure(key, Removing::All).await
    }

    /// Returns what [`erase`](Self::erase) would remove, and changes nothing.
    ///
    /// # Errors
    /// The same as for `erase`.
    pub async fn preview_erasure(&self, key: &str) -> Result<Erasure, JobAdminError> {
        self.erasure(key, Removing::Nothing).await
    }

    /// Erases for an operator, who names the tenant.
    pub(super) async fn erase_for(
        &self,
        tenant: Option<&str>,
        key: &str,
        removing: Removing,
    ) -> Result<Erasure, JobAdminError> {
        let service = self.service();
        match (self.node.tenant_header.as_deref(), tenant) {
            (Some(header), Some(tenant)) => self.with_header(header, tenant).erasure(key, removing).await,
            (None, None) => self.erasure(key, removing).await,
            (Some(_), None) => {
                Err(invalid(format!("the service {service} has tenants: name one with --tenant")))
            }
            (None, Some(_)) => Err(invalid(format!(
                "the service {service} has no tenants, so it would erase the key for all of them"
            ))),
        }
    }

    async fn erasure(&self, key: &str, removing: Removing) -> Result<Erasure, JobAdminError> {
        if self.own_caller().is_some() {
            let text = "an erasure affects all callers, so a mediator that acts for one may not erase; use `without_caller`";
            return Err(JobAdminError::new(JobAdminErrorKind::Forbidden, text));
        }
        let tenant = self.required_tenant().map_err(|problem| invalid(problem.to_string()))?;
        if key.is_empty() {
            return Err(invalid("the key to erase is empty".to_owned()));
        }
        let mut erasure = Erasure::default();
        for left in (0..PASSES_MAX).rev() {
            let pass = ErasurePass::run(self, tenant.as_deref(), key, removing).await;
            let is_last = removing == Removing::Nothing || pass.found.is_empty();
            (erasure.problems, erasure.foreign) = (pass.problems, pass.foreign);
            for (place, count) in pass.found {
                *erasure.found.entry(place).or_default() += count;
            }
            if is_last {
                break;
            } else if left == 0 {
                erasure.problems.insert("messages with the key keep arriving; stop their source".to_owned());
            }
        }
        if removing == Removing::All {
            // The key may itself be personal data.
            info!(removed = ?erasure.found, complete = erasure.is_complete(), "a key was erased");
        }
        Ok(erasure)
    }
}

fn invalid(text: String) -> JobAdminError {
    JobAdminError::new(JobAdminErrorKind::Invalid, text)
}
