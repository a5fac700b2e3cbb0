//! Fixes where each group starts to read its new event types.
use super::durable;
use crate::{
    backend::transport::{GroupPlan, KnownGroups, NodeIdentity, Subscription, TransportError},
    in_process::bus::{BusHub, DurableCursor},
};

/// Holds the cursors throughout, so that the first of two starting nodes decides for both.
pub(in crate::in_process) fn prepare_groups(
    bus: &BusHub,
    node: &NodeIdentity,
    plan: &GroupPlan,
) -> Result<(), TransportError> {
    let (log, mut cursors) = (&bus.events, bus.cursors.lock());
    let mut known = KnownGroups::new();
    for cursor in cursors.values().filter(|cursor| cursor.versions.history.service == node.service) {
        let history = &cursor.versions.history;
        let group = known.entry(history.group.clone()).or_default();
        group.handlers.extend(history.handlers.iter().cloned());
        for (name, first) in &history.starts {
            let next = cursor.versions.first_skipped(name).unwrap_or(cursor.next).max(*first);
            group.next.insert((*name).to_owned(), next);
        }
    }
    let end = log.last() + 1;
    for added in plan.added_types(&known, end, |name| log.find(name, 0..end).len() as u64)? {
        let subscription = Subscription::Group(added.group.to_owned());
        let Some(name) = durable(node, &subscription) else { continue };
        let cursor =
            cursors.entry(name).or_insert(DurableCursor { next: log.first(), ..DurableCursor::default() });
        cursor.versions.history.reads(node, &subscription, added.name, added.first.unwrap_or(0));
    }
    Ok(())
}
