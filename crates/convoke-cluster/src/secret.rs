use std::{fmt, sync::Arc};

use serde::Deserialize;

/// The shared secret that authenticates cluster members.
///
/// The secret is never sent. Each side of a new connection signs the other side's challenge. This
/// authenticates only the handshake, so later traffic can be read or modified on the network. To prevent
/// that, use [`PeerTls`](crate::PeerTls), with or without a secret.
///
/// ```
/// let secret = convoke_cluster::Secret::new("0123456789abcdef").expect("it is long enough");
/// assert!(!format!("{secret:?}").contains("0123"));
/// ```
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Secret(Arc<[u8]>);

/// The error returned for a secret that is too short.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the cluster secret has {bytes} bytes, but needs at least {}", Secret::BYTES_MIN)]
pub struct ShortSecret {
    bytes: usize,
}

impl Secret {
    /// The minimum length of a secret, in bytes.
    pub const BYTES_MIN: usize = 16;

    /// Creates a secret from these bytes.
    ///
    /// # Errors
    /// Returns an error if there are fewer than [`BYTES_MIN`](Self::BYTES_MIN) bytes.
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, ShortSecret> {
        let bytes = bytes.as_ref();
        if bytes.len() < Self::BYTES_MIN {
            Err(ShortSecret { bytes: bytes.len() })
        } else {
            Ok(Self(bytes.into()))
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<String> for Secret {
    type Error = ShortSecret;

    fn try_from(text: String) -> Result<Self, ShortSecret> {
        Self::new(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(***)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_secret_is_refused_and_a_secret_is_never_printed() {
        let error = Secret::new("fifteen bytes..").expect_err("one byte is missing");
        assert_eq!(error.to_string(), "the cluster secret has 15 bytes, but needs at least 16");
        let secret: Secret = serde_json_free("a secret of some length");
        assert_eq!(format!("{secret:?}"), "Secret(***)");
    }

    fn serde_json_free(text: &str) -> Secret {
        use serde::de::{IntoDeserializer, value::Error};
        let text: serde::de::value::StringDeserializer<Error> = text.to_owned().into_deserializer();
        Secret::deserialize(text).expect("it is long enough")
    }
}
