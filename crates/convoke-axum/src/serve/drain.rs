use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// The longest time that stopped connections may take to be gone; only a handler that blocks its thread takes longer.
const STOP_TIME_MAX: Duration = Duration::from_secs(1);

/// The stage of a server's end. It only goes forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServerStage {
    Running,
    /// Connections end after the request they are at.
    Draining,
    /// Connections end now.
    Stopped,
}

impl ServerStage {
    /// Waits for a later stage than `seen`. A server that was dropped has stopped.
    pub(super) async fn after(stage: &mut watch::Receiver<ServerStage>, seen: ServerStage) -> ServerStage {
        stage.wait_for(|now| *now > seen).await.map_or(ServerStage::Stopped, |now| *now)
    }
}

/// A summary of the requests that were in flight when a shutdown started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Drained {
    /// The number of requests that completed.
    pub finished: usize,
    /// The number of requests that were aborted, because the client disconnected or the time ran out.
    pub aborted: usize,
}

/// Counts while a server drains.
#[derive(Debug, Default)]
pub(super) struct DrainTally {
    finished: AtomicUsize,
    aborted: AtomicUsize,
}

impl DrainTally {
    /// Counts a connection that ended, with so many requests answered during the drain, and perhaps one cut.
    pub(super) fn connection_ended(&self, finished: usize, aborted: bool) {
        self.finished.fetch_add(finished, Ordering::Relaxed);
        self.aborted.fetch_add(usize::from(aborted), Ordering::Relaxed);
    }

    /// Waits for all connections to end, cuts those that do not, and counts.
    pub(super) async fn drain(&self, stage: watch::Sender<ServerStage>, drain_timeout: Duration) -> Drained {
        stage.send_replace(ServerStage::Draining);
        if timeout(drain_timeout, stage.closed()).await.is_err() {
            stage.send_replace(ServerStage::Stopped);
            if timeout(STOP_TIME_MAX, stage.closed()).await.is_err() {
                let connections = stage.receiver_count();
                tracing::warn!(connections, "connections are held by handlers that block their thread");
                self.aborted.fetch_add(connections, Ordering::Relaxed);
            }
        }
        Drained {
            finished: self.finished.load(Ordering::Relaxed),
            aborted: self.aborted.load(Ordering::Relaxed),
        }
    }
}
