//! How far a node's views have come.
use std::collections::BTreeSet;

use tokio::{sync::watch, time::Instant};

use super::{Barrier, Horizon};
use crate::{
    BoxError,
    backend::{projection::Place, transport::Position},
    runtime::node::NodeInner,
};

/// The progress of the views of a node that has fresh queries on them.
pub(crate) struct FreshViews {
    names: Vec<&'static str>,
    barrier: Barrier,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The newest position that was delivered or passed over.
    seen: Place,
    in_flight: BTreeSet<Place>,
}

impl FreshViews {
    pub(crate) fn new(names: Vec<&'static str>) -> Self {
        Self { barrier: Barrier::new(&names), names, progress: watch::Sender::default() }
    }

    /// Notes a delivery. Calls come in stream order.
    pub(crate) fn delivered(&self, position: Position) {
        self.progress.send_if_modified(|progress| {
            progress.seen = progress.seen.max(position.into());
            progress.in_flight.insert(position.into());
            false
        });
    }

    pub(crate) fn handled(&self, position: Position) {
        self.progress.send_if_modified(|progress| progress.in_flight.remove(&position.into()));
    }

    /// Notes that nothing more will be delivered up to this position.
    pub(crate) fn passed_over(&self, position: Position) {
        self.progress.send_modify(|progress| progress.seen = progress.seen.max(position.into()));
    }

    /// Notes that sequence numbers from `next` on now mean other events.
    pub(crate) fn replaced(&self, next: Position) {
        let seen = Place { epoch: next.epoch, sequence: next.sequence.saturating_sub(1) };
        self.progress.send_replace(Progress { seen, in_flight: BTreeSet::new() });
    }

    pub(super) async fn wait_until_fresh(&self, node: &NodeInner, deadline: Instant) -> Result<(), BoxError> {
        let look = |previous| {
            let reached = self.progress.borrow().seen;
            Horizon::of_stream(node, &self.names, (reached, previous), deadline)
        };
        let Horizon { needed, .. } = self.barrier.pass(node, deadline, look).await?;
        let is_fresh = |progress: &Progress| {
            (needed.sequence == 0 || progress.seen >= needed)
                && progress.in_flight.first().is_none_or(|oldest| *oldest > needed)
        };
        self.progress.subscribe().wait_for(is_fresh).await?;
        if node.view_gaps.hold_fresh_queries() {
            return Err("a view is missing an event".into());
        }
        Ok(())
    }
}
