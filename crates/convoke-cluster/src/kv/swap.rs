use std::{future::IntoFuture, time::Duration};

use convoke_core::BoxFuture;

use super::{Kv, Write, Written, machine::KvAnswer};
use crate::{Error, ErrorKind};

/// A conditional write, which runs when you await it.
///
/// # Errors
/// The same as [`Put`](super::Put). A failed condition is not an error. It returns [`Swap::Conflict`].
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is awaited"]
pub struct CompareAndSwap {
    kv: Kv,
    write: Write,
    timeout: Duration,
}

/// The result of a conditional write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "the write may not have been applied"]
pub enum Swap {
    /// The write was applied.
    Done(Written),
    /// The condition failed, and nothing was changed.
    Conflict {
        /// The key's current version, if it exists.
        current: Option<u64>,
    },
}

impl Swap {
    /// Returns `true` if the write was applied.
    #[must_use]
    pub fn is_done(self) -> bool {
        matches!(self, Self::Done(_))
    }
}

impl CompareAndSwap {
    pub(super) fn new(kv: &Kv, write: Write) -> Self {
        Self { kv: kv.clone(), write, timeout: kv.default_timeout() }
    }

    /// Expires the value after this time, measured by the log's clock. By default a value never expires.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.write = self.write.ttl(ttl);
        self
    }

    /// Atomically rejects the write if a newer fencing token has been used with this name.
    pub fn fence(mut self, name: &str, fence: u64) -> Self {
        self.write = self.write.fenced(name, fence);
        self
    }

    /// Sets the timeout of the write.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl IntoFuture for CompareAndSwap {
    type Output = Result<Swap, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            match self.kv.propose(self.write.command(), self.timeout).await? {
                (KvAnswer::Done { index, existed }, term) => {
                    Ok(Swap::Done(Written { version: index, term, existed }))
                }
                (KvAnswer::Conflict { current }, _) => Ok(Swap::Conflict { current }),
                _ => Err(Error::new(ErrorKind::Forgotten, "unexpected reply type")),
            }
        })
    }
}
