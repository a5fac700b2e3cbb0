use super::App;
use crate::{message::Event, runtime::live::Live};

impl App {
    /// Subscribes every node to an event type, so that you can stream the events of a key with
    /// [`Mediator::live`](crate::Mediator::live). The event type needs a `key`.
    #[must_use]
    pub fn live<E: Event>(mut self) -> Self {
        if self.live.add_type(E::NAME) { self.service(Live::<E>::new()) } else { self }
    }

    /// Like [`live`](Self::live), for one stream with all events of the type. Open it with an empty key.
    #[must_use]
    pub fn live_unkeyed<E: Event>(mut self) -> Self {
        self.live.ignore_keys(E::NAME);
        self.live::<E>()
    }
}
