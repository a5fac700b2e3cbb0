use std::time::Duration;

use convoke_core::{Leadership, backend::coordinator::CoordinatorHealth};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use super::RaftNode;
use crate::engine::role::{KnownLeader, when};

/// A member that the leader has not heard for this many leases is missed.
const MISSED_LEASES: u32 = 5;

impl RaftNode {
    /// The state of the cluster, as this node sees it.
    pub(crate) fn health(&self) -> CoordinatorHealth {
        if let Err(fatal) = &self.raft.metrics().borrow_watched().running_state {
            return CoordinatorHealth::Down(format!("this node of the cluster stopped: {fatal}"));
        }
        let members = self.members();
        match self.leading() {
            KnownLeader::Nobody => CoordinatorHealth::Down("no leader is known".to_owned()),
            KnownLeader::Here { .. } if !self.leadership.borrow().is_leader() => CoordinatorHealth::Down(
                "this node is the leader, but has not reached a majority recently".to_owned(),
            ),
            KnownLeader::Here { .. } => self.missed(),
            KnownLeader::There { member, .. } if *self.leadership.borrow() == Leadership::NoLeader => {
                CoordinatorHealth::Down(format!("lost contact with the leader, {member}"))
            }
            KnownLeader::There { .. } if members.iter().any(|(id, ..)| *id == self.id) => {
                CoordinatorHealth::Up
            }
            KnownLeader::There { .. } => {
                CoordinatorHealth::Degraded("this node is not a member of the cluster".to_owned())
            }
        }
    }

    fn missed(&self) -> CoordinatorHealth {
        let longest: Duration = self.config.timing.lease() * MISSED_LEASES;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(heard) = &metrics.heartbeat else { return CoordinatorHealth::Up };
        let silent = |id: &crate::NodeId| {
            let at = heard.get(id).copied().flatten().and_then(|at| when(at.into_inner()));
            at.is_none_or(|at| Instant::now().saturating_duration_since(at) > longest)
        };
        let nodes = metrics.membership_config.membership().nodes();
        let missed: Vec<String> = nodes
            .filter(|(id, _)| **id != self.id && silent(id))
            .map(|(_, member)| member.to_string())
            .collect();
        if missed.is_empty() {
            CoordinatorHealth::Up
        } else {
            CoordinatorHealth::Degraded(format!("no recent contact with: {}", missed.join(", ")))
        }
    }
}
