//! The delayed copies of a job. Each `enqueue` under one idempotency key stores a copy with an ID of its own, and the broker
//! finds a copy only by that ID.
//!
//! A fixed number of records lists the copies of all keys, so the index leaves nothing to clean up. An entry is only a hint: the
//! broker is asked before anything depends on it.
use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    backend::{
        format::{RecordFormat, UnknownFields},
        store::{RecordContent, StoreError, VersionedRecord},
        transport::TransportError,
    },
    message::envelope::Envelope,
    runtime::shared::NodeShared,
};

/// The number of records in a namespace.
const RECORDS: u64 = 4096;
/// The most entries in one record. The oldest makes room.
const ENTRIES_MAX: usize = 1024;
/// How long an entry outlives its due time, to show that a copy may be waiting for a node.
const KEPT_AFTER_DUE: Duration = Duration::from_hours(1);

/// A job's wire name, tenant and idempotency key.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct JobName<'a>(&'a str, Option<&'a str>, &'a str);

/// The listed copies of one job.
pub(super) struct DelayedCopies<'a> {
    node: &'a NodeShared,
    job: JobName<'a>,
    hash: u64,
    record: VersionedRecord<CopiesRecord>,
}

#[derive(Serialize, Deserialize)]
struct CopiesRecord {
    format: u8,
    /// The hash of the job's name, the ID of the copy, and its due time in Unix seconds.
    copies: Vec<(u64, Uuid, u64)>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Default for CopiesRecord {
    fn default() -> Self {
        Self { format: 1, copies: Vec::new(), unknown: UnknownFields::default() }
    }
}

impl RecordContent for CopiesRecord {
    const FORMAT: RecordFormat = RecordFormat::new("delayed copies", 1);
}

impl<'a> JobName<'a> {
    /// Returns `None` for a job without a key, which has one copy.
    pub(super) fn of(node: &NodeShared, command: &'a str, envelope: &'a Envelope) -> Option<Self> {
        Some(Self(command, node.tenant_of(envelope), envelope.idempotency_key.as_deref()?))
    }
}

impl<'a> DelayedCopies<'a> {
    pub(super) async fn load(node: &'a NodeShared, job: JobName<'a>) -> Result<Self, StoreError> {
        let JobName(command, tenant, key) = job;
        let hash =
            xxhash_rust::xxh3::xxh3_64([command, tenant.unwrap_or_default(), key].join(" ").as_bytes());
        let scope = format!("{}:delayed-copies:{}", node.identity.namespace, hash % RECORDS);
        Ok(Self { node, job, hash, record: VersionedRecord::load(&node.stores.inbox, scope).await? })
    }

    pub(super) async fn add(&mut self, id: Uuid, due: SystemTime) -> Result<(), StoreError> {
        let (entry, now) = ((self.hash, id, seconds(due)), self.now());
        let add = |record: &mut CopiesRecord| {
            let copies = &mut record.copies;
            copies
                .retain(|&(_, other, due)| other != id && now.saturating_sub(due) < KEPT_AFTER_DUE.as_secs());
            copies.drain(..(copies.len() + 1).saturating_sub(ENTRIES_MAX));
            copies.push(entry);
            true
        };
        self.record.update(add).await
    }

    pub(super) async fn remove(&mut self, ids: &[Uuid]) -> Result<(), StoreError> {
        let remove = |record: &mut CopiesRecord| {
            record.copies.extract_if(.., |(_, id, _)| ids.contains(id)).count() > 0
        };
        self.record.update(remove).await
    }

    /// Returns the ID of each listed copy but `own`, and whether its due time has passed.
    pub(super) fn others(&self, own: Uuid) -> Vec<(Uuid, bool)> {
        let (copies, now) = (self.record.value.copies.iter(), self.now());
        let others = copies.filter(|(hash, id, _)| *hash == self.hash && *id != own);
        others.map(|(_, id, due)| (*id, *due <= now)).collect()
    }

    /// Returns those of the copies that the broker still delays.
    pub(super) async fn pending(
        &self,
        copies: &[(Uuid, bool)],
        deadline: Instant,
    ) -> Result<Vec<Uuid>, TransportError> {
        let found =
            try_join_all(copies.iter().map(|(id, _)| self.node.transport.find_delayed(*id, deadline)))
                .await?;
        let found = found.iter().flatten();
        let copies =
            found.filter(|copy| JobName::of(self.node, &copy.name, &copy.envelope) == Some(self.job));
        Ok(copies.map(|copy| copy.envelope.id()).collect())
    }

    fn now(&self) -> u64 {
        seconds(self.node.transport.now())
    }
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}
