//! Lists and erases the dead letters, replays and parked messages of a bus.
use super::BusDeadLetters;
use crate::backend::transport::{CopyPlace, StoredCopy};

impl BusDeadLetters {
    pub(in crate::in_process) fn copies_after(
        &self,
        service: &str,
        place: CopyPlace,
        after: u64,
    ) -> Vec<(u64, StoredCopy)> {
        let state = self.lock();
        let letters: Vec<_> = match place {
            CopyPlace::Replays => state.waiting.values().flatten().map(|back| &back.letter).collect(),
            CopyPlace::DeadLetters => state.kept.iter().collect(),
            _ => Vec::new(),
        };
        let own =
            letters.into_iter().filter(|one| one.service == service).map(|one| (one.number, &one.letter));
        let keys = state.parked.iter().filter(|([of, ..], _)| place == CopyPlace::Parked && of == service);
        let parked = keys.flat_map(|(_, key)| &key.waiting).map(|(number, letter)| (*number, letter));
        let later = own.chain(parked).filter(|(number, _)| *number > after);
        let mut copies: Vec<_> =
            later.map(|(number, one)| (number, StoredCopy::Letter(one.clone()))).collect();
        copies.sort_by_key(|(number, _)| *number);
        copies
    }

    pub(in crate::in_process) fn erase(&self, place: CopyPlace, number: u64) {
        let mut state = self.lock();
        match place {
            CopyPlace::Parked => {
                state.parked.values_mut().for_each(|key| key.waiting.retain(|one| one.0 != number));
            }
            CopyPlace::Replays => {
                state.waiting.values_mut().for_each(|queue| queue.retain(|one| one.letter.number != number));
            }
            _ => drop(state.take(number)),
        }
    }
}
