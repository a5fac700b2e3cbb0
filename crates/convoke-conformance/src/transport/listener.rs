use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use convoke_core::{
    BoxFuture,
    backend::{
        sync::Mutex,
        transport::{Consume, Incoming, Settled},
    },
};
use convoke_testing::eventually;

use super::{Gate, text};

type Settle = dyn Fn(Incoming) -> BoxFuture<'static, Settled> + Send + Sync;

/// A test consumer that records events and settles them as configured.
pub struct Listener {
    settle: Box<Settle>,
    seen: Mutex<Vec<Incoming>>,
    begins_at: Mutex<Option<SystemTime>>,
    caught_up: AtomicUsize,
    in_flight: Arc<AtomicUsize>,
    in_flight_peak: AtomicUsize,
}

impl Listener {
    /// Creates a listener that acknowledges each event immediately.
    #[must_use]
    pub fn done() -> Arc<Self> {
        Self::settling(|_| Box::pin(async { Settled::Done }))
    }

    /// Creates a listener that acknowledges each event once it passes the gate.
    #[must_use]
    pub fn behind(gate: &Gate) -> Arc<Self> {
        let gate = gate.clone();
        Self::settling(move |_| {
            let gate = gate.clone();
            Box::pin(async move {
                gate.pass().await;
                Settled::Done
            })
        })
    }

    /// Creates a listener that never settles an event.
    #[must_use]
    pub fn stuck() -> Arc<Self> {
        Self::settling(|_| Box::pin(std::future::pending()))
    }

    /// Creates a listener that settles events with this function.
    #[must_use]
    pub fn settling(
        settle: impl Fn(Incoming) -> BoxFuture<'static, Settled> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            settle: Box::new(settle),
            seen: Mutex::default(),
            begins_at: Mutex::default(),
            caught_up: AtomicUsize::new(0),
            in_flight: Arc::default(),
            in_flight_peak: AtomicUsize::new(0),
        })
    }

    /// Returns the received events, in order.
    #[must_use]
    pub fn seen(&self) -> Vec<Incoming> {
        self.seen.lock().clone()
    }

    /// Returns the received payloads as strings, in order.
    #[must_use]
    pub fn texts(&self) -> Vec<String> {
        self.seen().iter().map(|incoming| text(&incoming.payload)).collect()
    }

    /// Returns the time of the oldest event, if the transport reported that older ones were discarded.
    #[must_use]
    pub fn begins_at(&self) -> Option<SystemTime> {
        *self.begins_at.lock()
    }

    /// Returns how often the transport reported that the listener had caught up.
    #[must_use]
    pub fn caught_up_count(&self) -> usize {
        self.caught_up.load(Ordering::SeqCst)
    }

    /// Returns the highest number of events that were in flight at once.
    #[must_use]
    pub fn in_flight_peak(&self) -> usize {
        self.in_flight_peak.load(Ordering::SeqCst)
    }

    /// Waits until `count` messages have been received.
    pub async fn has_seen(&self, count: usize) {
        eventually("the events arrived", || async {
            let seen = self.texts();
            if seen.len() >= count { Ok(()) } else { Err(format!("{} of {count}: {seen:?}", seen.len())) }
        })
        .await;
    }

    /// Waits until an event with this payload has been received.
    pub async fn has_seen_text(&self, wanted: &str) {
        eventually("the event arrived", || async {
            let seen = self.texts();
            if seen.iter().any(|text| text == wanted) { Ok(()) } else { Err(format!("{seen:?}")) }
        })
        .await;
    }
}

impl Consume for Listener {
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        let in_flight = InFlight::begin(&self.in_flight);
        self.in_flight_peak.fetch_max(self.in_flight.load(Ordering::SeqCst), Ordering::SeqCst);
        self.seen.lock().push(incoming.clone());
        let settle = (self.settle)(incoming);
        Box::pin(async move {
            let settled = settle.await;
            drop(in_flight);
            settled
        })
    }

    fn begins_at(&self, oldest: SystemTime) {
        *self.begins_at.lock() = Some(oldest);
    }

    fn caught_up(&self) {
        self.caught_up.fetch_add(1, Ordering::SeqCst);
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("seen", &self.texts()).finish_non_exhaustive()
    }
}

/// Counts from the hand-over until the event settles or its future is dropped.
struct InFlight(Arc<AtomicUsize>);

impl InFlight {
    fn begin(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(count))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
