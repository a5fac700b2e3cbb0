//! The stored events of one type and key, and the workflows that wait for the next one.
//!
//! Nodes of storage formats 2 and 3 read the same record. They know only `content` and the first four fields of a waiter, and
//! drop the rest when they write.
use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::steps_record::ANSWER_BYTES_MAX;
use crate::{
    backend::{
        format::{RecordFormat, UnknownFields},
        outbox::StagedRow,
        store::{RecordContent, StoreError, VersionedRecord},
        transport::Outgoing,
    },
    base::clock::millis,
    message::{codec::fingerprint, outcome::Fault},
    runtime::node::NodeInner,
};

/// The most waits for one event type and key.
const WAITING_MAX: usize = 100;
/// The most bytes of their commands. An event must fit next to them.
const WAITING_BYTES_MAX: usize = 384 * 1024;
/// The most events that are kept after the first. Together they have at most [`ANSWER_BYTES_MAX`] bytes.
const LATER_MAX: usize = 256;
/// The largest record that every store accepts.
const RECORD_BYTES_MAX: usize = 512 * 1024;
/// An upper bound on the encoded size of an event's or a waiter's fields, apart from the payload.
const ENTRY_BYTES_MAX: usize = 200;
/// A waiter this old belongs to a workflow that has ended. Its outcome may be forgotten, so waking it would start it over.
const WAITER_AGE_MAX: Duration = Duration::from_hours(30 * 24 - 12);

/// The first and the latest events of one type and key, and the waits for them.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct AwaitedEvents {
    /// The first event.
    content: Option<Bytes>,
    pub(super) waiting: Vec<Waiter>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first: Option<EventStamp>,
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    later: VecDeque<(EventStamp, Bytes)>,
    /// The newest event that was removed from `later` to make room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_dropped: Option<Uuid>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl RecordContent for AwaitedEvents {
    const FORMAT: RecordFormat = RecordFormat::new("awaited events", 1);
}

/// Identifies an event and its place in the stream.
#[derive(Default, Clone, Copy, Serialize, Deserialize)]
pub(super) struct EventStamp {
    pub(super) id: Uuid,
    /// The stream's epoch and the sequence number.
    pub(super) position: Option<(u64, u64)>,
    /// When a workflow first received the event, in Unix milliseconds. It only decides about a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) received: Option<u64>,
}

impl EventStamp {
    /// Returns `true` if a workflow had received the event before the command with this ID was created.
    pub(super) fn was_received_before(&self, command: Uuid, now: u64) -> bool {
        // Convoke's IDs begin with a time. Those of other clients may be random, and then almost always exceed `now`.
        let created = command.as_u64_pair().0 >> 16;
        self.received.is_some_and(|received| received < created && created <= now)
    }
}

/// An open wait. The workflow removes it when the wait has a result.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Waiter {
    /// The ID of the workflow's original command.
    pub(super) first_run: Uuid,
    /// The end of the wait, in Unix milliseconds.
    pub(super) until: u64,
    /// Identifies the wait.
    pub(super) id: Uuid,
    /// The command that continues the workflow.
    pub(super) row: Bytes,
    /// The hash that names the wait in headers, and when the waiter was written. `None` if an older node wrote last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) entered: Option<(String, u64)>,
    /// The first event that arrived after the waiter was written. Only that event wakes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) woken_by: Option<Uuid>,
    /// True once the timeout has passed and all events from before it are in their records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_over: bool,
    #[serde(flatten)]
    pub(super) unknown: UnknownFields,
}

/// The event that a workflow should receive next is no longer stored.
pub(super) struct EventDropped;

impl AwaitedEvents {
    pub(super) async fn load(
        node: &NodeInner,
        service: &str,
        tenant: Option<&str>,
        event: &str,
        key: &str,
    ) -> Result<VersionedRecord<Self>, StoreError> {
        let scope = node.identity.awaited_scope(service, tenant, event, fingerprint(event, key.as_bytes()));
        VersionedRecord::load(&node.stores.awaited, scope).await
    }

