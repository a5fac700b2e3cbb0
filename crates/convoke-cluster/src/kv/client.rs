use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use super::{
    CompareAndSwap, Delete, Expected, Get, Put, Scan, StartWatch, Write,
    machine::{KvAnswer, KvCommand},
    refused::refused,
};
use crate::engine::runtime::watch;
use crate::{
    Consistency, Error, ask, codec,
    consistency::ProposeCommands,
    engine::types::ProposalOp,
    metrics::{KvMetrics, KvOperation},
    state::{ReplicatedState, Shared},
};

/// The default timeout of a call. Override it with [`Kv::timeout`] or the call's own `timeout`.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to the replicated key-value store. Cloning is cheap.
///
/// ```no_run
/// # async fn example(kv: convoke_cluster::kv::Kv) -> Result<(), convoke_cluster::Error> {
/// use std::time::Duration;
/// use convoke_cluster::kv::Expected;
///
/// let version = kv.put("orders/7", "placed").ttl(Duration::from_secs(60)).await?;
/// let order = kv.get("orders/7").await?;
/// kv.compare_and_swap("orders/7", Expected::Version(version), "shipped").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Kv {
    inner: Arc<KvInner>,
    /// `None`: nobody reads metrics.
    metrics: Option<Arc<KvMetrics>>,
    timeout: Duration,
    consistency: Consistency,
}

struct KvInner {
    node: Arc<dyn ProposeCommands>,
    state: Shared,
}

impl Kv {
    pub(crate) fn new(node: Arc<dyn ProposeCommands>, state: Shared) -> Self {
        let inner = Arc::new(KvInner { node, state });
        Self { inner, metrics: None, timeout: TIMEOUT, consistency: Consistency::default() }
    }

    /// Counts its operations there.
    pub(crate) fn measured(mut self, metrics: Option<Arc<KvMetrics>>) -> Self {
        self.metrics = metrics;
        self
    }

    /// Sets the timeout of each call. Default: [`TIMEOUT`].
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the consistency of reads that do not specify one. Default: the node's
    /// [`Config::consistency`](crate::Config::consistency).
    #[must_use]
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Writes a value unconditionally, and returns its version.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Put {
        Put::new(self, Write::put(key, value))
    }

    /// Writes a value only if the key is in the expected state.
    #[doc(alias = "cas")]
    pub fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: impl Into<Expected>,
        value: impl Into<Bytes>,
    ) -> CompareAndSwap {
        CompareAndSwap::new(self, Write::put(key, value).expecting(expected))
    }

    /// Deletes a key only if it has this version.
    pub fn compare_and_delete(&self, key: impl AsRef<[u8]>, version: u64) -> CompareAndSwap {
        CompareAndSwap::new(self, Write::delete(key).expecting(version))
    }

    /// Deletes a key, and returns whether it existed.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Delete {
        Delete::new(self, Write::delete(key))
    }

    /// Reads a key. The default consistency is [`Consistency::Linearizable`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Get {
        Get::new(self, key.as_ref())
    }

    /// Reads one page of the keys that start with `prefix`, in key order.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Scan {
        Scan::new(self, prefix.as_ref())
    }

    /// Subscribes to changes of the keys that start with `prefix`.
    pub fn watch(&self, prefix: impl AsRef<[u8]>) -> StartWatch {
        StartWatch::new(self, prefix.as_ref())
    }

    pub(super) fn default_consistency(&self) -> Consistency {
        self.consistency
    }

    pub(super) fn default_timeout(&self) -> Duration {
        self.timeout
    }

    /// Proposes a command, and tells what was made of it, and in which term. Limits are checked here: what breaks one reaches nobody.
    pub(super) async fn propose(
        &self,
        command: &KvCommand,
        timeout: Duration,
    ) -> Result<(KvAnswer, u64), Error> {
        let deadline = Instant::now() + timeout;
        if let Some(refusal) = command.refusal() {
            return Err(refused(refusal));
        }
        self.count(match command {
            KvCommand::Put { .. } => KvOperation::Put,
            KvCommand::Delete { .. } => KvOperation::Delete,
        });
        let op = ProposalOp::Machine(codec::encode(command));
        let (answer, term) = ask::propose(&*self.inner.node, op, deadline).await?;
        match answer {
            KvAnswer::Refused(refusal) => Err(refused(refusal)),
            KvAnswer::Fenced { newest } => Err(Error::fenced(newest)),
            other => Ok((other, term)),
        }
    }

    /// Waits until a read of the local copy is as fresh as asked for, and reads.
    pub(super) async fn read<T>(
        &self,
        consistency: Consistency,
        timeout: Duration,
        read: impl FnOnce(&ReplicatedState) -> T,
    ) -> Result<T, Error> {
        ask::barrier(&*self.inner.node, consistency, Instant::now() + timeout).await?;
        // Poisoned when a command panicked half way: then there is no state to read.
        let system = self.inner.state.read().map_err(|_| Error::stopped())?;
        Ok(read(&system))
    }

    /// Counts an operation.
    pub(super) fn count(&self, operation: KvOperation) {
        if let Some(metrics) = &self.metrics {
            metrics.count(operation);
        }
    }

    pub(super) fn state(&self) -> &Shared {
        &self.inner.state
    }

    pub(super) fn applied(&self) -> watch::Receiver<u64> {
        self.inner.node.applied()
    }
}

impl fmt::Debug for Kv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kv").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
