//! The record that the processes of a service share. It does no I/O.
//!
//! Only its subscriptions decide who gets an event. Its processes decide who reads a queue, and when a subscription is unread.
//! Time is a count of ticks that running processes advance, so neither clocks nor downtime end anything.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::rows::{GROUP, JOB, REPLAY, TIMER};
use crate::backend::{
    format::{RecordFormat, UnknownFields},
    store::RecordContent,
};

/// The subscriber that stands for projections and kept types. All others are the queues of groups.
pub(in crate::in_process) const HISTORY: &str = "history";
/// The shortest time between two ticks.
pub(super) const TICK: Duration = Duration::from_secs(3);
/// The ticks without a heartbeat after which a process is gone.
const SILENT_TICKS_MAX: u64 = 5;
/// The most listed processes. One that crashes before its first tick would otherwise add an entry at each start.
const PROCESSES_MAX: usize = 64;

/// The wire names of each subscriber.
pub(super) type SubscribedTypes = BTreeMap<String, BTreeSet<String>>;

/// 0.1.3 uses only the heartbeats and groups of `processes`, and preserves the rest.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ServiceRecord {
    pub(super) tick: u64,
    /// For each wire name, its subscribers and the last tick at which a process had their handlers.
    pub(super) subscriptions: BTreeMap<String, BTreeMap<String, u64>>,
    /// The types of which the history lacks an event.
    pub(super) unkept: BTreeSet<String>,
    pub(super) processes: BTreeMap<String, Process>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Process {
    heartbeats: u64,
    /// The count of heartbeats at the tick `seen`.
    counted: u64,
    pub(super) seen: u64,
    /// The groups that it offers to read.
    pub(super) groups: SubscribedTypes,
    /// All that it has handlers for.
    pub(super) handles: SubscribedTypes,
    /// The wire names of its commands. `None` for 0.1.3.
    pub(super) jobs: Option<BTreeSet<String>>,
    /// True until the app's health checks have passed once.
    pub(super) is_unchecked: bool,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl RecordContent for ServiceRecord {
    const FORMAT: RecordFormat = RecordFormat::new("list of subscriptions", 1);
}

impl Process {
    /// Returns `true` for 0.1.3, which stores events only for its own projections and for the groups of listed processes.
    pub(super) fn ignores_subscriptions(&self) -> bool {
        self.jobs.is_none()
    }

    pub(super) fn reads(&self, queue: &str) -> bool {
        match queue.strip_prefix(JOB).or_else(|| queue.strip_prefix(TIMER)) {
            Some(name) => self.jobs.as_ref().is_none_or(|jobs| jobs.contains(name)),
            None => self.groups.contains_key(queue) || queue.starts_with(REPLAY),
        }
    }

    /// Each subscriber with each of its wire names.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = (&String, &String)> {
        let all = if self.ignores_subscriptions() { &self.groups } else { &self.handles };
        all.iter().flat_map(|(subscriber, names)| names.iter().map(move |name| (subscriber, name)))
    }
}

impl ServiceRecord {
    pub(super) fn subscribers(&self, name: &str) -> impl Iterator<Item = &String> {
        self.subscriptions.get(name).into_iter().flat_map(BTreeMap::keys)
    }

    pub(super) fn is_read(&self, subscriber: &str, name: &str) -> bool {
        let mut all = self.processes.values().flat_map(Process::subscriptions);
        all.any(|one| one.0 == subscriber && one.1 == name)
    }

    /// The subscribers and wire names for which no process has had handlers for this long.
    pub(super) fn unread_for(&self, time: Duration) -> Vec<(String, String)> {
        let all = self.subscriptions.iter().flat_map(|(name, all)| all.iter().map(move |one| (name, one)));
        all.filter(|(_, (_, read))| self.tick.saturating_sub(**read) >= time.as_secs() / TICK.as_secs())
            .filter(|(name, (subscriber, _))| !self.is_read(subscriber, name))
            .map(|(name, (subscriber, _))| (subscriber.clone(), name.clone()))
            .collect()
    }

    /// Returns `true` if another process is to read a queue: one that has passed its checks while `own` has not, or else one
    /// that reads more of a group's types, because only it can keep their order.
    pub(super) fn is_left_to_another(&self, own: &Process, queue: &str) -> bool {
        self.processes.values().filter(|other| other.reads(queue)).any(|other| {
            if own.is_unchecked != other.is_unchecked {
                return own.is_unchecked;
            }
            let types = own.handles.get(queue).zip(other.groups.get(queue));
            types.is_some_and(|(own, other)| other.len() > own.len() && other.is_superset(own))
        })
    }

    /// Lists a process, unlists the silent ones, and subscribes for the rest. Returns `false` if its entry was current.
    pub(super) fn heartbeat(&mut self, id: &str, own: &Process) -> bool {
        let (tick, listed) = (self.tick, self.processes.get(id));
        if listed.is_some_and(|listed| listed.seen == tick && listed.is_unchecked == own.is_unchecked) {
            return false;
        }
        self.processes.remove(id);
        for process in self.processes.values_mut().filter(|one| one.counted != one.heartbeats) {
            (process.counted, process.seen) = (process.heartbeats, tick);
        }
        self.processes.retain(|_, process| tick.saturating_sub(process.seen) <= SILENT_TICKS_MAX);
        if self.processes.len() >= PROCESSES_MAX {
            self.processes.pop_last(); // if it is running, it lists itself again
        }
        // 0.1.3 would leave a group to a process that offers more types, even if that one never reads.
        let mut groups = own.handles.clone();
        groups.retain(|queue, _| {
            queue.starts_with(GROUP) && !(own.is_unchecked && self.is_left_to_another(own, queue))
        });
        let own = Process { heartbeats: tick, counted: tick, seen: tick, groups, ..own.clone() };
        self.processes.insert(id.to_owned(), own);
        for (subscriber, name) in self.processes.values().flat_map(Process::subscriptions) {
            self.subscriptions.entry(name.clone()).or_default().insert(subscriber.clone(), tick);
        }
        true
    }
}
