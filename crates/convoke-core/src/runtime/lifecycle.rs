//! The handle that owns a node's tasks, waits for readiness and shuts the node down.
use std::{
    fmt,
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tracing::{info, warn};

use crate::{
    BoxFuture,
    backend::{
        dead_letter::DeadLetters,
        transport::{LeaveReport, TransportHealth},
    },
    message::start_error::Error,
    runtime::{
        health::Health,
        mediator::Mediator,
        node::NodeInner,
        outbox::{OutboxLag, OutboxRelay, RelayTask},
        projection::Projections,
    },
};

/// A running instance of a service, created by `App::start`.
///
/// Call [`Node::stop`] or [`Node::run_until`] for a graceful shutdown. If you drop the node instead, it stops
/// accepting messages immediately and does not wait for in-flight work.
pub struct Node {
    inner: Arc<NodeInner>,
    pairing: JoinSet<()>,
    relaying: Option<RelayTask>,
    pub(crate) singletons: JoinSet<()>,
    /// The tasks that send the ticks of scheduled handlers.
    pub(crate) schedules: JoinSet<()>,
    projections: JoinSet<()>,
    /// The task that decides whether the node leaves its requests to other nodes.
    readiness: JoinSet<()>,
    /// When the first [`StopNotice`] was given.
    noticed: Arc<OnceLock<Instant>>,
    stopped: bool,
}

impl Node {
    pub(crate) fn new(inner: Arc<NodeInner>, pairing: JoinSet<()>, readiness: JoinSet<()>) -> Self {
        let relaying = RelayTask::start(&inner);
        let projections = Projections::start(&inner);
        Self {
            inner,
            pairing,
            relaying,
            singletons: JoinSet::new(),
            schedules: JoinSet::new(),
            projections,
            readiness,
            noticed: Arc::default(),
            stopped: false,
        }
    }

    /// Returns a handle for sending and publishing messages.
    pub fn mediator(&self) -> Mediator {
        Mediator::of(self.inner.clone())
    }

    /// Returns a handle for listing, replaying and dropping this namespace's dead letters, or `None` if the
    /// transport does not support that.
    pub fn dead_letters(&self) -> Option<Arc<dyn DeadLetters>> {
        self.inner.transport.dead_letters()
    }

    /// The node's ID, which is stable across restarts.
    pub fn id(&self) -> &str {
        &self.inner.identity.node
    }

    /// Checks the health of this node and its dependencies. It takes at most 500 ms.
    pub async fn health(&self) -> Health {
        self.inner.health().await
    }

    /// Returns the outbox lag that this node last observed, or `None` if its stores have no outbox.
    pub fn outbox(&self) -> Option<OutboxLag> {
        self.inner.relay.as_ref().map(OutboxRelay::lag)
    }

    /// Waits until the node is connected, has declared its streams, and has built its views and the projections that its
    /// queries read.
    ///
    /// # Errors
    /// Returns an error that names the missing dependency if the time runs out or a dependency fails
    /// permanently.
    pub async fn ready(&self, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        loop {
            let health = self.health().await;
            if health.is_ready() {
                return Ok(());
            }
            if Instant::now() >= deadline || health.failed().is_some() {
                return Err(Error::start(health.to_string()));
            }
            tokio::time::sleep(READY_PAUSE).await;
        }
    }

    /// Returns a handle that marks the node as not ready before it stops. See [`StopNotice`].
    pub fn stop_notice(&self) -> StopNotice {
        StopNotice { node: self.inner.clone(), given: self.noticed.clone() }
    }

    /// Runs until `shutdown` completes, and then shuts down gracefully.
    ///
    /// The last node of an in-process bus first handles its backlog, for up to half of `leave_timeout`. The report counts the
    /// remaining messages as lost.
    ///
    /// # Errors
    /// Returns early after a permanent failure, such as credentials that the broker rejects on reconnection.
    #[doc(alias = "graceful shutdown")]
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<LeaveReport, Error> {
        let failed = tokio::select! {
            () = shutdown => None,
            sentence = self.failure() => Some(sentence),
        };
        let report = self.left(true).await;
        match failed {
            None => Ok(report),
            Some(sentence) => Err(Error::start(sentence)),
        }
    }

    /// Waits for a permanent failure.
    async fn failure(&self) -> String {
        loop {
            if let TransportHealth::Failed(sentence) = self.inner.transport.health() {
                return sentence;
            }
            if let Some(sentence) = self.inner.projections.failure() {
                return sentence;
            }
            if let Some(sentence) = self.inner.pairing.as_ref().and_then(|pairing| pairing.failure()) {
                return sentence;
            }
            tokio::time::sleep(FAILURE_PAUSE).await;
        }
    }

    /// Shuts the node down gracefully. It takes at most the configuration's `leave_timeout` plus one second.
    ///
    /// The node does the following, in order:
    ///
    /// - It reports that it is not ready.
    /// - It stops its singletons and transfers leadership.
    /// - It leaves its queue groups without losing a request.
    /// - It finishes or requeues in-flight messages.
    /// - It publishes the messages in the outbox.
    /// - It closes its connection and leaves the cluster.
    /// - It moves SQLite's write-ahead log into the database file.
    ///
    /// Handlers that are still running can call this node's other handlers through their context, even if no
    /// other node has them.
    #[doc(alias = "graceful shutdown")]
    #[doc(alias = "shutdown")]
    #[doc(alias = "drain")]
    pub async fn stop(self) -> LeaveReport {
        self.left(false).await
    }

    /// Boxed, so that the shutdown is compiled here, and not again in each program.
    fn left(self, ends_program: bool) -> BoxFuture<'static, LeaveReport> {
        Box::pin(self.leave(ends_program))
    }

    /// In edition 2027, the time since the notice counts, so that draining HTTP requests does not lengthen the shutdown.
    fn time_to_leave(&self) -> Duration {
        let config = &self.inner.config;
        let noticed = self.noticed.get().filter(|_| config.edition.is_2027());
        let left = config.leave_timeout.saturating_sub(noticed.map_or(Duration::ZERO, Instant::elapsed));
        left.max(config.leave_timeout.min(LEAVE_TIME_MIN))
    }

    async fn leave(mut self, ends_program: bool) -> LeaveReport {
        let inner = self.inner.clone();
        let (began, allowed) = (Instant::now(), self.time_to_leave());
        let deadline = began + allowed;
        let ending_bus = inner.transport.in_process().filter(|bus| ends_program && bus.is_last_node());
        if let Some(bus) = ending_bus {
            self.stop_notice().give();
            bus.finish_backlog(&inner.identity.service, began + allowed / 2).await;
        }
        self.inner.stop();
        if let Some(leading) = &self.inner.leading {
            leading.step_down(deadline).await;
        }
        let mut report = self.inner.transport.leave(deadline).await;
        // Calls that never left the process are in no transport's count.
        let calls = futures_util::future::join_all(self.inner.endpoints.values().map(|e| e.gate.empty()));
        let _ = timeout_at(deadline, calls).await; // their callers are in this process, and see the end
        self.inner.drained.store(true, Ordering::Release);
        // Each releases its lease, so that another node continues at once.
        let _ = timeout_at(deadline, async { while self.projections.join_next().await.is_some() {} }).await;
        report.waiting = self.inner.drain_outbox(deadline).await;
        if let Some(bus) = ending_bus {
            bus.count_losses(&inner.identity.service, &mut report);
        }
        let closed = Instant::now() + CLOSE_TIMEOUT;
        let left = async {
            if let Some(leading) = &self.inner.leading {
                leading.leave(closed).await;
            }
        };
        // Each would open the store again after the flush.
        self.relaying = None;
        self.readiness.shutdown().await;
        self.pairing.shutdown().await;
        let flushed = timeout_at(closed.max(deadline), inner.stores.idempotency.flush());
        if futures_util::future::join3(inner.transport.close(closed), left, flushed).await.2.is_err() {
            warn!(node = self.id(), "failed to flush the store in time; raise `leave_timeout`");
        }
        self.stopped = true; // not before: a stop that is cut short is a drop
        let LeaveReport { finished, handed_back, lost, waiting } = report;
        let node = self.id();
        if lost > 0 {
            warn!(
                node,
                finished, handed_back, lost, waiting, "the node stopped before all its work was done"
            );
        } else {
            info!(node, finished, handed_back, lost, waiting, "the node stopped");
        }
        report
    }
}

