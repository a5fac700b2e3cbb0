use std::{future::IntoFuture, time::Duration};

use convoke_core::BoxFuture;

use super::{Kv, Write, machine::KvAnswer};
use crate::{Error, ErrorKind};

/// A write that runs when you await it. It returns the value's version, which is the write's log index.
///
/// # Errors
/// After [`ErrorKind::TimedOut`], the write may have been applied, or may still be. After
/// [`ErrorKind::TooLarge`], [`ErrorKind::Full`] or [`ErrorKind::Fenced`], it was not.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is awaited"]
pub struct Put {
    kv: Kv,
    write: Write,
    timeout: Duration,
}

/// The result of a successful write or deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The log index of the write, which is also the value's version.
    pub version: u64,
    /// The term of the leader that accepted the write.
    pub term: u64,
    /// True if the key existed before.
    pub existed: bool,
}

/// A deletion that runs when you await it. It returns whether the key existed.
///
/// # Errors
/// The same as [`Put`].
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is awaited"]
pub struct Delete(Put);

impl Put {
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

    /// Runs the write, and also returns its term and whether the key existed.
    ///
    /// # Errors
    /// The same as [`Put`].
    pub async fn detailed(self) -> Result<Written, Error> {
        match self.kv.propose(self.write.command(), self.timeout).await? {
            (KvAnswer::Done { index, existed }, term) => Ok(Written { version: index, term, existed }),
            _ => Err(Error::new(ErrorKind::Forgotten, "unexpected reply type")),
        }
    }
}

impl Delete {
    pub(super) fn new(kv: &Kv, write: Write) -> Self {
        Self(Put::new(kv, write))
    }

    /// Like [`Put::fence`].
    pub fn fence(self, name: &str, fence: u64) -> Self {
        Self(self.0.fence(name, fence))
    }

    /// Sets the timeout of the deletion.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self(self.0.timeout(timeout))
    }

    /// Runs the deletion, and also returns its log index.
    ///
    /// # Errors
    /// The same as [`Put`].
    pub async fn detailed(self) -> Result<Written, Error> {
        self.0.detailed().await
    }
}

impl IntoFuture for Put {
    type Output = Result<u64, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.detailed().await.map(|written| written.version) })
    }
}

impl IntoFuture for Delete {
    type Output = Result<bool, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.detailed().await.map(|written| written.existed) })
    }
}
