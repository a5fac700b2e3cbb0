//! Publishes the consecutive events of a busy partition in one round trip.

use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::{
    backend::{
        trace::MessageSpan,
        transport::{Outgoing, TransportErrorKind},
    },
    runtime::shared::NodeShared,
};

impl NodeShared {
    /// Returns `true` if the broker has all events. Otherwise the caller publishes them one by one, which finds the one that is
    /// rejected or a duplicate. A batch takes at most half the time, so that the rest is left for that.
    pub(super) async fn publish_batch(&self, events: &[&Outgoing], deadline: Instant) -> bool {
        if events.len() < 2 {
            return false;
        }
        let Some(batches) = self.transport.event_batches(events.len()) else { return false };
        let mut events: Vec<_> = events.iter().copied().cloned().collect();
        let begin =
            |event: &mut Outgoing| MessageSpan::publish(&*self.transport, event.name, &mut event.envelope);
        let spans: Vec<_> = events.iter_mut().filter_map(begin).collect();
        let half_time = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        let stored = timeout_at(deadline, batches.publish_batch(events, half_time)).await;
        let Err(error) = stored.unwrap_or_else(|_| Err(TransportErrorKind::TimedOut.into())) else {
            return true;
        };
        debug!(%error, "failed to publish a batch of outbox events; publishing them one by one");
        spans.into_iter().for_each(|span| span.fail(|| error.to_string()));
        false
    }
}
