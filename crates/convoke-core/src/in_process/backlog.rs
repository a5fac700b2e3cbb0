//! The messages that the consumers of a service have not settled, by message type.
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::SystemTime,
};

use super::{bus::BusHub, log::BusLog};
use crate::{
    backend::{
        report::{Backlog, Backlogs},
        transport::Subscription,
    },
    base::sync::Mutex,
};

/// The sequence numbers of the events that a consumer's readers have taken and not settled.
#[derive(Debug, Default, Clone)]
pub(super) struct EventsInFlight(Arc<Mutex<BTreeSet<u64>>>);

/// Counts an event as in flight until it is dropped.
pub(super) struct EventInFlight(EventsInFlight, u64);

impl EventsInFlight {
    pub(super) fn enter(&self, sequence: u64) -> EventInFlight {
        self.0.lock().insert(sequence);
        EventInFlight(self.clone(), sequence)
    }
}

impl Drop for EventInFlight {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl BusHub {
    pub(super) fn backlogs(&self, service: &str) -> Backlogs {
        let mut backlogs = Backlogs::default();
        for (message, backlog) in by_type(&self.jobs.log, 0, &BTreeSet::new()) {
            backlogs.add(&Subscription::Jobs, "", message, backlog);
        }
        for (consumer, next, earlier) in self.positions(service) {
            let group = consumer.strip_prefix("group__").map(|group| Subscription::Group(group.to_owned()));
            let subscription = group.unwrap_or(Subscription::Node);
            for (message, backlog) in by_type(&self.events, next, &earlier) {
                backlogs.add(&subscription, &consumer, message, backlog);
            }
        }
        backlogs
    }

    /// For each consumer of a service: its name without the service, its next event, and its unsettled earlier events.
    fn positions(&self, service: &str) -> Vec<(String, u64, BTreeSet<u64>)> {
        let (cursors, prefix) = (self.cursors.lock(), format!("{service}__"));
        let own = cursors.iter().filter_map(|(name, cursor)| {
            let name = name.strip_prefix(&prefix)?.to_owned();
            let mut earlier = cursor.in_flight.0.lock().clone();
            earlier.extend(cursor.again.keys().copied().chain(cursor.partitions.sequences()));
            Some((name, cursor.next, earlier))
        });
        own.collect()
    }
}

/// Counts the messages from `next` on, and the `earlier` ones.
fn by_type(log: &BusLog, next: u64, earlier: &BTreeSet<u64>) -> Vec<(&'static str, Backlog)> {
    let mut counts: HashMap<&'static str, (u64, SystemTime)> = HashMap::new();
    log.each_from(earlier.first().map_or(next, |first| next.min(*first)), |sequence, stored, name| {
        if sequence >= next || earlier.contains(&sequence) {
            counts.entry(name).or_insert((0, stored)).0 += 1;
        }
    });
    counts.into_iter().map(|(name, (count, oldest))| (name, Backlog::since(count, oldest))).collect()
}
