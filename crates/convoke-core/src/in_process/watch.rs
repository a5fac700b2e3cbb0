use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use super::{bus::BusHub, dead_letters::DeadLetterAdmin};
use crate::{
    backend::dead_letter::{DeadLetter, DeadLetters},
    base::test_clock::TestClock,
    message::{
        Message,
        codec::Limits,
        payload::{Payload, take},
    },
};

/// How often [`Bus::settled`] yields to a reader before it sleeps. Paused time does not advance while a task yields.
const YIELDS_MAX: u32 = 1000;

/// A test handle to an in-process bus. It records messages, tracks in-flight work and injects faults.
#[derive(Clone)]
pub struct Bus {
    bus: Arc<BusHub>,
}

impl Bus {
    pub(super) fn of(bus: Arc<BusHub>) -> Self {
        Self { bus }
    }

    /// Encodes and decodes all later messages, even within the process, so that tests find serialization
    /// errors.
    pub fn encode_always(&self) {
        self.bus.set_encodes(true);
    }

    /// Returns the bus's fault injection settings.
    pub fn faults(&self) -> &Faults {
        &self.bus.faults
    }

    /// Waits until every request has a response and every subscriber has settled every event.
    ///
    /// It tracks in-flight messages instead of sleeping.
    pub async fn settled(&self) {
        let mut yields = 0;
        loop {
            self.bus.pending.rest().await;
            // A reader may be about to take an event that was stored just now: it is behind, not at rest.
            if !self.bus.is_behind() {
                return;
            }
            if yields < YIELDS_MAX {
                yields += 1;
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    /// Returns the clock that a test can move forward. Only timers that start after the first call follow it.
    #[doc(hidden)]
    pub fn clock(&self) -> Arc<TestClock> {
        self.bus.clock.get_or_init(|| Arc::new(TestClock::new())).clone()
    }

    /// Returns the number of requests, events and jobs that nodes have taken and not settled.
    #[doc(hidden)]
    pub fn in_flight(&self) -> usize {
        self.bus.pending.count()
    }

    /// Returns `true` if any delayed commands are waiting.
    pub fn has_scheduled(&self) -> bool {
        self.bus.has_scheduled()
    }

    /// Returns the published events of type `E` that the bus still retains, oldest first.
    pub fn published<E: Message>(&self) -> Vec<E> {
        let events = self.bus.events.all().into_iter().filter(|event| event.name == E::NAME);
        events.filter_map(|event| value(event.payload)).collect()
    }

    /// Returns the commands of type `C` that were sent over the bus, oldest first.
    ///
    /// The bus retains the newest 10,000 commands and queries. It records them only after
    /// [`encode_always`](Self::encode_always) has been called.
    pub fn sent<C: Message>(&self) -> Vec<C> {
        let sent = self.bus.requests().into_iter().filter(|(name, _)| *name == C::NAME);
        sent.filter_map(|(_, payload)| value(payload)).collect()
    }

    /// The enqueued commands of type `C` that are due and not settled, oldest first.
    pub fn enqueued<C: Message>(&self) -> Vec<C> {
        let jobs = self.bus.jobs.log.all().into_iter().filter(|job| job.name == C::NAME);
        jobs.filter_map(|job| value(job.payload)).collect()
    }

    /// Returns a handle for replaying and dropping dead letters.
    pub fn letters(&self) -> Arc<dyn DeadLetters> {
        Arc::new(DeadLetterAdmin(self.bus.clone()))
    }

    /// Returns the dead-lettered messages.
    pub fn dead_letters(&self) -> Vec<DeadLetter> {
        self.bus.letters.all()
    }
}

fn value<M: Message>(payload: Payload) -> Option<M> {
    match payload {
        Payload::Message(body) => take(body),
        Payload::Bytes { codec, bytes } => codec.decode(&bytes, &Limits::default()).ok(),
        Payload::Answer(_) => None,
    }
}

impl fmt::Debug for Bus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bus")
    }
}

/// The fault injection settings of a bus.
#[derive(Debug, Default)]
pub struct Faults {
    twice: AtomicBool,
    again: AtomicBool,
}

impl Faults {
    /// Delivers every later event twice, concurrently, to each consumer.
    pub fn deliver_twice(&self, on: bool) {
        self.twice.store(on, Ordering::Relaxed);
    }

    /// Delivers every later event again after it is settled, as a broker does if an acknowledgement is lost.
    pub fn redeliver(&self, on: bool) {
        self.again.store(on, Ordering::Relaxed);
    }

    pub(super) fn redelivers(&self) -> bool {
        self.again.load(Ordering::Relaxed)
    }

    pub(super) fn delivers_twice(&self) -> bool {
        self.twice.load(Ordering::Relaxed)
    }
}
