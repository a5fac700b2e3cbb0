use std::fmt;

/// Begins a nonce that carries a range. A random nonce begins so once in 2^64 times.
const MARK: &[u8; 8] = b"versions";

/// The versions of the protocol that a member speaks after the handshake. Two members use the highest that both speak.
///
/// The range is sent in the first bytes of the handshake's nonces. Members that predate ranges accept no other change
/// to the handshake, and the nonces are signed, so nobody in between can lower the version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProtocolVersions {
    pub(crate) oldest: u16,
    pub(crate) newest: u16,
}

impl ProtocolVersions {
    /// What this release speaks. A release that raises `newest` keeps the previous release's `newest` in its range.
    pub(crate) const OURS: Self = Self { oldest: 3, newest: 3 };
    /// What a member speaks that sends no range.
    const UNSTATED: Self = Self::only(3);

    pub(crate) const fn only(version: u16) -> Self {
        Self { oldest: version, newest: version }
    }

    /// The highest version in both ranges.
    pub(crate) fn agree(self, other: Self) -> Option<u16> {
        Some(self.newest.min(other.newest)).filter(|version| *version >= self.oldest.max(other.oldest))
    }

    /// Writes the range into a random nonce, of which 160 bits stay random.
    pub(crate) fn write_into(self, nonce: &mut [u8; 32]) {
        nonce[..8].copy_from_slice(MARK);
        nonce[8..10].copy_from_slice(&self.oldest.to_le_bytes());
        nonce[10..12].copy_from_slice(&self.newest.to_le_bytes());
    }

    /// The range of the member that made this nonce.
    pub(crate) fn read_from(nonce: &[u8; 32]) -> Self {
        let number = |at: usize| u16::from_le_bytes([nonce[at], nonce[at + 1]]);
        if nonce.starts_with(MARK) { Self { oldest: number(8), newest: number(10) } } else { Self::UNSTATED }
    }
}

impl fmt::Display for ProtocolVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { oldest, newest } = self;
        if oldest == newest {
            write!(f, "version {newest}")
        } else {
            write!(f, "versions {oldest} to {newest}")
        }
    }
}
