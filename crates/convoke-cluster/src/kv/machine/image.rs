use std::io::{self, Read, Write};

use bytes::Bytes;
use imbl::OrdMap;

use super::{KvEntry, Machine, NewestFences, StoredKey};
use crate::{
    Image,
    codec::{self, damaged},
    kv::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX},
};

const VERSION: u8 = 1;
/// The longest record: one key with its value, and their numbers.
const RECORD_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + 64;

/// A snapshot of the store between two commands. It shares memory with the live store where possible.
#[derive(Debug)]
pub struct Picture {
    entries: OrdMap<StoredKey, KvEntry>,
    fences: NewestFences,
    index: u64,
}

impl Picture {
    pub(super) fn of(machine: &Machine) -> Self {
        let Machine { entries, fences, index, .. } = machine;
        Self { entries: entries.clone(), fences: fences.clone(), index: *index }
    }
}

impl Image for Picture {
    fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        codec::write_version(to, VERSION)?;
        codec::write_record(to, &self.index)?;
        self.fences.write(to)?;
        codec::write_count(to, self.entries.len())?;
        self.entries.iter().try_for_each(|(key, entry)| codec::write_record(to, &(&key[..], entry)))
    }
}

impl Machine {
    pub(super) fn become_image(&mut self, from: &mut dyn Read) -> io::Result<()> {
        codec::read_version(from, "an image of the key-value store", VERSION)?;
        let mut machine = Self::with_bytes_max(self.bytes_max);
        machine.index = codec::read_record(from, 16)?;
        machine.fences = NewestFences::read(from)?;
        for _ in 0..codec::read_count(from, u64::MAX)? {
            machine.put_back(from)?;
        }
        // Who watches goes on watching: it is told what it missed.
        machine.changes = std::mem::take(&mut self.changes);
        machine.changes.jump(machine.index);
        *self = machine;
        Ok(())
    }

    fn put_back(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let (key, entry): (Bytes, KvEntry) = codec::read_record(from, RECORD_BYTES_MAX)?;
        if self.entries.get_max().is_some_and(|(last, _)| last[..] >= key[..]) {
            return Err(damaged("keys that are not in order"));
        }
        self.bytes += entry.bytes(&key);
        entry.ends_ms.and_then(|ends| self.expiries.insert((ends, key.clone())));
        self.entries.insert(StoredKey::from_slice(&key), entry);
        Ok(())
    }
}
