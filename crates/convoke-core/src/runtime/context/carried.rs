use std::sync::Arc;

use crate::{backend::transport::Incoming, message::envelope::Envelope, runtime::batch::BatchedEvent};

/// The envelope that a message came with. Not in the context itself: most of a context's size would be its, and a call
/// within the process has none.
pub(crate) enum CarriedEnvelope {
    Nothing,
    Alone(Box<Envelope>),
    /// With the message, which others read too.
    Shared(Arc<Incoming>),
    /// With all events of a batch. The context describes the first one.
    #[expect(clippy::box_collection, reason = "a wider pointer would enlarge every context")]
    Batch(Box<Vec<BatchedEvent>>),
}

impl CarriedEnvelope {
    pub(super) fn envelope(&self) -> Option<&Envelope> {
        match self {
            Self::Nothing => None,
            Self::Alone(envelope) => Some(envelope),
            Self::Shared(incoming) => Some(&incoming.envelope),
            Self::Batch(events) => Some(&events.first()?.0.envelope),
        }
    }
}

impl From<Envelope> for CarriedEnvelope {
    fn from(envelope: Envelope) -> Self {
        Self::Alone(Box::new(envelope))
    }
}

impl From<Option<Box<Envelope>>> for CarriedEnvelope {
    fn from(envelope: Option<Box<Envelope>>) -> Self {
        envelope.map_or(Self::Nothing, Self::Alone)
    }
}

impl From<Vec<BatchedEvent>> for CarriedEnvelope {
    fn from(events: Vec<BatchedEvent>) -> Self {
        Self::Batch(Box::new(events))
    }
}

impl From<Arc<Incoming>> for CarriedEnvelope {
    fn from(incoming: Arc<Incoming>) -> Self {
        Self::Shared(incoming)
    }
}
