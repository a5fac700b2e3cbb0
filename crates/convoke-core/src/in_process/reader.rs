//! Reads the bus's events from a position.
use std::{pin::pin, sync::Arc};

use tokio::time::{Instant, timeout_at};

use super::{bus::BusHub, log::StoredMessage};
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
                events.push(read(&self.bus, sequence, &event));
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

pub(super) fn next_in_partition(bus: &BusHub, partition: u8, mut first: u64) -> Option<ReadEvent> {
    loop {
        let (sequence, event) = bus.events.get(first).ok()?;
        if event.1.partition == partition {
            return Some(read(bus, sequence, &event));
        }
        first = sequence + 1;
    }
}

fn read(bus: &BusHub, sequence: u64, event: &StoredMessage) -> ReadEvent {
    let (stored, Outgoing { name, payload, envelope, .. }) = (**event).clone();
    let (position, stored) = (Some(Position { epoch: bus.epoch.0, sequence }), Some(stored));
    let (name, received) = (name.into(), Instant::now());
    ReadEvent::Event(Incoming { name, payload, envelope, received, position, stored })
}
