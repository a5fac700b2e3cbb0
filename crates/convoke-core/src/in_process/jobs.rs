//! Enqueued commands: one queue for each type, shared by all nodes that handle it.
use std::{
    collections::{BTreeMap, HashMap},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{sync::Notify, time::sleep};

use super::{
    bus::BusHub,
    consumer::deliver,
    log::BusLog,
    member::{BusMembership, PendingItem},
};
use crate::{
    backend::transport::{
        Consume, ConsumeSpec, InFlightWindow, Outgoing, Receipt, Settled, TransportError, TransportErrorKind,
    },
    base::sync::Mutex,
};

/// The most unsettled commands of one type, including delayed ones. Each type has its own limit, so a full queue blocks no other.
const JOBS_PER_TYPE_MAX: usize = 131_072;
/// The interval at which a reader asks a consumer that had no room for a waiting command.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// The enqueued commands of a bus that are due and not settled.
#[derive(Default)]
pub(super) struct BusJobs {
    pub(super) log: BusLog,
    queues: Mutex<JobQueues>,
}

#[derive(Default)]
struct JobQueues {
    /// The sequence numbers that wait for a node, each with the reader that handed it back. No queue is empty.
    waiting: HashMap<&'static str, BTreeMap<u64, Option<u64>>>,
    /// The readers of each command, and their services.
    readers: HashMap<&'static str, BTreeMap<u64, String>>,
    /// The number of commands of each type that are delayed, waiting or in flight.
    unsettled: HashMap<&'static str, usize>,
}

impl JobQueues {
    fn release(&mut self, name: &'static str) {
        self.unsettled.entry(name).and_modify(|count| *count -= 1);
    }
}

impl BusJobs {
    pub(super) fn unsettled(&self) -> usize {
        self.queues.lock().unsettled.values().sum()
    }

    /// Reserves room for a command until it is settled or cancelled.
    pub(super) fn reserve(&self, name: &'static str) -> Result<(), TransportError> {
        let mut queues = self.queues.lock();
        let unsettled = queues.unsettled.entry(name).or_default();
        if *unsettled >= JOBS_PER_TYPE_MAX {
            let full = format!("the queue of `{name}` is full: it holds {JOBS_PER_TYPE_MAX} commands");
            return Err(TransportError::new(TransportErrorKind::Unavailable, full));
        }
        *unsettled += 1;
        Ok(())
    }

    pub(super) fn release(&self, name: &'static str) {
        self.queues.lock().release(name);
    }

    /// Stores a command for which room is reserved.
    pub(super) fn push(&self, message: Outgoing) -> Receipt {
        let (mut queues, name) = (self.queues.lock(), message.name);
        let receipt = self.log.append(message);
        if receipt.duplicate {
            queues.release(name);
        } else {
            queues.waiting.entry(name).or_default().insert(receipt.sequence, None);
        }
        receipt
    }

    /// Removes a command, unless a node has taken it.
    pub(super) fn erase(&self, name: &str, sequence: u64) {
        let mut queues = self.queues.lock();
        let Some((&name, _)) = queues.waiting.get_key_value(name) else { return };
        if queues.waiting.get_mut(name).and_then(|queue| queue.remove(&sequence)).is_some() {
            queues.waiting.retain(|_, queue| !queue.is_empty());
            queues.release(name);
            self.log.remove(sequence);
        }
    }

    /// Returns `true` if a command waits that a running node handles.
    pub(super) fn is_behind(&self) -> bool {
        let queues = self.queues.lock();
        queues.waiting.keys().any(|name| queues.readers.get(name).is_some_and(|readers| !readers.is_empty()))
    }

    /// The number of waiting commands that a service handles.
    pub(super) fn waiting_for(&self, service: &str) -> usize {
        let queues = self.queues.lock();
        let handles = |name| queues.readers.get(name).is_some_and(|all| all.values().any(|of| of == service));
        queues.waiting.iter().filter(|(name, _)| handles(*name)).map(|(_, queue)| queue.len()).sum()
    }
}

/// Takes the commands that one node handles.
struct JobReader {
    bus: Arc<BusHub>,
    membership: Arc<BusMembership>,
    id: u64,
    consume: Arc<dyn Consume>,
    /// Applies to each type, so that the backlog of one delays no other.
    in_flight_max: usize,
    /// The types whose limit rises while their jobs wait behind a busy key or tenant.
    windows: HashMap<&'static str, InFlightWindow>,
    in_flight: Arc<JobsInFlight>,
}

#[derive(Default)]
struct JobsInFlight {
    by_name: Mutex<HashMap<&'static str, usize>>,
    settled: Notify,
}

pub(super) fn start(
    bus: &Arc<BusHub>,
    membership: &Arc<BusMembership>,
    spec: ConsumeSpec,
    consume: Arc<dyn Consume>,
) {
    let id = bus.reader_id();
    let windows = spec.names.iter().filter_map(|name| Some((*name, consume.job_window(name)?))).collect();
    let mut queues = bus.jobs.queues.lock();
    for name in spec.names {
        queues.readers.entry(name).or_default().insert(id, membership.identity.service.clone());
    }
    drop(queues);
    let (bus, membership, in_flight_max) = (bus.clone(), membership.clone(), spec.in_flight_max.max(1));
    tokio::spawn(
        JobReader { bus, membership, id, consume, in_flight_max, windows, in_flight: Arc::default() }.run(),
    );
}

impl JobReader {
    async fn run(self) {
        let mut left = pin!(self.membership.left());
        while self.membership.is_here() {
            let mut stored = pin!(self.bus.stored.notified());
            stored.as_mut().enable(); // before the look, so that no command is missed
            let (mut lacks_room, mut full) = (false, Vec::new());
            if let Some((name, sequence, underway)) = self.take(&mut lacks_room, &mut full) {
                self.hand_over(name, sequence, underway);
                tokio::task::consume_budget().await;
                continue;
            }
            let mut widened = FuturesUnordered::new();
            for (window, extra) in full {
                widened.push(window.wider_than(extra));
            }
            tokio::select! {
                biased;
                () = &mut left => return,
                () = stored => {}
                Some(()) = widened.next() => {}
                () = self.in_flight.settled.notified() => {}
                () = async { sleep(ASK_EVERY).await }, if lacks_room => {}
            }
        }
    }

    /// Takes the oldest command that this node may run. It leaves what it handed back to other readers, if there are any.
    /// Sets `lacks_room` if the consumer declined one, and adds the windows that are `full`, with their extra places.
    fn take<'a>(
        &'a self,
        lacks_room: &mut bool,
        full: &mut Vec<(&'a InFlightWindow, usize)>,
    ) -> Option<(&'static str, u64, [PendingItem; 2])> {
        let mut queues = self.bus.jobs.queues.lock();
        let mut in_flight = self.in_flight.by_name.lock();
        let candidates = queues.waiting.iter().filter_map(|(name, queue)| {
            let readers = queues.readers.get(name).filter(|readers| readers.contains_key(&self.id))?;
            let window = self.windows.get(name).map(|window| (window, window.extra()));
            let limit = self.in_flight_max.saturating_add(window.map_or(0, |(_, extra)| extra));
            if in_flight.get(name).is_some_and(|count| *count >= limit) {
                full.extend(window);
                return None;
            }
            if self.consume.job_room(name) == Some(0) {
                *lacks_room = true;
                return None;
            }
            let (sequence, _) = queue.iter().find(|(_, by)| readers.len() == 1 || **by != Some(self.id))?;
            Some((*sequence, *name))
        });
        let (sequence, name) = candidates.min()?;
        let queue = queues.waiting.get_mut(name)?;
        queue.remove(&sequence);
        if queue.is_empty() {
            queues.waiting.remove(name);
        }
        *in_flight.entry(name).or_default() += 1;
        Some((name, sequence, [self.bus.pending.enter(), self.membership.in_hand.enter()]))
    }

    fn hand_over(&self, name: &'static str, sequence: u64, underway: [PendingItem; 2]) {
        let (_, job) = self.bus.jobs.log.get(sequence).expect("a command is kept until it is settled");
        let copy = job.1.envelope.id();
        let delivery = deliver(&self.bus, &self.membership, &self.consume, sequence, job);
        let (bus, in_flight, id) = (self.bus.clone(), self.in_flight.clone(), self.id);
        tokio::spawn(async move {
            if delivery.await == Some(Settled::Done) {
                bus.scheduled.lock().forget_copy(copy);
                bus.jobs.log.remove(sequence);
                bus.jobs.release(name);
            } else {
                bus.jobs.queues.lock().waiting.entry(name).or_default().insert(sequence, Some(id));
                bus.stored.notify_waiters();
            }
            in_flight.by_name.lock().entry(name).and_modify(|count| *count -= 1);
            in_flight.settled.notify_one();
            drop(underway);
        });
    }
}

impl Drop for JobReader {
    fn drop(&mut self) {
        for readers in self.bus.jobs.queues.lock().readers.values_mut() {
            readers.remove(&self.id);
        }
        self.bus.stored.notify_waiters(); // what the last reader handed back is now for that reader
    }
}
