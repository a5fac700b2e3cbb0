//! Tenants: the header that names one, and the keys that it becomes part of.
use crate::{
    backend::store::ClaimKey,
    message::{Invalid, envelope::Envelope},
    runtime::shared::NodeShared,
};

/// The longest name of a tenant.
const TENANT_BYTES_MAX: usize = 64;

/// Separates a tenant from a key. A tenant's name cannot contain it.
pub(crate) const TENANT_END: char = '/';

impl NodeShared {
    /// Returns the tenant of a message. `None` if the app has no tenants, or the message has no valid one.
    pub(crate) fn tenant_of<'a>(&self, envelope: &'a Envelope) -> Option<&'a str> {
        envelope.headers.get(self.tenant_header.as_deref()?).filter(|tenant| is_valid(tenant))
    }

    /// Returns the tenant that `header` finds under the tenant header's name, or `None` if the app has no tenants.
    #[inline]
    pub(crate) fn required_tenant<'a>(
        &self,
        header: impl FnOnce(&str) -> Option<&'a str>,
    ) -> Result<Option<&'a str>, Invalid> {
        match &self.tenant_header {
            None => Ok(None),
            Some(name) => checked(name, header(name)).map(Some),
        }
    }

    /// The claim of a command. The tenant is spelled out, not hashed, so that no choice of names makes two claims one.
    pub(crate) fn command_claim(&self, command: &str, tenant: Option<&str>, key: String) -> ClaimKey {
        ClaimKey { scope: self.identity.command_scope(command, tenant), key }
    }
}

/// A key that differs from the same key of any other tenant: `acme/order-17`.
pub(crate) fn tenant_key(tenant: Option<&str>, key: String) -> String {
    match tenant {
        Some(tenant) => format!("{tenant}{TENANT_END}{key}"),
        None => key,
    }
}

fn checked<'a>(header: &str, tenant: Option<&'a str>) -> Result<&'a str, Invalid> {
    let problem = match tenant {
        Some(tenant) if is_valid(tenant) => return Ok(tenant),
        None | Some("") => format!(
            "the tenant is missing; this service needs one on every request (a NATS client sends it as `x-{header}`)"
        ),
        Some(_) => "a tenant must have 1 to 64 letters, digits, `-`, `_` or `.`".to_owned(),
    };
    Err(Invalid::field(format!("header {header}"), problem))
}

fn is_valid(tenant: &str) -> bool {
    (1..=TENANT_BYTES_MAX).contains(&tenant.len())
        && tenant.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
