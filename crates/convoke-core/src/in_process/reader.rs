//! Reads the bus's events from a position.
use std::{pin::pin, sync::Arc};

use tokio::time::{Instant, timeout_at};

use super::bus::BusHub;
use crate::{
    BoxFuture,
    backend::transport::{EventReader, Incoming, Outgoing, Position, ReadEvent, TransportError},
};

pub(super) struct LogReader {
    pub(super) bus: Arc<BusHub>,
    pub(super) names: Vec<&'static str>,
    pub(super) next: u64,
}

impl LogReader {
    fn take(&mut self, limit: usize) -> Vec<ReadEvent> {
        let mut events = Vec::new();
        while events.len() < limit
            && let Ok((sequence, event)) = self.bus.events.get(self.next)
        {
            self.next = sequence + 1;
            if self.names.contains(&event.1.name) {
                let (stored, Outgoing { name, payload, envelope, .. }) = (*event).clone();
                let (position, stored) = (Some(Position { epoch: self.bus.epoch.0, sequence }), Some(stored));
                let (name, received) = (name.into(), Instant::now());
                events.push(ReadEvent::Event(Incoming {
                    name,
                    payload,
                    envelope,
                    received,
                    position,
                    stored,
                }));
            }
        }
        events
    }
}

impl EventReader for LogReader {
    fn next(
        &mut self,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<ReadEvent>, TransportError>> {
        Box::pin(async move {
            let bus = self.bus.clone();
            loop {
                let mut stored = pin!(bus.stored.notified());
                stored.as_mut().enable(); // before the read, so that no event is missed
                let events = self.take(limit);
                if !events.is_empty() || timeout_at(deadline, stored).await.is_err() {
                    return Ok(events);
                }
            }
        })
    }
}
