use std::time::Duration;

use bytes::Bytes;

use super::machine::{KvCommand, KvCondition};

/// A description of a write to one key, for [`Guard::fenced_write`](crate::locks::Guard::fenced_write).
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "it does nothing until it is written"]
pub struct Write {
    command: KvCommand,
}

/// The condition of a conditional write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// The key does not exist.
    Absent,
    /// The key has this version.
    Version(u64),
}

impl Write {
    /// Writes a value.
    pub fn put(key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        let key = Bytes::copy_from_slice(key.as_ref());
        let command =
            KvCommand::Put { key, value: value.into(), ttl_ms: None, when: KvCondition::Always, fence: None };
        Self { command }
    }

    /// Deletes the key.
    pub fn delete(key: impl AsRef<[u8]>) -> Self {
        let key = Bytes::copy_from_slice(key.as_ref());
        Self { command: KvCommand::Delete { key, when: KvCondition::Always, fence: None } }
    }

    /// Expires the value after this time, measured by the log's clock. It has no effect on a deletion.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        if let KvCommand::Put { ttl_ms, .. } = &mut self.command {
            *ttl_ms = Some(u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX));
        }
        self
    }

    pub(super) fn expecting(mut self, expected: impl Into<Expected>) -> Self {
        let (KvCommand::Put { when, .. } | KvCommand::Delete { when, .. }) = &mut self.command;
        *when = match expected.into() {
            Expected::Absent => KvCondition::Absent,
            Expected::Version(version) => KvCondition::Version(version),
        };
        self
    }

    pub(super) fn fenced(mut self, name: &str, token: u64) -> Self {
        let (KvCommand::Put { fence, .. } | KvCommand::Delete { fence, .. }) = &mut self.command;
        *fence = Some((Bytes::copy_from_slice(name.as_bytes()), token));
        self
    }

    pub(super) fn command(&self) -> &KvCommand {
        &self.command
    }
}

impl From<u64> for Expected {
    fn from(version: u64) -> Self {
        Self::Version(version)
    }
}

impl From<Option<u64>> for Expected {
    fn from(version: Option<u64>) -> Self {
        version.map_or(Self::Absent, Self::Version)
    }
}
