use std::{future::IntoFuture, time::Duration};

use bytes::Bytes;
use convoke_core::BoxFuture;

use super::{Kv, Machine, Page, limits::PAGE_MAX};
use crate::{Consistency, Error, metrics::KvOperation};

/// A read of one page of keys with a prefix, which runs when you await it.
///
/// Each page is a consistent snapshot, but later pages may reflect later writes. A short page is not
/// necessarily the last. Only the last page has no [`next`](Page::next).
///
/// # Errors
/// The same as [`Get`](super::Get), and [`ErrorKind::Refused`](crate::ErrorKind::Refused) for an invalid
/// limit.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is awaited"]
pub struct Scan {
    kv: Kv,
    prefix: Bytes,
    after: Option<Bytes>,
    limit: usize,
    value_bytes_max: usize,
    consistency: Consistency,
    timeout: Duration,
}

impl Scan {
    pub(super) fn new(kv: &Kv, prefix: &[u8]) -> Self {
        Self {
            kv: kv.clone(),
            prefix: Bytes::copy_from_slice(prefix),
            after: None,
            limit: PAGE_MAX,
            value_bytes_max: usize::MAX,
            consistency: kv.default_consistency(),
            timeout: kv.default_timeout(),
        }
    }

    /// Continues after a previous page. Pass that page's [`Page::next`].
    pub fn after(mut self, next: impl Into<Bytes>) -> Self {
        self.after = Some(next.into());
        self
    }

    /// Sets the number of keys in the page, from 1 to [`PAGE_MAX`]. The default is the maximum.
    pub fn limit(mut self, keys: usize) -> Self {
        self.limit = keys;
        self
    }

    /// Truncates each value to this many bytes, so that more keys fit in a page. With 0, you get only keys,
    /// versions and [sizes](crate::kv::Value::size).
    pub fn value_bytes_max(mut self, bytes: usize) -> Self {
        self.value_bytes_max = bytes;
        self
    }

    /// Makes the read see every previously acknowledged write. This is the default, unless you configure
    /// another.
    pub fn linearizable(self) -> Self {
        self.consistency(Consistency::Linearizable)
    }

    /// Reads without contacting a majority while the leader's lease is valid.
    pub fn lease(self) -> Self {
        self.consistency(Consistency::Lease)
    }

    /// Reads this node's local state immediately. It may be stale.
    pub fn eventual(self) -> Self {
        self.consistency(Consistency::Eventual)
    }

    /// Sets the consistency of the read.
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Sets the timeout of the read.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl IntoFuture for Scan {
    type Output = Result<Page, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { kv, prefix, after, limit, value_bytes_max, consistency, timeout } = self;
            if limit == 0 || limit > PAGE_MAX {
                return Err(Error::refused(format!(
                    "a page must have from 1 to {PAGE_MAX} keys, not {limit}"
                )));
            }
            let read = |system: &crate::state::ReplicatedState| {
                system.machine::<Machine>().page(
                    (&prefix, after.as_deref()),
                    limit,
                    value_bytes_max,
                    system.steady_ms(),
                )
            };
            kv.count(KvOperation::Scan);
            kv.read(consistency, timeout, read).await
        })
    }
}
