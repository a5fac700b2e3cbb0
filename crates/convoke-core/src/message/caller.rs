//! Who a message is sent for, and the header in which that travels.
use std::{fmt::Write as _, sync::Arc};

use crate::message::{Invalid, denied::Denied, envelope::Envelope};

/// The header that names a message's caller: `id=ann tenant=acme role=admin role=billing`.
pub(crate) const CALLER_HEADER: &str = "convoke-caller";

/// The longest ID, as it is written in the header. With a tenant and a hash, it must fit into an idempotency key.
const ID_BYTES_MAX: usize = 150;

/// The user or program on whose behalf a message is sent: an ID, an optional tenant, and roles. Cloning it is cheap.
///
/// It enters through [`Mediator::with_caller`](crate::Mediator::with_caller) or the HTTP layer `authenticate`, and travels
/// with every message that follows. Convoke verifies nothing: a service trusts the caller that a message on NATS names.
///
/// ```
/// # use convoke_core::Caller;
/// let ann = Caller::new("ann").with_tenant("acme").with_roles(["billing"]);
/// assert!(ann.has_role("billing"));
/// ```
#[doc(alias = "user", alias = "principal", alias = "identity")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller(Arc<CallerParts>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct CallerParts {
    id: String,
    tenant: Option<String>,
    roles: Vec<String>,
}

impl Caller {
    /// Creates a caller without a tenant or roles.
    ///
    /// The ID must never change, and must not be a secret: it is stored and logged. It has 1 to 150 bytes, of which a space,
    /// `%`, `:` and each byte outside ASCII count as three. Another ID makes each call fail as `Invalid`.
    pub fn new(id: impl Into<String>) -> Self {
        Self(Arc::new(CallerParts { id: id.into(), ..CallerParts::default() }))
    }

    /// Sets the tenant, which becomes the [tenant](crate::App::tenant) of the caller's messages.
    #[must_use]
    pub fn with_tenant(mut self, tenant: impl Into<String>) -> Self {
        Arc::make_mut(&mut self.0).tenant = Some(tenant.into());
        self
    }

    /// Adds roles. They travel with each message, and count towards its 8 KiB of headers.
    #[must_use]
    pub fn with_roles(mut self, roles: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Arc::make_mut(&mut self.0).roles.extend(roles.into_iter().map(Into::into));
        self
    }

    /// The ID, which is unique within the tenant.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// The tenant, if the caller has one.
    pub fn tenant(&self) -> Option<&str> {
        self.0.tenant.as_deref()
    }

    /// The roles, in the order in which they were added.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.0.roles.iter().map(String::as_str)
    }

    /// Returns `true` if the caller has this role.
    pub fn has_role(&self, role: &str) -> bool {
        self.roles().any(|own| own == role)
    }

    /// Checks that the caller has this role: `caller.require("billing")?`.
    ///
    /// It also holds for a retry: a caller who has lost a role since the first attempt does not get the stored reply. That excludes
    /// a command whose key a handler chose, because the tenant's callers share its reply. Check the role in that handler too.
    ///
    /// # Errors
    /// Returns a denial with the status 403.
    pub fn require(&self, role: &str) -> Result<(), Denied> {
        self.has_role(role)
            .then_some(())
            .ok_or_else(|| Denied::forbidden(format!("this needs the role `{role}`")))
    }

    /// Returns `true` if both have one ID and tenant, whatever their roles are.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.id(), self.tenant()) == (other.id(), other.tenant())
    }

    /// Returns the key under which this caller's idempotency key is stored: `~acme:ann:order-17`.
    ///
    /// A key that already has this form stays as it is, and so does an invalid one. The names are spelled out, so that no choice
    /// of them makes two callers one. Stores hold the result, so the formula must never change.
    pub(crate) fn own_key(&self, key: String) -> String {
        let start = format!("~{}:{}:", escaped(self.tenant().unwrap_or_default()), escaped(self.id()));
        if key.starts_with(&start) || Envelope::check_key(&key).is_err() {
            key
        } else if start.len() + key.len() <= Envelope::KEY_BYTES_MAX {
            start + &key
        } else {
            format!("{start}{:032x}", xxhash_rust::xxh3::xxh3_128(key.as_bytes()))
        }
    }

    /// Returns the value of the header.
    pub(crate) fn to_header(&self) -> Result<String, Invalid> {
        let id = escaped(self.id());
        if !(1..=ID_BYTES_MAX).contains(&id.len()) {
            return Err(Invalid::field("caller", format!("an ID must have 1 to {ID_BYTES_MAX} bytes")));
        }
        let tenant = self.tenant().map(|tenant| format!(" tenant={}", escaped(tenant)));
        let roles = self.roles().map(|role| format!(" role={}", escaped(role)));
        Ok([format!("id={id}")].into_iter().chain(tenant).chain(roles).collect())
    }

    /// Reads the value of the header. Parts with other names are additions of a newer release, and are ignored.
    fn from_header(text: &str) -> Option<Self> {
        let mut parts = CallerParts::default();
        for part in text.split(' ') {
            match part.split_once('=')? {
                ("id", id) if parts.id.is_empty() => parts.id = unescaped(id)?,
                ("tenant", tenant) if parts.tenant.is_none() => parts.tenant = Some(unescaped(tenant)?),
                ("id" | "tenant", _) => return None,
                ("role", role) => parts.roles.push(unescaped(role)?),
                _ => {}
            }
        }
        (1..=ID_BYTES_MAX).contains(&escaped(&parts.id).len()).then(|| Self(Arc::new(parts)))
    }
}

