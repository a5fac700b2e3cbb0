//! The event types that the members of a group handle, which differ during a deployment.
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
};

use super::log::BusLog;
use crate::backend::transport::{NodeIdentity, Subscription};

/// The wire names of each member of a group. Other subscriptions have only a history.
#[derive(Debug, Default, Clone)]
pub(super) struct GroupVersions {
    names: HashMap<u64, HashSet<&'static str>>,
    handlers: HashMap<u64, HashSet<String>>,
    is_mixed: bool,
    /// For each name, the first event that was skipped because no member had a handler for it.
    skipped: HashMap<&'static str, u64>,
    pub(super) history: ReadingHistory,
}

/// What any version of a subscription has read, which outlasts its nodes.
#[derive(Debug, Default, Clone)]
pub(super) struct ReadingHistory {
    pub(super) service: String,
    pub(super) group: Option<String>,
    /// For each wire name, the first sequence number to handle.
    pub(super) starts: BTreeMap<&'static str, u64>,
    pub(super) handlers: BTreeSet<String>,
    /// The highest of the starts, so that later events need no lookup.
    latest_start: u64,
}

impl ReadingHistory {
    /// Notes a wire name. A name that is known keeps its start.
    pub(super) fn reads(
        &mut self,
        node: &NodeIdentity,
        subscription: &Subscription,
        name: &'static str,
        first: u64,
    ) {
        self.service.clone_from(&node.service);
        self.group = if let Subscription::Group(group) = subscription { Some(group.clone()) } else { None };
        self.latest_start = self.latest_start.max(*self.starts.entry(name).or_insert(first));
    }

    pub(super) fn skips(&self, name: &str, sequence: u64) -> bool {
        sequence < self.latest_start && self.starts.get(name).is_some_and(|first| sequence < *first)
    }
}

impl GroupVersions {
    /// Adds a member. Returns the names of which it has to catch up, each with its first event.
    pub(super) fn join(
        &mut self,
        reader: u64,
        names: &HashSet<&'static str>,
        handlers: HashSet<String>,
    ) -> Vec<(&'static str, u64)> {
        self.is_mixed |= self.names.values().any(|other| other != names);
        self.is_mixed |= self.handlers.values().any(|other| *other != handlers);
        self.history.handlers.extend(handlers.iter().cloned());
        self.handlers.insert(reader, handlers);
        self.names.insert(reader, names.clone());
        let start = |name| self.history.starts.get(name).copied().unwrap_or(0);
        let skipped = self.skipped.extract_if(|name, _| names.contains(name));
        skipped.map(|(name, first)| (name, first.max(start(name)))).collect()
    }

    pub(super) fn leave(&mut self, reader: u64) {
        self.names.remove(&reader);
        self.handlers.remove(&reader);
    }

    pub(super) fn is_handled(&self, name: &str) -> bool {
        self.names.values().any(|names| names.contains(name))
    }

    pub(super) fn skip(&mut self, name: &'static str, sequence: u64) {
        let first = self.skipped.entry(name).or_insert(sequence);
        *first = sequence.min(*first);
    }

    pub(super) fn first_skipped(&self, name: &str) -> Option<u64> {
        self.skipped.get(name).copied()
    }

    /// The members that handle a name, except those whose handlers are only part of another one's.
    fn best_for(&self, name: &str) -> BTreeSet<u64> {
        let able = || self.handlers.iter().filter(|(reader, _)| self.names[reader].contains(name));
        let is_best =
            |ours: &HashSet<String>| !able().any(|(_, theirs)| theirs != ours && theirs.is_superset(ours));
        able().filter(|(_, handlers)| is_best(handlers)).map(|(reader, _)| *reader).collect()
    }

    /// Returns `true` if a member that handles a name may take its events.
    pub(super) fn is_for(&self, reader: u64, name: &str) -> bool {
        !self.is_mixed || self.best_for(name).contains(&reader)
    }

    /// Returns `true` if a member may take a replayed dead letter. Only one does, which keeps replays in order.
    pub(super) fn replays(&self, reader: u64, name: &str) -> bool {
        self.best_for(name).first().is_none_or(|first| *first == reader)
    }

    /// The readers that may take an event: those with a handler for it, or else all, so that one of them skips it.
    pub(super) fn able<'a>(
        &self,
        readers: &'a BTreeSet<u64>,
        events: &BusLog,
        sequence: u64,
    ) -> Cow<'a, BTreeSet<u64>> {
        let name =
            self.is_mixed.then(|| events.get(sequence).ok()).flatten().map(|(_, stored)| stored.1.name);
        match name.filter(|name| self.is_handled(name)) {
            Some(name) => Cow::Owned(self.best_for(name)),
            None => Cow::Borrowed(readers),
        }
    }
}
