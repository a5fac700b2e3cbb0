//! The events that a group skips because they were stored before its start.
//!
//! Members drop such events on delivery. Starting a consumer behind them only saves time, and a member of an older release
//! may create one that does not.

use std::{
    collections::{BTreeMap, HashMap},
    time::SystemTime,
};

use convoke_core::backend::{format::UnknownFields, transport::Subscription};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::EventConsumer;
use crate::{
    base::{error::Error, subjects::ConsumerPartitions},
    jetstream::{api::ApiError, event_index::EventIndex},
};

/// The starts of one group, by wire name. A type without one starts at the oldest event.
pub(crate) type TypeStarts = BTreeMap<String, TypeStart>;

/// Where a group started to read an event type.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TypeStart {
    /// The first sequence number to handle.
    first: u64,
    /// The time of the stream's newest event back then. A restored or recreated stream gives the same numbers to later events.
    newest: SystemTime,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl TypeStart {
    pub(crate) fn new(first: u64, newest: SystemTime) -> Self {
        Self { first, newest, unknown: UnknownFields::default() }
    }

    pub(super) fn skips(&self, sequence: u64, stored: SystemTime) -> bool {
        sequence < self.first && stored <= self.newest
    }
}

/// The starts of a node's groups, or `None` while they are being looked up. No consumer attaches during that time.
#[derive(Debug, Clone)]
pub(crate) struct GroupStarts(watch::Sender<Option<HashMap<&'static str, TypeStarts>>>);

impl GroupStarts {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(Some(HashMap::new())))
    }

    pub(crate) fn set(&self, starts: Option<HashMap<&'static str, TypeStarts>>) {
        self.0.send_replace(starts);
    }

    pub(super) async fn known(&self) {
        drop(self.0.subscribe().wait_for(Option::is_some).await); // the sender is ours, so it stays open
    }
}

impl EventConsumer {
    /// Empty, unless it reads a group's events.
    pub(super) fn starts(&self) -> TypeStarts {
        match (&self.spec.subscription, &*self.server.starts.0.borrow()) {
            (Subscription::Group(group), Some(starts)) if self.partitions != ConsumerPartitions::All => {
                starts.get(group.as_str()).cloned().unwrap_or_default()
            }
            _ => TypeStarts::new(),
        }
    }

    /// The lowest sequence number at which the group may want an event with one of these names.
    pub(super) async fn first_wanted(&self, names: &[String]) -> Result<u64, Error> {
        self.events().first_wanted(&self.starts(), names).await.map_err(|error| self.failed(&error))
    }
}

impl EventIndex<'_> {
    /// The lowest of the starts of these types, or 1 if it does not apply to this stream.
    pub(crate) async fn first_wanted(&self, starts: &TypeStarts, names: &[String]) -> Result<u64, ApiError> {
        let lowest =
            names.iter().map(|name| starts.get(name)).min_by_key(|start| start.map(|start| start.first));
        let Some(start) = lowest.flatten().filter(|start| start.first > 1) else { return Ok(1) };
        let last = self.next(start.first - 1).await?;
        Ok(if last.is_some_and(|(sequence, stored)| start.skips(sequence, stored)) { start.first } else { 1 })
    }
}
