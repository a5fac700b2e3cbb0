use std::time::Duration;

use bytes::Bytes;

/// The value of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Value {
    /// The value, or its [first bytes](crate::kv::Scan::value_bytes_max) in a truncating scan.
    pub bytes: Bytes,
    /// The length of the value in bytes.
    pub size: usize,
    /// The log index of the value's last write. Versions increase across all keys.
    pub version: u64,
    /// The remaining TTL at the time of the read or write.
    pub remaining: Option<Duration>,
}

/// One page of a scan, as of a single log index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The keys and their values, in key order.
    pub entries: Vec<(Bytes, Value)>,
    /// The cursor to pass to [`Scan::after`](crate::kv::Scan::after), or `None` on the last page.
    pub next: Option<Bytes>,
}
