//! Sends an atomic batch, of which only the last message is acknowledged.

use std::time::Duration;

use async_nats::{HeaderMap, Subject};
use bytes::Bytes;
use convoke_core::backend::transport::{TransportError, TransportErrorKind};
use tokio::time::{Instant, timeout_at};

use super::{CONFIRM_MAX, StreamPublisher};

/// How long events go one by one after a batch got no reply. The link may be too slow for a whole batch, and the server keeps
/// an unfinished one for 10 s by default.
const RESTS_FOR: Duration = Duration::from_secs(10);

/// A message with the headers of its batch.
pub(crate) struct BatchEntry {
    pub(crate) subject: Subject,
    pub(crate) headers: HeaderMap,
    pub(crate) payload: Bytes,
}

impl StreamPublisher {
    /// Returns `false` while only single messages are worth trying, because they wait and retry.
    pub(crate) fn takes_batches(&self) -> bool {
        let rests = self.batch_timed_out.lock().is_some_and(|at| at.elapsed() < RESTS_FOR);
        !rests && self.link.is_connected() && !self.vitals.holds_writes()
    }

    /// Makes one attempt. If any message is rejected or lost, the server rejects the last one and stores none.
    pub(crate) async fn publish_batch(
        &self,
        mut entries: Vec<BatchEntry>,
        deadline: Instant,
    ) -> Result<(), TransportError> {
        let Some(last) = entries.pop() else { return Ok(()) };
        let deadline = deadline.min(Instant::now() + CONFIRM_MAX);
        let sending = async {
            let _permit = self.window.acquire().await; // the window is never closed
            for BatchEntry { subject, headers, payload } in entries {
                let sent = self.link.client().publish_with_headers(subject, headers, payload).await;
                sent.map_err(|error| TransportError::new(TransportErrorKind::Unavailable, error))?;
            }
            self.publish_once(&last.subject, last.headers, last.payload, deadline).await.map(drop)
        };
        let stored =
            timeout_at(deadline, sending).await.unwrap_or_else(|_| Err(TransportErrorKind::TimedOut.into()));
        if stored.as_ref().is_err_and(|error| error.kind() == TransportErrorKind::TimedOut) {
            *self.batch_timed_out.lock() = Some(Instant::now());
        }
        stored
    }
}
