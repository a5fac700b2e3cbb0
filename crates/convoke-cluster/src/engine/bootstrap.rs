//! The life of a node: it finds its place in the cluster, starts the engine there, and keeps it.

mod background;
mod join;
mod moves;
mod put_aside;
mod settle;
pub(crate) mod superseded;

use std::{collections::BTreeSet, io, sync::Arc};

use convoke_core::Leadership;
use openraft::{RaftLogReader, async_runtime::watch::WatchReceiver, storage::RaftLogStorage};
use tokio::time::Instant;
use uuid::Uuid;

pub(crate) use put_aside::put_aside_if_removed;

use super::{
    format::OTHER_RELEASE,
    forwarded::ForwardedHandler,
    inbound::InboundService,
    net::{MemberIdentity, Net},
    node::{Clock, NodeParts, RaftNode},
    node_file::{ClusterPlace, NodeFile},
    node_log::NodeLog,
    raft::{Raft, tuning},
    rpc::ReachMembers,
    snapshot::SnapshotFolder,
    state_machine::ReplicatedMachine,
};
use crate::engine::runtime::watch;
use crate::{Config, Error, ErrorKind, state::Shared};

/// The phase of a node between its start and its end.
pub(crate) enum NodePhase {
    /// The node looks for its place, and waits for this.
    Waiting(String),
    Running(Arc<RaftNode>),
    /// The node cannot take part, for this reason.
    Refused {
        kind: ErrorKind,
        why: String,
    },
    Stopped,
}

/// The disk of a node: its log, its snapshots and the file that names it.
pub(crate) struct NodeDisk {
    pub(crate) log: NodeLog,
    pub(crate) snapshots: SnapshotFolder,
    pub(crate) plate: NodeFile,
}

/// Everything a node begins with.
pub(crate) struct NodeBootstrap {
    pub(crate) config: Config,
    /// The address at which others reach this node.
    pub(crate) address: String,
    pub(crate) disk: NodeDisk,
    pub(crate) system: Shared,
    pub(crate) net: Net,
    pub(crate) identity: MemberIdentity,
    pub(crate) door: Arc<InboundService>,
    pub(crate) clock: Clock,
    pub(crate) client: Uuid,
    pub(crate) applied: watch::Sender<u64>,
    pub(crate) phase: watch::Sender<NodePhase>,
    pub(crate) leadership: tokio::sync::watch::Sender<Leadership>,
    pub(crate) application: ForwardedHandler,
    /// Where members listen, beside those of the configuration: for a node that asks to join.
    pub(crate) members_at: watch::Receiver<BTreeSet<String>>,
}

impl NodeBootstrap {
    /// Runs until the node is refused, its engine stops, or this is dropped.
    pub(crate) async fn live(mut self) {
        let (phase, leadership) = (self.phase.clone(), self.leadership.clone());
        let mut was_member = false;
        let refused = match self.begin().await {
            Ok(node) => {
                was_member = true;
                phase.send_replace(NodePhase::Running(Arc::clone(&node)));
                match self.duties(&node).await {
                    Ok(()) if matches!(*phase.borrow(), NodePhase::Stopped) => return,
                    Ok(()) => engine_failed(&node),
                    Err(error) => {
                        // What it holds may contradict what it promised: it must not go on.
                        let _ = node.raft().shutdown().await;
                        error
                    }
                }
            }
            Err(error) => error,
        };
        if was_member {
            tracing::error!(error = %refused, "this node stopped participating in the cluster");
        } else {
            tracing::error!(error = %refused, "this node failed to join or bootstrap the cluster");
        }
        phase.send_replace(NodePhase::Refused { kind: refused.kind(), why: refused.to_string() });
        leadership.send_replace(Leadership::NoLeader);
    }

    async fn begin(&mut self) -> Result<Arc<RaftNode>, Error> {
        let fresh = is_fresh(&mut self.disk.log).await.map_err(disk_failed)?;
        self.door.tell(!fresh);
        let (place, founds) = self.place(fresh).await?;
        let ClusterPlace { cluster_id, id } = place;
        let raft = self.engine(id).await?;
        // A node that restarted has promised not to vote against a leader it no longer knows of.
        let silent = if fresh { None } else { Some(self.config.timing.lease()) };
        let votes_from = Instant::now() + silent.unwrap_or_default();
        let reach: Arc<dyn ReachMembers> = Arc::new(self.net.calls());
        let node = Arc::new(RaftNode::new(NodeParts {
            place,
            config: self.config.clone(),
            raft: raft.clone(),
            system: Arc::clone(&self.system),
            applied: self.applied.subscribe(),
            reach,
            clock: Arc::clone(&self.clock),
            client: self.client,
            leadership: self.leadership.clone(),
            heard: self.door.heard(),
            application: self.application.clone(),
        }));
        if silent.is_some() {
            raft.runtime_config().elect(false);
        }
        self.door.open(raft.clone(), self.disk.snapshots.clone(), Arc::clone(&node) as _, votes_from);
        raft.run();
        if founds {
            self.initialize(&raft).await;
        }
        if silent.is_some() {
            tokio::spawn(async move {
                tokio::time::sleep_until(votes_from).await;
                raft.runtime_config().elect(true);
            });
        }
        tracing::info!(id, %cluster_id, fresh, address = self.address, "this node is a member of the cluster");
        Ok(node)
    }

    /// From now on, and for good, this node is in this place.
    fn take(&mut self, place: ClusterPlace) -> Result<(), Error> {
        self.disk.plate.set_place(place).map_err(disk_failed)?;
        self.identity.set_place(place);
        // Others were told on these connections that it has none.
        self.net.hang_up();
        Ok(())
    }

    async fn engine(&self, id: crate::NodeId) -> Result<Raft, Error> {
        let replica = ReplicatedMachine::new(
            Arc::clone(&self.system),
            self.disk.snapshots.clone(),
            self.applied.clone(),
        );
        let (tuned, factory) = (tuning(&self.config)?, self.net.factory());
        let raft = Raft::build(id, tuned, factory, self.disk.log.clone(), replica).await;
        raft.map_err(|error| Error::storage(format!("failed to load the state on this disk: {error}")))
    }

    /// Writes who founds the cluster into the log. The same on every founder, so that it does not matter who is first.
    async fn initialize(&self, raft: &Raft) {
        if let Err(error) = raft.initialize(self.config.founders.clone()).await {
            // Another founder was faster, which is as good.
            tracing::debug!(%error, "the cluster was bootstrapped by another node");
        }
    }

    fn waits(&self, what: impl Into<String>) {
        self.phase.send_replace(NodePhase::Waiting(what.into()));
    }
}

/// Why the engine stopped that nobody had told to.
fn engine_failed(node: &RaftNode) -> Error {
    match &node.raft().metrics().borrow_watched().running_state {
        Err(fatal) => Error::storage(format!("the engine of this node stopped: {fatal}")),
        Ok(()) => Error::stopped(),
    }
}

/// Whether this log has never promised anything to anybody.
async fn is_fresh(log: &mut NodeLog) -> io::Result<bool> {
    let state = log.get_log_state().await?;
    Ok(state.last_log_id.is_none() && state.last_purged_log_id.is_none() && log.read_vote().await?.is_none())
}

pub(crate) fn disk_failed(error: io::Error) -> Error {
    let verb = if error.kind() == OTHER_RELEASE { "read" } else { "store" };
    Error::storage(format!("failed to {verb} this node's state: {error}")).because(error)
}
