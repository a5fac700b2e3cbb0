//! How a consumer's messages are acknowledged. This is where the kinds of subscription differ.

use std::sync::Arc;

use convoke_core::backend::transport::{Consume, ConsumeSpec, InFlightPlace, InFlightWindow, Subscription};

use super::checkpoint_batch::CheckpointBatch;
use crate::base::{subjects::StreamSource, work_in_flight::WorkInFlight};

/// How a consumer's messages are settled. It is chosen once, when the consumer is created.
#[derive(Clone)]
pub(crate) enum Settling {
    /// A node's own events are acknowledged in batches, after the checkpoint is saved.
    Checkpoint(Arc<CheckpointBatch>),
    /// A group's events are acknowledged singly. Each first takes a place in a window that the group's consumers share.
    Window(InFlightWindow),
    /// Replayed events and advisories are acknowledged singly.
    Singly,
    /// Enqueued commands are acknowledged singly, which deletes them from their stream.
    Job,
    /// A view's events are not acknowledged. It keeps its position in memory, and reads the whole stream at every start.
    Never,
}

impl Settling {
    pub(crate) fn new(
        spec: &ConsumeSpec,
        source: StreamSource,
        consume: &Arc<dyn Consume>,
        work: &Arc<WorkInFlight>,
    ) -> Self {
        match (&spec.subscription, source) {
            (Subscription::Node, StreamSource::Events) => {
                Self::Checkpoint(CheckpointBatch::new(Arc::clone(consume), Arc::clone(work)))
            }
            (Subscription::Group(_), StreamSource::Events) => {
                Self::Window(consume.window().unwrap_or_else(|| InFlightWindow::new(spec.in_flight_max)))
            }
            (Subscription::Node | Subscription::Group(_), _) => Self::Singly,
            (Subscription::Jobs, _) => Self::Job,
            (Subscription::View, _) => Self::Never,
        }
    }

    pub(super) fn acks(&self) -> bool {
        !matches!(self, Self::Never)
    }

    pub(super) fn checkpoint(&self) -> Option<&Arc<CheckpointBatch>> {
        if let Self::Checkpoint(batch) = self { Some(batch) } else { None }
    }

    /// Waits for a place in the shared window. Returns `None` if there is no such window.
    pub(super) async fn place(&self) -> Option<InFlightPlace> {
        if let Self::Window(window) = self { Some(window.enter().await) } else { None }
    }
}
