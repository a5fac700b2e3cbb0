//! The answer to a caller who is unknown, or who may not do something.
use std::{borrow::Cow, fmt};

use http::StatusCode;

use crate::message::{Invalid, error::WireFailure, problem::Problem};

const UNAUTHENTICATED: &str = "unauthenticated";
const FORBIDDEN: &str = "forbidden";

/// A message is not allowed: a 401 or 403 over HTTP. The sender sees the text.
///
/// Return it with `?` from a handler, an extractor or a behaviour. Nothing is committed or stored, so the idempotency key
/// can run later. An event or a job is dead-lettered without a retry.
///
/// ```
/// # use convoke_core::{Caller, Denied, Handled};
/// fn close_account(caller: Caller, owner: &str) -> Handled {
///     if caller.id() != owner {
///         Err(Denied::forbidden("only its owner may close an account"))?;
///     }
///     Ok(())
/// }
/// ```
#[doc(alias = "unauthorized", alias = "forbidden", alias = "authorization")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denied {
    code: &'static str,
    text: Box<str>,
}

impl Denied {
    /// The caller is missing or could not be verified. The HTTP status is 401.
    pub fn unauthenticated(text: impl Into<String>) -> Self {
        Self { code: UNAUTHENTICATED, text: text.into().into() }
    }

    /// The caller is known, and may not do this. The HTTP status is 403.
    pub fn forbidden(text: impl Into<String>) -> Self {
        Self { code: FORBIDDEN, text: text.into().into() }
    }

    /// Earlier releases would take a new code for a fault that may have run, so it travels as a kind of `invalid`.
    pub(crate) fn to_wire(&self) -> WireFailure {
        let violations = Invalid::field("caller", &*self.text);
        WireFailure { code: "invalid".to_owned(), detail: self.code.to_owned(), violations }
    }

    /// Reads a failure with the code `invalid`.
    pub(crate) fn from_wire(wire: &WireFailure) -> Option<Self> {
        let code = [UNAUTHENTICATED, FORBIDDEN].into_iter().find(|code| *code == wire.detail)?;
        let text = wire.violations.violations.first().map_or(code, |violation| &violation.message);
        Some(Self { code, text: text.into() })
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Denied {}

impl Problem for Denied {
    fn status(&self) -> StatusCode {
        if self.code == FORBIDDEN { StatusCode::FORBIDDEN } else { StatusCode::UNAUTHORIZED }
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(self.code.into())
    }
}
