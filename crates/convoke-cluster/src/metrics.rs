mod export;
mod kv;

use std::time::Duration;

use crate::NodeId;

pub(crate) use export::export;
pub(crate) use kv::{KvMetrics, KvOperation};

/// A snapshot of a cluster node's metrics. Counters start when the node starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    /// The node's member ID, once it has joined the cluster.
    pub node_id: Option<NodeId>,
    /// The cluster's unique ID, which all its members share.
    pub cluster_id: Option<uuid::Uuid>,
    /// The node's Raft state.
    pub standing: Standing,
    /// The latest term that the node knows.
    pub term: u64,
    /// The leader, as far as the node knows.
    pub leader: Option<NodeId>,
    /// The number of leader changes that the node has seen.
    pub leader_changes: u64,
    /// The index of the last log entry.
    pub last: u64,
    /// The highest index that the node knows to be committed.
    pub committed: u64,
    /// The highest index applied to the node's state machine.
    pub applied: u64,
    /// The highest index included in the node's snapshot.
    pub snapshot: u64,
    /// The highest index purged from the node's log.
    pub purged: u64,
    /// The leader's view of the other members. Empty on other nodes.
    pub followers: Vec<FollowerMetrics>,
    /// The number of entries written to disk.
    pub entries_written: u64,
    /// The number of bytes written to the log.
    pub log_bytes_written: u64,
    /// The number of acknowledged entries that are not synced yet.
    pub entries_unsynced: u64,
    /// The number of log syncs.
    pub syncs: u64,
    /// The total time spent syncing.
    pub sync_time: Duration,
    /// The median sync time, accurate to a factor of two.
    pub sync_p50: Duration,
    /// The p99 sync time, accurate to a factor of two.
    pub sync_p99: Duration,
    /// The longest sync time.
    pub sync_max: Duration,
    /// The number of snapshots built.
    pub snapshots_built: u64,
    /// The number of snapshots installed. This counts the node's own snapshot at startup, and those received
    /// from another member to catch up.
    pub snapshots_installed: u64,
    /// The time taken to build the latest snapshot.
    pub snapshot_build_time: Duration,
    /// The size of the latest snapshot, in bytes.
    pub snapshot_bytes: u64,
}

/// The Raft state of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Standing {
    /// The node has not joined yet, or has stopped.
    #[default]
    Away,
    /// The node replicates the log and does not vote.
    Learner,
    /// The node is a voting follower.
    Follower,
    /// The node is campaigning for leadership.
    Candidate,
    /// The node is the leader.
    Leader,
    /// The node was a member, and was removed.
    Removed,
}

/// A member, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowerMetrics {
    /// The member's ID.
    pub id: NodeId,
    /// The member's name.
    pub name: String,
    /// The number of entries by which the member is behind.
    pub lag: u64,
    /// The time since the member last responded, or `None` if it never has.
    pub heard: Option<Duration>,
}
