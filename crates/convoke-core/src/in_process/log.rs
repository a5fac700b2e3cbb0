use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, MutexGuard},
    time::SystemTime,
};

use rustc_hash::FxBuildHasher;
use uuid::Uuid;

use crate::{
    backend::transport::{Outgoing, PARTITION_UNKEYED, Receipt},
    base::sync::Mutex,
    message::{envelope::Envelope, payload::Payload},
};

/// The most events that a log keeps, and the most IDs that it remembers. The oldest go first.
pub(super) const LOG_MAX: usize = 65_536;

/// A message with the time at which it was stored. Readers share it, because copying it is a large part of a delivery.
pub(super) type StoredMessage = Arc<(SystemTime, Outgoing)>;

/// A stream: messages with their numbers, from 1.
#[derive(Default)]
pub(super) struct BusLog(Mutex<LoggedMessages>);

#[derive(Default)]
struct LoggedMessages {
    kept: BTreeMap<u64, StoredMessage>,
    dropped: bool,
    last: u64,
    /// The ids of the newest messages, also of those that are gone: a repeat is not stored again.
    known: HashMap<Uuid, u64, FxBuildHasher>,
    order: VecDeque<Uuid>,
}

impl BusLog {
    /// Stores a message; the oldest goes when there are too many.
    pub(super) fn push(&self, message: Outgoing) -> Receipt {
        let mut log = self.lock();
        let receipt = log.append(message);
        if log.kept.len() > LOG_MAX {
            log.kept.pop_first();
            log.dropped = true;
        }
        receipt
    }

    /// Stores a message and drops none. The caller limits their number.
    pub(super) fn append(&self, message: Outgoing) -> Receipt {
        self.lock().append(message)
    }

    /// The message with this number, or the next one that is still kept, or else the number of the newest that
    /// ever was: what comes later comes behind it.
    pub(super) fn get(&self, sequence: u64) -> Result<(u64, StoredMessage), u64> {
        let log = self.lock();
        let next = log.kept.range(sequence..).next();
        next.map(|(sequence, stored)| (*sequence, stored.clone())).ok_or(log.last)
    }

    /// The time at which the oldest message was stored that is kept, if older ones had to make room.
    pub(super) fn begins_at(&self) -> Option<SystemTime> {
        let log = self.lock();
        log.dropped.then(|| log.kept.values().next().map(|stored| stored.0)).flatten()
    }

    /// Replaces an event with an empty one that nobody reads, so that its number is no gap.
    pub(super) fn erase(&self, sequence: u64) {
        if let Some(stored) = self.lock().kept.get_mut(&sequence) {
            let (name, payload, envelope) = ("convoke.erased.v1", Payload::empty(), Envelope::default());
            let empty =
                Outgoing { name, kind: stored.1.kind, partition: PARTITION_UNKEYED, payload, envelope };
            *stored = Arc::new((stored.0, empty));
        }
    }

    /// Takes a settled job away.
    pub(super) fn remove(&self, sequence: u64) {
        self.lock().kept.remove(&sequence);
    }

    /// The number of the oldest message that is kept, or of the next one.
    pub(super) fn first(&self) -> u64 {
        let log = self.lock();
        log.kept.keys().next().copied().unwrap_or(log.last + 1)
    }

    /// The number and partition of each kept message of this name.
    pub(super) fn find(&self, name: &str, within: std::ops::Range<u64>) -> Vec<(u64, u8)> {
        let log = self.lock();
        let named = log.kept.range(within).filter(|(_, stored)| stored.1.name == name);
        named.map(|(sequence, stored)| (*sequence, stored.1.partition)).collect()
    }

    /// Visits the number, storage time and name of each kept message from this number on.
    pub(super) fn each_from(&self, first: u64, mut visit: impl FnMut(u64, SystemTime, &'static str)) {
        for (sequence, stored) in self.lock().kept.range(first..) {
            visit(*sequence, stored.0, stored.1.name);
        }
    }

    /// The number of the newest message; 0 when there was none.
    pub(super) fn last(&self) -> u64 {
        self.lock().last
    }

    /// The number of the newest kept message with one of these names, or 0.
    pub(super) fn last_of(&self, names: &[&str]) -> u64 {
        let log = self.lock();
        log.kept
            .iter()
            .rfind(|(_, stored)| names.contains(&stored.1.name))
            .map_or(0, |(sequence, _)| *sequence)
    }

    /// All messages that are kept.
    pub(super) fn all(&self) -> Vec<Outgoing> {
        self.lock().kept.values().map(|stored| stored.1.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, LoggedMessages> {
        self.0.lock()
    }
}

impl LoggedMessages {
    fn append(&mut self, message: Outgoing) -> Receipt {
        let id = message.envelope.id();
        if let Some(sequence) = self.known.get(&id) {
            return Receipt { sequence: *sequence, duplicate: true };
        }
        self.last += 1;
        self.kept.insert(self.last, Arc::new((SystemTime::now(), message)));
        self.known.insert(id, self.last);
        self.order.push_back(id);
        if self.order.len() > LOG_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        Receipt { sequence: self.last, duplicate: false }
    }
}
