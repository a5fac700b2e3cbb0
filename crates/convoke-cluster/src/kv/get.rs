use std::{future::IntoFuture, time::Duration};

use bytes::Bytes;
use convoke_core::BoxFuture;

use super::{Kv, Machine, Value};
use crate::{Consistency, Error, metrics::KvOperation};

/// A read of one key, which runs when you await it. It returns `None` if the key does not exist.
///
/// # Errors
/// Returns [`ErrorKind::NoLeader`](crate::ErrorKind::NoLeader) or
/// [`ErrorKind::NoQuorum`](crate::ErrorKind::NoQuorum) if the requested consistency cannot be confirmed
/// before the deadline. An [`eventual`](Self::eventual) read never returns these.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is awaited"]
pub struct Get {
    kv: Kv,
    key: Bytes,
    consistency: Consistency,
    timeout: Duration,
}

impl Get {
    pub(super) fn new(kv: &Kv, key: &[u8]) -> Self {
        let key = Bytes::copy_from_slice(key);
        let (consistency, timeout) = (kv.default_consistency(), kv.default_timeout());
        Self { kv: kv.clone(), key, consistency, timeout }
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

impl IntoFuture for Get {
    type Output = Result<Option<Value>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { kv, key, consistency, timeout } = self;
            kv.count(KvOperation::Get);
            kv.read(consistency, timeout, |system| system.machine::<Machine>().get(&key, system.steady_ms()))
                .await
        })
    }
}
