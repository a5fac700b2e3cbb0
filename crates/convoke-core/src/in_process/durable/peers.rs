//! Tells the processes on one database about each other's groups.
//!
//! Any of them may publish or relay an event, so each stores it for the groups of all that are running. They list themselves in
//! one record. A process is gone when its count of heartbeats has stood still for several reads, so neither clocks nor an
//! outage of the database matter.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::{debug, warn};
use uuid::Uuid;

use super::DurableBus;
use crate::backend::{
    format::{RecordFormat, UnknownFields},
    store::{InboxStore, RecordContent, StoreError, VersionedRecord},
};

const READ_EVERY: Duration = Duration::from_secs(1);
/// How long a start waits for the record, and then for the other processes to read it.
const START_WAIT: Duration = Duration::from_secs(2);
/// The reads between two heartbeats of a process.
const READS_PER_HEARTBEAT: u32 = 3;
/// The reads without a heartbeat after which a process is gone.
const SILENT_READS_MAX: u32 = 15;

/// The wire names of each group, by its queue.
pub(super) type GroupTypes = BTreeMap<String, BTreeSet<String>>;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct PeersRecord {
    processes: BTreeMap<String, Peer>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Peer {
    heartbeats: u64,
    groups: GroupTypes,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl RecordContent for PeersRecord {
    const FORMAT: RecordFormat = RecordFormat::new("list of processes", 1);
}

/// What one process knows of the groups of its service.
#[derive(Default)]
pub(super) struct ServiceGroups {
    pub(super) own: GroupTypes,
    others: Vec<GroupTypes>,
    /// The store of the record, and this process's ID in it.
    joined: Option<(Arc<dyn InboxStore>, String)>,
    has_left: bool,
    /// The heartbeats of each listed process, and the number of reads since they changed.
    seen: BTreeMap<String, (u64, u32)>,
}

impl ServiceGroups {
    /// The queues that get an event. One can appear several times.
    pub(super) fn queues_for(&self, name: &str) -> impl Iterator<Item = &String> {
        let groups = self.others.iter().chain([&self.own]).flatten();
        groups.filter(move |(_, names)| names.contains(name)).map(|(queue, _)| queue)
    }

    /// Returns `true` if another process reads all of this one's types in a queue, and more. Only it can keep their order.
    pub(super) fn is_left_to_another(&self, queue: &str) -> bool {
        let (own, mut others) =
            (self.own.get(queue), self.others.iter().filter_map(|other| other.get(queue)));
        others.any(|names| own.is_none_or(|own| names.len() > own.len() && names.is_superset(own)))
    }

    /// Removes the processes that are gone, and this one if it has left. Returns `true` if the record has changed.
    fn refresh(&self, record: &mut PeersRecord, id: &str) -> bool {
        let is_silent = |id: &str, peer: &Peer, reads_min| {
            self.seen.get(id).is_some_and(|(beats, reads)| *beats == peer.heartbeats && *reads >= reads_min)
        };
        let listed = record.processes.len();
        record.processes.retain(|other, peer| {
            if other == id { !self.has_left } else { !is_silent(other, peer, SILENT_READS_MAX) }
        });
        let is_due = record.processes.get(id).is_none_or(|own| is_silent(id, own, READS_PER_HEARTBEAT - 1));
        if is_due && !self.has_left {
            let own = record.processes.entry(id.to_owned()).or_default();
            (own.heartbeats, own.groups) = (own.heartbeats + 1, self.own.clone());
            return true;
        }
        record.processes.len() < listed
    }

    fn note(&mut self, record: PeersRecord, id: &str) {
        let (seen, known) = (std::mem::take(&mut self.seen), std::mem::take(&mut self.others));
        for (other, Peer { heartbeats, groups, .. }) in record.processes {
            let silent = seen.get(&other).filter(|(before, _)| *before == heartbeats);
            self.seen.insert(other.clone(), (heartbeats, silent.map_or(0, |(_, reads)| reads + 1)));
            if other == id || groups == self.own {
                continue;
            }
            if !known.contains(&groups) {
                warn!(
                    own = ?self.own, other = ?groups,
                    "another process has other groups; a group gets events only while a process with its handlers is running"
                );
            }
            self.others.push(groups);
        }
    }
}

impl DurableBus {
    /// Lists this process, and waits until those with other groups know of it. It precedes the relay and the handlers.
    pub(super) async fn join_peers(self: &Arc<Self>, records: Arc<dyn InboxStore>, tasks: &mut JoinSet<()>) {
        self.groups.lock().joined = Some((records, Uuid::now_v7().to_string()));
        let _ = timeout(START_WAIT, self.compare_peers()).await; // the task repeats it
        let bus = self.clone();
        tasks.spawn(async move {
            loop {
                sleep(READ_EVERY).await;
                if let Err(error) = bus.compare_peers().await {
                    debug!(%error, "failed to read the groups of other processes; retrying");
                }
            }
        });
        if !self.groups.lock().others.is_empty() {
            sleep(START_WAIT).await;
        }
    }

    /// Unlists this process. It goes on reading the record, because it still relays.
    pub(in crate::in_process) async fn leave_peers(&self) {
        self.groups.lock().has_left = true;
        let _ = self.compare_peers().await; // the others notice its silence
    }

    async fn compare_peers(&self) -> Result<(), StoreError> {
        let Some((records, id)) = self.groups.lock().joined.clone() else { return Ok(()) };
        let mut record = VersionedRecord::load(&records, format!("{}:@processes", self.scope)).await?;
        record.update(|record| self.groups.lock().refresh(record, &id)).await?;
        self.groups.lock().note(record.value, &id);
        Ok(())
    }
}
