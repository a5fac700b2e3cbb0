use std::sync::{Arc, OnceLock};

use convoke_core::backend::sync::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::event_streams::StreamPlace;

/// What a connection counts toward: first `connections_max`, and `streams_max` once it carries an event stream.
#[derive(Debug)]
pub(super) struct ConnectionPlace {
    for_requests: Mutex<Option<OwnedSemaphorePermit>>,
    for_stream: OnceLock<StreamPlace>,
}

impl ConnectionPlace {
    pub(super) fn new(permit: OwnedSemaphorePermit) -> Arc<Self> {
        Arc::new(Self { for_requests: Mutex::new(Some(permit)), for_stream: OnceLock::new() })
    }

    /// Frees the place for another connection. This one must end with its stream.
    pub(super) fn exchange_for(&self, place: StreamPlace) {
        self.for_stream.get_or_init(|| place);
        *self.for_requests.lock() = None;
    }
}
