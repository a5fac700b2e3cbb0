//! Which key holds what.

use convoke_core::backend::store::ClaimKey;
use uuid::Uuid;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::slot::Slot;

/// The version of the keys' names and types.
pub(crate) const LAYOUT_VERSION: u64 = 2;

/// The keys under which the stores keep things. All keys of one record carry one hash tag, so they share a slot of a
/// cluster.
#[derive(Debug, Clone)]
pub(crate) struct StoreKeys {
    prefix: String,
    /// The beginning of the keys in each slot: the prefix and the slot's tag.
    slots: Vec<String>,
}

/// The keys of one slot of an outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OutboxKeys {
    /// The key of the waiting rows, oldest first.
    pub rows: String,
    /// The key of the relay's lease.
    pub lease: String,
    /// The key of the quarantined rows.
    pub set_aside: String,
}

impl StoreKeys {
    pub(crate) fn new(prefix: &str, partitions: u16) -> Self {
        let slot = |number| format!("{prefix}:{}", Slot::new(number).tag());
        Self { prefix: prefix.into(), slots: (0..partitions).map(slot).collect() }
    }

    /// The key of a claim's record.
    pub(crate) fn claim(&self, key: &ClaimKey) -> String {
        let slot = self.slot_prefix(self.slot_of_claim(key));
        let ClaimKey { scope, key } = key;
        // The length tells where the scope ends: both parts may hold colons.
        let scope_bytes = scope.len().to_string();
        [slot, ":claim:", &scope_bytes, ":", scope, ":", key].concat()
    }

    /// The counter that the fences of a claim come from.
    pub(crate) fn fence(&self, key: &ClaimKey) -> String {
        [self.slot_prefix(self.slot_of_claim(key)), ":fence"].concat()
    }

    pub(crate) fn checkpoint(&self, scope: &str) -> String {
        [self.slot_prefix(self.slot_of(scope)), ":inbox:", scope].concat()
    }

    /// The keys of one slot of a service's outbox.
    pub(crate) fn outbox(&self, scope: &str, slot: Slot) -> OutboxKeys {
        let slot = self.slot_prefix(slot);
        OutboxKeys {
            rows: [slot, ":outbox:", scope].concat(),
            lease: [slot, ":outbox-relay:", scope].concat(),
            set_aside: [slot, ":outbox-set-aside:", scope].concat(),
        }
    }

    /// Remembers a commit that has no record of its own.
    pub(crate) fn call(&self, call: Uuid, slot: Slot) -> String {
        format!("{}:call:{call}", self.slot_prefix(slot))
    }

    /// A key in this slot that is never created.
    pub(crate) fn write_probe(&self, slot: Slot) -> String {
        [self.slot_prefix(slot), ":probe"].concat()
    }

    pub(crate) fn slots(&self) -> u16 {
        u16::try_from(self.slots.len()).expect("`new` took their number as a u16")
    }

    pub(crate) fn slot_of_claim(&self, key: &ClaimKey) -> Slot {
        let mut hash = Xxh3::new();
        hash.update(key.scope.as_bytes());
        // Neither a scope nor a key holds this byte.
        hash.update(&[0]);
        hash.update(key.key.as_bytes());
        self.slot(hash.digest())
    }

    /// The slot of equal texts.
    pub(crate) fn slot_of(&self, text: &str) -> Slot {
        self.slot(xxh3_64(text.as_bytes()))
    }

    fn slot(&self, hash: u64) -> Slot {
        let slot = hash % self.slots.len() as u64;
        Slot::new(u16::try_from(slot).expect("less than the number of partitions"))
    }

    /// The beginning of each key, before a colon.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Says which layout the keys under this prefix have.
    pub(crate) fn layout(&self) -> String {
        format!("{}:layout", self.prefix)
    }

    /// The value that stands there.
    pub(crate) fn layout_value(&self) -> String {
        format!("{LAYOUT_VERSION} partitions={}", self.slots.len())
    }

    /// The wake-up channel.
    pub(crate) fn channel(&self) -> String {
        format!("{}:changed", self.prefix)
    }

    fn slot_prefix(&self, slot: Slot) -> &str {
        &self.slots[usize::from(slot.number())]
    }
}

/// The number by which the wake-up channel calls a claim's record.
pub(crate) fn wake_up_number(record: &str) -> u64 {
    xxh3_64(record.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// The keys of a claim's record and of the counter of its fences.
    fn claim(scope: &str, key: &str) -> [String; 2] {
        let key = ClaimKey { scope: scope.into(), key: key.into() };
        let keys = StoreKeys::new("convoke", 64);
        [keys.claim(&key), keys.fence(&key)]
    }

    #[test]
    fn all_keys_of_a_record_carry_one_tag_whatever_the_key_holds() {
        for key in ["a", "{b}", "}{", "{}"] {
            let [record, fence] = claim("s", key);
            let tag = |name: &str| name[name.find('{').unwrap()..=name.find('}').unwrap()].to_owned();
            assert_eq!(tag(&record), tag(&fence), "{record}");
            assert_eq!(tag(&record).len(), "{p00}".len(), "{record}");
        }
    }

    #[test]
    fn a_colon_does_not_move_from_the_scope_to_the_key() {
        assert_ne!(claim("a:b", "c"), claim("a", "b:c"));
        assert_ne!(claim("1:a", "b"), claim("1", "a:b"));
    }

    #[test]
    fn a_thousand_keys_use_every_partition() {
        let fences: HashSet<_> = (0..1000).map(|at| claim("s", &at.to_string())[1].clone()).collect();
        assert_eq!(fences.len(), 64);
    }

    #[test]
    fn the_names_of_keys_stay_as_they_are() {
        // What is stored today must be found by every later version.
        let expected = ["convoke:{p01}:claim:23:convoke:orders.place.v1:k-1", "convoke:{p01}:fence"];
        assert_eq!(claim("convoke:orders.place.v1", "k-1"), expected);
        assert_eq!(StoreKeys::new("convoke", 64).checkpoint("n1"), "convoke:{p20}:inbox:n1");
        let outbox = StoreKeys::new("convoke", 64).outbox("convoke:orders", Slot::new(7));
        assert_eq!(outbox.rows, "convoke:{p07}:outbox:convoke:orders");
        assert_eq!(outbox.lease, "convoke:{p07}:outbox-relay:convoke:orders");
        assert_eq!(outbox.set_aside, "convoke:{p07}:outbox-set-aside:convoke:orders");
    }
}
