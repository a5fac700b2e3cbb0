mod changes;
mod command;
mod fences;
mod image;
mod read;

use std::time::Duration;

use bytes::Bytes;
pub use changes::Change;
pub(super) use changes::{MissedChanges, RecentChanges};
pub(crate) use command::{KvAnswer, KvCommand, KvCondition, KvRefusal};
use fences::NewestFences;
pub use image::Picture;
use imbl::{OrdMap, OrdSet};
pub(super) use read::RemainingKeys;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{
    Value,
    limits::{BYTES_MAX, EXPIRED_PER_ENTRY},
};
use crate::{At, StateMachine, codec};

/// The state machine behind [`Kv`](crate::kv::Kv).
#[derive(Debug, Clone)]
pub struct Machine {
    entries: OrdMap<StoredKey, KvEntry>,
    /// The keys by the time at which they end. Derived from `entries`.
    expiries: OrdSet<(u64, Bytes)>,
    /// Keys and values. Derived from `entries`.
    bytes: u64,
    bytes_max: u64,
    fences: NewestFences,
    /// The place of the latest command.
    index: u64,
    /// Of this node, not replicated.
    changes: RecentChanges,
}

/// A key in the tree. A short one lies in the tree's own node, so that a search does not follow a pointer for each comparison.
type StoredKey = SmallVec<[u8; 32]>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct KvEntry {
    value: Bytes,
    version: u64,
    ends_ms: Option<u64>,
}

impl Default for Machine {
    fn default() -> Self {
        Self::with_bytes_max(BYTES_MAX)
    }
}

impl Machine {
    /// Creates an empty store with a limit on the total size of keys and values. Use the same limit on all
    /// members.
    #[must_use]
    pub fn with_bytes_max(bytes_max: u64) -> Self {
        Self {
            entries: OrdMap::new(),
            expiries: OrdSet::new(),
            bytes: 0,
            bytes_max,
            fences: NewestFences::default(),
            index: 0,
            changes: RecentChanges::default(),
        }
    }

    fn run(&mut self, at: At, command: KvCommand) -> KvAnswer {
        if let Some(refusal) = command.refusal() {
            return KvAnswer::Refused(refusal);
        }
        let (key, when, fence) = command.target();
        if let Some((scope, token)) = fence
            && let Err(newest) = self.fences.admit(scope, *token)
        {
            return KvAnswer::Fenced { newest };
        }
        let mut found = self.entries.get(&key[..]);
        if found.is_some_and(|entry| entry.is_over(at.steady_ms)) {
            self.expire(at, key);
            found = None;
        }
        let current = found.map(|entry| entry.version);
        let bytes_before = found.map_or(0, |entry| entry.bytes(key));
        if !when.holds(current) {
            return KvAnswer::Conflict { current };
        }
        match command {
            KvCommand::Put { key, value, ttl_ms, .. } => self.put(at, key, value, ttl_ms, bytes_before),
            KvCommand::Delete { key, .. } => self.delete(at, key),
        }
    }

    fn put(&mut self, at: At, key: Bytes, value: Bytes, ttl_ms: Option<u64>, bytes_before: u64) -> KvAnswer {
        let ends_ms = ttl_ms.map(|ttl| at.steady_ms.saturating_add(ttl));
        let entry = KvEntry { value, version: at.index, ends_ms };
        let bytes = self.bytes - bytes_before + entry.bytes(&key);
        // A store over its limit still accepts a write that does not grow it.
        if bytes > self.bytes.max(self.bytes_max) {
            return KvAnswer::Refused(KvRefusal::Full);
        }
        self.bytes = bytes;
        let value = entry.told(at.steady_ms);
        let replaced = self.entries.insert(StoredKey::from_slice(&key), entry);
        if let Some(ends) = replaced.as_ref().and_then(|entry| entry.ends_ms) {
            self.expiries.remove(&(ends, key.clone()));
        }
        ends_ms.and_then(|ends| self.expiries.insert((ends, key.clone())));
        self.changes.push(Change::Put { key, value });
        KvAnswer::Done { index: at.index, existed: replaced.is_some() }
    }

    fn delete(&mut self, at: At, key: Bytes) -> KvAnswer {
        let existed = self.remove(&key).is_some();
        if existed {
            self.changes.push(Change::Deleted { key, index: at.index });
        }
        KvAnswer::Done { index: at.index, existed }
    }

    fn expire(&mut self, at: At, key: &Bytes) {
        if self.remove(key).is_some() {
            self.changes.push(Change::Expired { key: key.clone(), index: at.index });
        }
    }

    /// Keeps what is derived in step.
    fn remove(&mut self, key: &Bytes) -> Option<KvEntry> {
        let entry = self.entries.remove(&key[..])?;
        self.bytes -= entry.bytes(key);
        entry.ends_ms.and_then(|ends| self.expiries.remove(&(ends, key.clone())));
        Some(entry)
    }
}

impl StateMachine for Machine {
    type Image = Picture;

    fn apply(&mut self, at: At, command: &[u8]) -> Bytes {
        self.index = at.index;
        let answer = match codec::decode(command) {
            Some(command) => self.run(at, command),
            None => KvAnswer::Refused(KvRefusal::Unreadable),
        };
        codec::encode(&answer)
    }

    fn is_newer(command: &[u8]) -> bool {
        codec::is_newer::<KvCommand>(command)
    }

    fn tick(&mut self, at: At) {
        self.index = at.index;
        for _ in 0..EXPIRED_PER_ENTRY {
            match self.expiries.get_min().cloned() {
                Some((ends, key)) if ends <= at.steady_ms => self.expire(at, &key),
                _ => return,
            }
        }
    }

    fn next_expiry_ms(&self) -> Option<u64> {
        self.expiries.get_min().map(|(ends, _)| *ends)
    }

    fn image(&self) -> Self::Image {
        Picture::of(self)
    }

    fn aside(&self) -> Option<Self> {
        // Shares what it holds, which is replaced as a whole.
        Some(self.clone())
    }

    fn restore(&mut self, image: &mut dyn std::io::Read) -> std::io::Result<()> {
        self.become_image(image)
    }
}

impl KvEntry {
    fn is_over(&self, now_ms: u64) -> bool {
        self.ends_ms.is_some_and(|ends| ends <= now_ms)
    }

    fn bytes(&self, key: &Bytes) -> u64 {
        (key.len() + self.value.len()) as u64
    }

    fn told(&self, now_ms: u64) -> Value {
        let remaining = self.ends_ms.map(|ends| Duration::from_millis(ends.saturating_sub(now_ms)));
        Value { bytes: self.value.clone(), size: self.value.len(), version: self.version, remaining }
    }
}

#[cfg(test)]
mod tests;
