use std::io::{self, Read, Write};

use super::{
    LOCKS_MAX, LockTable, NAME_BYTES_MAX, WAITERS_MAX,
    state::{LockHolder, LockLease, LockState},
};
use crate::codec::{self, damaged};

/// The longest record: a lock with all who may wait for it, and their numbers.
const RECORD_BYTES_MAX: usize = NAME_BYTES_MAX + (WAITERS_MAX + 1) * 48 + 32;

impl LockTable {
    pub(crate) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        codec::write_count(to, self.locks.len())?;
        self.locks.iter().try_for_each(|(name, state)| {
            let queue: Vec<LockLease> = state.queue.iter().copied().collect();
            codec::write_record(to, &(name, state.holder, queue))
        })
    }

    pub(crate) fn read(from: &mut dyn Read) -> io::Result<Self> {
        let mut table = Self::default();
        for _ in 0..codec::read_count(from, LOCKS_MAX as u64)? {
            let (name, holder, queue): (String, Option<LockHolder>, Vec<LockLease>) =
                codec::read_record(from, RECORD_BYTES_MAX)?;
            let state = LockState { holder, queue: queue.into() };
            let Some(due) = state.due() else { return Err(damaged("a lock has no holder")) };
            table.due.insert((due, name.clone()));
            if table.locks.insert(name, state).is_some() {
                return Err(damaged("duplicate lock"));
            }
        }
        Ok(table)
    }
}
