//! The event types that the members of a group handle, which differ during a deployment.
use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap, HashSet},
};

use super::log::BusLog;

/// The wire names of each member of a group. Empty for other subscriptions.
#[derive(Debug, Default, Clone)]
pub(super) struct GroupVersions {
    names: HashMap<u64, HashSet<&'static str>>,
    is_mixed: bool,
    /// For each name, the first event that was skipped because no member had a handler for it.
    skipped: HashMap<&'static str, u64>,
}

impl GroupVersions {
    /// Adds a member. Returns the names of which it has to catch up, each with its first event.
    pub(super) fn join(&mut self, reader: u64, names: &HashSet<&'static str>) -> Vec<(&'static str, u64)> {
        self.is_mixed |= self.names.values().any(|other| other != names);
        self.names.insert(reader, names.clone());
        self.skipped.extract_if(|name, _| names.contains(name)).collect()
    }

    pub(super) fn leave(&mut self, reader: u64) {
        self.names.remove(&reader);
    }

    pub(super) fn is_handled(&self, name: &str) -> bool {
        self.names.values().any(|names| names.contains(name))
    }

    pub(super) fn skip(&mut self, name: &'static str, sequence: u64) {
        let first = self.skipped.entry(name).or_insert(sequence);
        *first = sequence.min(*first);
    }

    /// The readers that may take an event: those with a handler for it, or else all, so that one of them skips it.
    pub(super) fn able<'a>(
        &self,
        readers: &'a BTreeSet<u64>,
        events: &BusLog,
        sequence: u64,
    ) -> Cow<'a, BTreeSet<u64>> {
        let name =
            self.is_mixed.then(|| events.get(sequence).ok()).flatten().map(|(_, (_, event))| event.name);
        match name.filter(|name| self.is_handled(name)) {
            Some(name) => Cow::Owned(
                self.names
                    .iter()
                    .filter(|(_, names)| names.contains(name))
                    .map(|(reader, _)| *reader)
                    .collect(),
            ),
            None => Cow::Borrowed(readers),
        }
    }
}
