use std::{
    sync::{
        MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

use crate::{backend::outbox::SlotState, base::sync::Mutex};

/// The backlog of a service's outbox. It combines this node's latest sweep with the node's own commits since
/// then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct OutboxLag {
    /// The number of messages waiting for the broker.
    pub waiting: u64,
    /// The age of the oldest waiting message.
    pub oldest: Option<Duration>,
    /// The number of quarantined messages, which the broker has permanently rejected.
    pub set_aside: u64,
    #[doc(hidden)]
    #[deprecated(note = "use `set_aside`")]
    pub parked: u64,
}

/// The lag of each slot.
pub(super) struct SlotLags {
    slots: Mutex<Vec<SlotLag>>,
    waiting: AtomicU64,
}

#[derive(Clone, Copy, Default)]
struct SlotLag {
    waiting: u64,
    since: Option<Instant>,
    set_aside: u64,
}

impl SlotLags {
    pub(super) fn new(slots: u16) -> Self {
        Self { slots: Mutex::new(vec![SlotLag::default(); usize::from(slots)]), waiting: AtomicU64::new(0) }
    }

    /// Rows that wait, of all slots.
    pub(super) fn waiting(&self) -> u64 {
        self.waiting.load(Ordering::Relaxed)
    }

    pub(super) fn total(&self) -> OutboxLag {
        let slots = self.slots();
        let since = slots.iter().filter_map(|slot| slot.since).min();
        let set_aside = slots.iter().map(|slot| slot.set_aside).sum();
        #[expect(deprecated, reason = "older programs read `parked`")]
        OutboxLag {
            waiting: slots.iter().map(|slot| slot.waiting).sum(),
            oldest: since.map(|since| since.elapsed()),
            set_aside,
            parked: set_aside,
        }
    }

    /// A commit told how many rows its slot holds now.
    pub(super) fn note_waiting(&self, slot: u16, waiting: u64) {
        self.change(slot, |slot| {
            slot.waiting = waiting;
            slot.since.get_or_insert_with(Instant::now);
        });
    }

    /// A look at a slot told how it stands.
    pub(super) fn note(&self, slot: u16, slot_state: &SlotState) {
        self.change(slot, |slot| {
            slot.waiting = slot_state.waiting;
            slot.set_aside = slot_state.set_aside;
            slot.since =
                slot_state.oldest.map(|age| Instant::now().checked_sub(age).unwrap_or_else(Instant::now));
        });
    }

    fn change(&self, slot: u16, change: impl FnOnce(&mut SlotLag)) {
        let mut slots = self.slots();
        if let Some(slot) = slots.get_mut(usize::from(slot)) {
            let before = slot.waiting;
            change(slot);
            let after = slot.waiting;
            // Only here, under the lock: the sum stays the sum.
            let sum = self.waiting.load(Ordering::Relaxed) - before + after;
            self.waiting.store(sum, Ordering::Relaxed);
        }
    }

    fn slots(&self) -> MutexGuard<'_, Vec<SlotLag>> {
        self.slots.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_sum_is_of_all_slots_and_the_age_is_the_oldest_ones() {
        let lags = SlotLags::new(2);
        lags.note_waiting(0, 3);
        tokio::time::advance(Duration::from_secs(2)).await;
        lags.note_waiting(1, 4);
        let lag = lags.total();
        assert_eq!((lag.waiting, lags.waiting(), lag.oldest), (7, 7, Some(Duration::from_secs(2))));
        lags.note(0, &SlotState { set_aside: 1, ..SlotState::default() });
        let lag = lags.total();
        assert_eq!((lag.waiting, lags.waiting(), lag.set_aside), (4, 4, 1));
        assert_eq!(lag.oldest, Some(Duration::ZERO));
    }
}
