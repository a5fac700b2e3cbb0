//! Where jobs, dead letters and parked messages wait: in memory, or in the database's table.
use std::{future::ready, sync::Arc, time::SystemTime};

use tokio::time::Instant;
use uuid::Uuid;

use super::{
    Bus,
    bus::BusHub,
    dead_letters::BusParking,
    durable::{DurableBus, TableLetters},
};
use crate::backend::{
    dead_letter::{DeadLetter, DeadLetters},
    parking::ParkingStore,
    queue::QueueCall,
    transport::{Cancellation, DelayedCommand, DelayedPage, Outgoing, Receipt},
};

/// The methods of `Transport` that use only one of the two. None has a default, so neither side can lack one.
pub(super) trait WorkQueues: Sync {
    fn enqueue(&self, job: Outgoing, due: Option<SystemTime>, by: Instant) -> QueueCall<'_, Receipt>;
    fn enqueue_copy(&self, of: u128, job: Outgoing, due: SystemTime, by: Instant) -> QueueCall<'_, Receipt>;
    fn cancel(&self, id: Uuid, by: Instant) -> QueueCall<'_, bool>;
    fn cancel_copies(&self, id: Uuid, by: Instant) -> QueueCall<'_, Cancellation>;
    fn delayed(&self, after: u64, limit: usize, by: Instant) -> QueueCall<'_, DelayedPage>;
    fn find_delayed(&self, id: Uuid, by: Instant) -> QueueCall<'_, Option<DelayedCommand>>;
    fn delayed_copies(&self, id: Uuid, by: Instant) -> QueueCall<'_, Vec<DelayedCommand>>;
    fn dead_letter(&self, service: String, letter: DeadLetter, by: Instant) -> QueueCall<'_, u64>;
    fn dead_letters(&self) -> Arc<dyn DeadLetters>;
    fn parking(&self, service: String) -> Arc<dyn ParkingStore>;
}

impl WorkQueues for Arc<BusHub> {
    fn enqueue(&self, job: Outgoing, due: Option<SystemTime>, _: Instant) -> QueueCall<'_, Receipt> {
        Box::pin(async move {
            match due {
                Some(due) => self.schedule(job, due, None),
                None => BusHub::enqueue(self, job),
            }
        })
    }

    fn enqueue_copy(&self, of: u128, job: Outgoing, due: SystemTime, _: Instant) -> QueueCall<'_, Receipt> {
        Box::pin(async move { self.schedule(job, due, Some(of)) })
    }

    fn cancel(&self, id: Uuid, _: Instant) -> QueueCall<'_, bool> {
        Box::pin(async move { Ok(BusHub::cancel(self, id)) })
    }

    fn cancel_copies(&self, id: Uuid, _: Instant) -> QueueCall<'_, Cancellation> {
        Box::pin(async move { Ok(BusHub::cancel_copies(self, id)) })
    }

    fn delayed(&self, after: u64, limit: usize, _: Instant) -> QueueCall<'_, DelayedPage> {
        Box::pin(ready(Ok(self.scheduled.lock().page(after, limit))))
    }

    fn find_delayed(&self, id: Uuid, _: Instant) -> QueueCall<'_, Option<DelayedCommand>> {
        Box::pin(ready(Ok(self.scheduled.lock().find(&id).cloned())))
    }

    fn delayed_copies(&self, id: Uuid, _: Instant) -> QueueCall<'_, Vec<DelayedCommand>> {
        let scheduled = self.scheduled.lock();
        let copies = scheduled.other_copies(id).chain([id]).filter_map(|id| scheduled.find(&id).cloned());
        Box::pin(ready(Ok(copies.collect())))
    }

    fn dead_letter(&self, service: String, letter: DeadLetter, _: Instant) -> QueueCall<'_, u64> {
        Box::pin(async move {
            let number = self.letters.dead_letter(&service, letter)?;
            self.stored.notify_waiters(); // an evicted dead letter may have released its key
            Ok(number)
        })
    }

    fn dead_letters(&self) -> Arc<dyn DeadLetters> {
        Bus::of(self.clone()).letters()
    }

    fn parking(&self, service: String) -> Arc<dyn ParkingStore> {
        Arc::new(BusParking { bus: self.clone(), service })
    }
}

impl WorkQueues for Arc<DurableBus> {
    fn enqueue(&self, job: Outgoing, due: Option<SystemTime>, by: Instant) -> QueueCall<'_, Receipt> {
        Box::pin(DurableBus::enqueue(self, job, due, None, by))
    }

    fn enqueue_copy(&self, of: u128, job: Outgoing, due: SystemTime, by: Instant) -> QueueCall<'_, Receipt> {
        Box::pin(DurableBus::enqueue(self, job, Some(due), Some(of), by))
    }

    fn cancel(&self, id: Uuid, by: Instant) -> QueueCall<'_, bool> {
        Box::pin(async move {
            Ok(matches!(DurableBus::cancel(self, id, false, by).await?, Cancellation::Removed(_)))
        })
    }

    fn cancel_copies(&self, id: Uuid, by: Instant) -> QueueCall<'_, Cancellation> {
        Box::pin(DurableBus::cancel(self, id, true, by))
    }

    fn delayed(&self, after: u64, limit: usize, by: Instant) -> QueueCall<'_, DelayedPage> {
        Box::pin(DurableBus::delayed(self, after, limit, by))
    }

    fn find_delayed(&self, id: Uuid, by: Instant) -> QueueCall<'_, Option<DelayedCommand>> {
        Box::pin(DurableBus::find_delayed(self, id, by))
    }

    fn delayed_copies(&self, id: Uuid, by: Instant) -> QueueCall<'_, Vec<DelayedCommand>> {
        Box::pin(DurableBus::delayed_copies(self, id, by))
    }

    fn dead_letter(&self, _: String, letter: DeadLetter, by: Instant) -> QueueCall<'_, u64> {
        Box::pin(DurableBus::dead_letter(self, letter, by))
    }

    fn dead_letters(&self) -> Arc<dyn DeadLetters> {
        Arc::new(TableLetters(self.clone()))
    }

    fn parking(&self, _: String) -> Arc<dyn ParkingStore> {
        Arc::new(TableLetters(self.clone()))
    }
}
