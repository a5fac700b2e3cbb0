use super::{Cluster, ClusterInner};
use crate::{
    ErrorKind, Metrics, Standing, StateMachine,
    engine::{bootstrap::NodePhase, log::RaftLog, snapshot::SnapshotFolder},
};

/// The counts that are kept beside the engine.
#[derive(Debug, Clone)]
pub(super) struct ClusterGauges {
    pub(super) log: RaftLog,
    pub(super) snapshots: SnapshotFolder,
}

impl<M: StateMachine> Cluster<M> {
    /// Returns a snapshot of this node's metrics.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.inner.metrics()
    }
}

impl ClusterInner {
    pub(super) fn metrics(&self) -> Metrics {
        let mut metrics = match &*self.phase.borrow() {
            NodePhase::Running(node) => node.metrics(),
            NodePhase::Refused { kind: ErrorKind::Removed, .. } => {
                Metrics { node_id: self.identity.id(), standing: Standing::Removed, ..Metrics::default() }
            }
            NodePhase::Waiting(_) | NodePhase::Refused { .. } | NodePhase::Stopped => Metrics::default(),
        };
        metrics.cluster_id = self.identity.cluster_id();
        let (log, snapshots) = (self.gauges.log.metrics(), self.gauges.snapshots.metrics());
        metrics.entries_written = log.entries;
        metrics.log_bytes_written = log.bytes;
        metrics.entries_unsynced = log.unsynced;
        metrics.syncs = log.syncs;
        metrics.sync_time = log.sync_time;
        metrics.sync_p50 = log.sync_p50;
        metrics.sync_p99 = log.sync_p99;
        metrics.sync_max = log.sync_time_max;
        metrics.snapshots_built = snapshots.built;
        metrics.snapshots_installed = snapshots.installed;
        metrics.snapshot_build_time = snapshots.last_build;
        metrics.snapshot_bytes = snapshots.bytes;
        metrics
    }
}