/// Marks a node as not ready while it keeps handling messages.
///
/// Use it between the shutdown signal and [`Node::stop`], for example while an HTTP server finishes its
/// requests.
#[derive(Clone)]
pub struct StopNotice {
    node: Arc<NodeInner>,
    given: Arc<OnceLock<Instant>>,
}

impl StopNotice {
    /// Makes the node's health report that it is stopping.
    ///
    /// In edition 2027, `leave_timeout` counts from the first notice. The shutdown itself always gets its last 10 s.
    pub fn give(&self) {
        self.given.get_or_init(Instant::now);
        self.node.announced.send_replace(true);
    }
}

impl fmt::Debug for StopNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StopNotice")
    }
}

/// The interval at which readiness is checked.
const READY_PAUSE: Duration = Duration::from_millis(20);
/// The interval at which the node checks for a permanent failure.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);
/// The part of `leave_timeout` that remains however long ago the notice was given.
const LEAVE_TIME_MIN: Duration = Duration::from_secs(10);
/// The longest time that flushing and closing may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Drop for Node {
    fn drop(&mut self) {
        if !self.stopped {
            self.inner.drained.store(true, Ordering::Release);
            self.inner.stop();
            if let Some(leading) = &self.inner.leading {
                leading.abandon();
            }
            self.inner.transport.abandon();
        }
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("identity", &self.inner.identity).finish_non_exhaustive()
    }
}
