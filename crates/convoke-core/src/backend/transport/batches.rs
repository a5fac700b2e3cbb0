use tokio::time::Instant;

use super::{error::TransportError, message::Outgoing};
use crate::BoxFuture;

/// Stores several events in order, in one round trip to the broker.
pub trait EventBatches: Send + Sync {
    /// Stores all events, or fails and stores at most the first ones. It stores none if the broker already has the
    /// ID of any of them.
    ///
    /// After an error, publish the events one by one. That keeps their order even if the batch is stored late: it either
    /// precedes the first of them, and they are duplicates, or it is rejected.
    fn publish_batch(
        &self,
        events: Vec<Outgoing>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), TransportError>>;
}
