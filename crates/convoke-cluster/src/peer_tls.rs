use std::path::PathBuf;

use serde::Deserialize;

/// The PEM files for mutual TLS between members.
///
/// Each member's certificate must be valid for both server and client authentication, and for the host name
/// that other members use. It must be signed by the certificate authority that all members trust.
///
/// ```
/// let tls = convoke_cluster::PeerTls::new("n1.crt", "n1.key", "members.crt");
/// assert!(tls.ca_path.ends_with("members.crt"));
/// ```
#[doc(alias = "mTLS")]
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PeerTls {
    /// The certificate chain, starting with this member's own certificate.
    pub cert_path: PathBuf,
    /// The private key of the first certificate.
    pub key_path: PathBuf,
    /// The certificate authorities that sign members' certificates. The system's roots are not used, because
    /// they also sign other certificates.
    pub ca_path: PathBuf,
}

impl PeerTls {
    /// Creates a TLS configuration from a certificate chain, its private key and the trusted certificate
    /// authorities.
    pub fn new(
        cert_path: impl Into<PathBuf>,
        key_path: impl Into<PathBuf>,
        ca_path: impl Into<PathBuf>,
    ) -> Self {
        Self { cert_path: cert_path.into(), key_path: key_path.into(), ca_path: ca_path.into() }
    }
}
