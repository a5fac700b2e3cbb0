//! The names of release 0.1.0. The crate root re-exports them and hides them from the documentation.
#![expect(deprecated, reason = "implements the deprecated type")]

use std::{fmt, sync::Arc};

use ring::hmac;

use crate::{GuardError, forward::ForwardSecret};

/// A secret that all nodes share, checked in advance.
///
/// Nodes present a token that is derived from it, so the secret may be binary and is never sent. A node with a
/// key therefore does not match a node that was given the same secret as a string.
#[deprecated(note = "pass the secret as a string of at least 32 characters, on all nodes at once")]
#[derive(Clone)]
pub struct ForwardKey(Arc<str>);

impl ForwardKey {
    /// The minimum length of a secret, in bytes.
    pub const SECRET_BYTES_MIN: usize = 16;

    /// Creates a key from a secret, such as the output of `openssl rand -hex 32`.
    ///
    /// # Errors
    /// Returns an error if the secret is shorter than [`SECRET_BYTES_MIN`](Self::SECRET_BYTES_MIN).
    pub fn new(secret: impl AsRef<[u8]>) -> Result<Self, GuardError> {
        let secret = secret.as_ref();
        if secret.len() < Self::SECRET_BYTES_MIN {
            return Err(GuardError(
                "the nodes' shared secret must have at least 16 bytes; generate one with `openssl rand -hex 32`",
            ));
        }
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"convoke forward token");
        Ok(Self(tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>().into()))
    }
}

impl ForwardSecret for ForwardKey {
    type Checked<T> = T;

    fn token(&self) -> &str {
        &self.0
    }

    fn checked<T>(made: Result<T, GuardError>) -> T {
        made.expect("64 hexadecimal digits are a valid token")
    }
}

impl fmt::Debug for ForwardKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ForwardKey")
    }
}
