//! Fresh queries: the wait until a read model has every event that was committed before the query arrived.
mod barrier;
mod view_gaps;
mod views;

use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tracing::warn;

use crate::{
    BoxError,
    message::error::DeliveryError,
    runtime::{dispatch::HandlerEndpoint, node::NodeInner},
};
pub(crate) use barrier::{Barrier, Horizon};
pub(crate) use view_gaps::ViewGaps;
pub(crate) use views::FreshViews;

/// How long before its deadline a query stops waiting, so that the caller gets `NotReady` and not a timeout. It is at most
/// half of the remaining time.
const REPLY_MARGIN: Duration = Duration::from_secs(1);

impl NodeInner {
    /// Returns `true` if no command or query may run, because the views are being replayed or lack dropped events.
    pub(crate) fn views_hold_requests(&self) -> bool {
        self.is_replaying() || self.view_gaps.hold_requests()
    }

    pub(crate) fn leader_only_names(&self) -> impl Iterator<Item = &'static str> {
        self.endpoints.values().filter(|one| one.info.options.leader.is_some()).map(|one| one.info.name)
    }

    /// Keeps the node from leading while it would reject every leader-only request.
    pub(crate) fn update_candidacy(&self) {
        if let Some(leading) = self.leading.as_ref().filter(|_| self.leader_only_names().next().is_some()) {
            leading.coordinator.set_candidate(!self.views_hold_requests());
        }
    }
}

impl HandlerEndpoint {
    /// Waits until the handler's read model is fresh.
    pub(crate) async fn wait_until_fresh(
        &self,
        node: &NodeInner,
        deadline: Instant,
    ) -> Result<(), DeliveryError> {
        let by = deadline - REPLY_MARGIN.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let fresh = async {
            match (self.info.read.reads.and_then(|name| node.projections.get(name)), &node.fresh_views) {
                (Some(projection), _) => projection.wait_until_fresh(node, by).await,
                (None, Some(views)) => views.wait_until_fresh(node, by).await,
                (None, None) => Err(BoxError::from("the node has no read model")),
            }
        };
        let error = tokio::select! {
            biased;
            fresh = timeout_at(by, fresh) => match fresh {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => "the outbox or the read model is behind".into(),
            },
            () = node.stopping() => return Err(self.count_not_admitted(DeliveryError::NotReady)),
        };
        if let Some(queries) = node.outage_lines.not_fresh.count() {
            warn!(queries, handler = self.info.title, %error, "failed to wait for a fresh read; replying `NotReady`");
        }
        Err(self.count_not_admitted(DeliveryError::NotReady))
    }
}