impl Envelope {
    /// Returns the caller of the message, if it has one.
    ///
    /// # Errors
    /// Returns an error if the header is malformed. Never treat such a message as one without a caller.
    pub fn caller(&self) -> Result<Option<Caller>, Invalid> {
        self.headers.get(CALLER_HEADER).map(read).transpose()
    }

    /// Rejects a message whose caller belongs to another tenant than the message.
    pub(crate) fn check_caller(&self, tenant: Option<&str>) -> Result<(), Invalid> {
        match self.caller()? {
            Some(caller) if caller.tenant().is_some_and(|own| Some(own) != tenant) => Err(other_tenant()),
            _ => Ok(()),
        }
    }
}

/// The error of a message that names another tenant than its caller's. HTTP reports this field as a 403.
pub(crate) fn other_tenant() -> Invalid {
    Invalid::field(CALLER_HEADER, "the caller does not belong to the tenant that this service needs")
}

/// Reads the value of the caller's header.
pub(crate) fn read(header: &str) -> Result<Caller, Invalid> {
    Caller::from_header(header).ok_or_else(|| {
        let form = "write it as `id=ann tenant=acme role=admin`, with percent-encoded values";
        Invalid::field(format!("header {CALLER_HEADER}"), format!("the caller is malformed; {form}"))
    })
}

fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_graphic() && !b"%:".contains(&byte) {
            escaped.push(byte.into());
        } else {
            let _ = write!(escaped, "%{byte:02X}"); // to a string it does not fail
        }
    }
    escaped
}

fn unescaped(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (hex, rest) = piece.split_at_checked(2).filter(|(hex, _)| !hex.starts_with('+'))?;
        bytes.push(u8::from_str_radix(hex, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_comes_back_from_the_header() {
        let caller = Caller::new("zoë 100% a:b=c").with_tenant("acme").with_roles(["a role=root", ""]);
        assert_eq!(read(&caller.to_header().unwrap()).unwrap(), caller);
        assert_eq!(read("id=ann since=2").unwrap(), Caller::new("ann"));
        for text in ["", "ann", "id=", "role=a", "id=a id=b", "id=a%2", "id=%FF", "id=a tenant=b tenant=c"] {
            assert!(read(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn no_choice_of_names_gives_two_callers_one_key() {
        let key = |id: &str, key: &str| Caller::new(id).with_tenant("t").own_key(key.to_owned());
        assert_eq!(key("ann", "1"), "~t:ann:1");
        assert_ne!(key("a:b", "c"), key("a", "b:c"));
        assert_ne!(key("bob", "~t:ann:1"), key("ann", "1"));
        let longest = Caller::new("i".repeat(ID_BYTES_MAX)).with_tenant("t".repeat(64));
        assert_eq!(Envelope::check_key(&longest.own_key("k".repeat(255))), Ok(()));
    }
}