    /// Stores an event, and assigns it the waiters that it has to wake. Returns `false` for a redelivery.
    pub(super) fn add(&mut self, stamp: EventStamp, content: &Bytes, now: u64) -> bool {
        let mut known = self.first.iter().chain(self.later.iter().map(|(stamp, _)| stamp));
        if known.any(|known| known.id == stamp.id) {
            return false;
        }
        if self.content.is_none() {
            (self.first, self.content) = (Some(stamp), Some(content.clone()));
        } else {
            self.later.push_back((stamp, content.clone()));
        }
        self.forget_ended(now);
        for waiter in &mut self.waiting {
            waiter.woken_by.get_or_insert(stamp.id);
        }
        self.trim();
        true
    }

    /// Returns the oldest event that a workflow has not consumed. A nil ID stands for the first event.
    pub(super) fn next(&self, consumed: &[Uuid]) -> Result<Option<(EventStamp, Bytes)>, EventDropped> {
        let has_first = match self.first {
            Some(first) => consumed.contains(&first.id) || consumed.contains(&Uuid::nil()),
            None => !consumed.is_empty(),
        };
        if !has_first {
            return Ok(self.content.clone().map(|content| (self.first.unwrap_or_default(), content)));
        }
        if self.last_dropped.is_some_and(|dropped| !consumed.contains(&dropped)) {
            return Err(EventDropped);
        }
        Ok(self.later.iter().find(|(stamp, _)| !consumed.contains(&stamp.id)).cloned())
    }

    /// Notes when a workflow first received an event. Returns `false` if there is nothing to note.
    pub(super) fn note_received(&mut self, event: Uuid, now: u64) -> bool {
        let mut stamps = self.first.iter_mut().chain(self.later.iter_mut().map(|(stamp, _)| stamp));
        let Some(stamp) = stamps.find(|stamp| stamp.id == event && stamp.received.is_none()) else {
            return false;
        };
        stamp.received = Some(now);
        true
    }

    pub(super) fn waiter(&self, id: Uuid) -> Option<&Waiter> {
        self.waiting.iter().find(|waiter| waiter.id == id)
    }

    /// Adds or replaces a waiter.
    pub(super) fn enter(&mut self, waiter: Waiter, now: u64, event: &str, key: &str) -> Result<(), Fault> {
        self.leave(waiter.id);
        self.forget_ended(now);
        self.waiting.push(waiter);
        if self.waiting.len() > WAITING_MAX || self.waiting_bytes() > WAITING_BYTES_MAX {
            return Err(Fault::new(format!(
                "more than {WAITING_MAX} commands wait for `{event}` of `{key}`, or more than 384 KiB of them"
            )));
        }
        self.trim();
        Ok(())
    }

    /// Removes a waiter. Returns `false` if there is none.
    pub(super) fn leave(&mut self, id: Uuid) -> bool {
        let before = self.waiting.len();
        self.waiting.retain(|waiter| waiter.id != id);
        self.waiting.len() < before
    }

    fn forget_ended(&mut self, now: u64) {
        let written = |waiter: &Waiter| waiter.entered.as_ref().map_or(waiter.until, |(_, at)| *at);
        self.waiting.retain(|waiter| now.saturating_sub(written(waiter)) < millis(WAITER_AGE_MAX));
    }

    fn waiting_bytes(&self) -> usize {
        self.waiting.iter().map(|waiter| waiter.row.len()).sum()
    }

    /// Drops the oldest of the later events until the record is within its limits.
    fn trim(&mut self) {
        let fixed = self.content.as_ref().map_or(0, Bytes::len)
            + self.waiting_bytes()
            + (self.waiting.len() + 2) * ENTRY_BYTES_MAX;
        let mut bytes: usize = self.later.iter().map(|(_, content)| content.len()).sum();
        while self.later.len() > LATER_MAX
            || bytes > ANSWER_BYTES_MAX
            || fixed + bytes + self.later.len() * ENTRY_BYTES_MAX > RECORD_BYTES_MAX
        {
            let Some((stamp, content)) = self.later.pop_front() else { return };
            bytes -= content.len();
            self.last_dropped = Some(stamp.id);
        }
    }
}

impl Waiter {
    /// The command that continues the workflow, under this ID.
    pub(super) fn command(&self, id: Uuid) -> Result<Outgoing, StoreError> {
        let row = StagedRow { id, bytes: self.row.clone() };
        row.check_format("waiting command")?;
        Ok(row.staged().map_err(StoreError::refused)?.message)
    }
}
