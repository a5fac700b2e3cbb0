use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::atomic::{AtomicBool, Ordering},
    time::SystemTime,
};

use async_nats::Subject;
use convoke_core::backend::sync::Mutex;
use tokio::{sync::Notify, time::Instant};

/// Events that were handed over and are not settled, by their place in the stream.
#[derive(Debug, Default)]
pub(super) struct UnsettledEvents {
    events: Mutex<BTreeMap<u64, UnsettledEvent>>,
    /// The signal that an event was settled.
    pub(super) settled: Notify,
    /// True if an event was not handled, where order matters.
    broken: AtomicBool,
}

/// The subject that acknowledges a delivery.
#[derive(Debug, Clone)]
pub(super) struct AckSubject {
    pub(super) subject: Subject,
    /// The number of times that the message was delivered, this time included.
    pub(super) deliveries: i64,
    /// The message's timestamp. After a restore, it tells two messages with one sequence number apart.
    pub(super) stored: SystemTime,
}

#[derive(Debug)]
struct UnsettledEvent {
    ack: AckSubject,
    /// The number of messages in flight under this sequence number.
    messages: usize,
    /// True if there were several. Their ends cannot be told apart, so none is acknowledged, and the newest comes again.
    is_ambiguous: bool,
    /// The time until which it needs no heartbeat, because its deadline was extended.
    renew_at: Option<Instant>,
}

impl UnsettledEvents {
    /// Begins an event, and returns `false` when it is in flight already. One that is in flight already was sent again
    /// because its progress was not heard of; the newer subject is the one to acknowledge.
    pub(super) fn begin(&self, sequence: u64, ack: AckSubject) -> bool {
        match self.events.lock().entry(sequence) {
            Entry::Vacant(slot) => {
                slot.insert(UnsettledEvent { ack, messages: 1, is_ambiguous: false, renew_at: None });
                true
            }
            Entry::Occupied(slot) => {
                let known = slot.into_mut();
                let is_new = known.ack.stored != ack.stored;
                known.messages += usize::from(is_new);
                known.is_ambiguous |= is_new;
                (known.ack, known.renew_at) = (ack, None);
                is_new
            }
        }
    }
    /// Ends an event, and returns the subject that acknowledges it.
    pub(super) fn end(&self, sequence: u64) -> Option<AckSubject> {
        let ack = match self.events.lock().entry(sequence) {
            Entry::Occupied(mut slot) if slot.get().messages > 1 => {
                slot.get_mut().messages -= 1;
                None
            }
            Entry::Occupied(slot) => {
                Some(slot.remove()).filter(|event| !event.is_ambiguous).map(|event| event.ack)
            }
            Entry::Vacant(_) => None,
        };
        self.settled.notify_one();
        ack
    }
    /// Notes that an event was not handled, and that those behind it must wait for it.
    pub(super) fn break_off(&self, sequence: u64) {
        self.broken.store(true, Ordering::Release);
        self.end(sequence);
    }
    pub(super) fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Acquire)
    }
    /// Notes that events which were not handled come again.
    pub(super) fn mend(&self) {
        self.broken.store(false, Ordering::Release);
    }
    /// The stream is gone: what is in flight has nothing to acknowledge any more.
    pub(super) fn forget(&self) {
        self.events.lock().clear();
    }
    pub(super) fn len(&self) -> usize {
        self.events.lock().len()
    }
    pub(super) fn sequences(&self) -> Vec<u64> {
        self.events.lock().keys().copied().collect()
    }
    pub(super) fn oldest(&self) -> Option<u64> {
        self.events.lock().first_key_value().map(|(sequence, _)| *sequence)
    }
    /// Returns the subjects of the events that need a heartbeat now, and notes that they need no other until `renew_at`.
    pub(super) fn due_for_heartbeat(&self, now: Instant, renew_at: Option<Instant>) -> Vec<Subject> {
        let (mut events, mut due) = (self.events.lock(), Vec::new());
        for event in events.values_mut().filter(|event| event.renew_at.is_none_or(|at| at <= now)) {
            event.renew_at = renew_at;
            due.push(event.ack.subject.clone());
        }
        due
    }
}
