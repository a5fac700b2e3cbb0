//! The result of a search by key.
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

/// The state of a handler that has no record. It may have handled the message long ago, or not yet.
pub(super) const UNKNOWN: &str = "unknown";
/// The state of a handler that has begun, and that no node runs now.
pub(super) const UNFINISHED: &str = "unfinished";

/// What happened to one key, from [`Mediator::history`](crate::Mediator::history).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyHistory {
    /// The key's events and jobs, oldest first. Jobs without a known time are last.
    pub entries: Vec<HistoryEntry>,
    /// The time from which on the event stream was searched, in milliseconds since 1970. `None` if that part has no events.
    pub searched_since_unix_ms: Option<u64>,
    /// The sources that did not answer, each as a sentence.
    pub gaps: BTreeSet<String>,
    /// The wire names of messages that may have the key, but that the program cannot decode.
    pub unread: BTreeSet<String>,
    /// Where [`Mediator::history_page`](crate::Mediator::history_page) continues, or `None` if the search has ended.
    pub next: Option<String>,
}

/// An event or a job in a [`KeyHistory`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryEntry {
    /// The wire name.
    pub name: String,
    /// The ID of an event.
    pub id: Option<Uuid>,
    /// The idempotency key of a job, or else its ID.
    pub job: Option<String>,
    /// When an event was stored, or the earliest known time of a job, in milliseconds since 1970.
    pub at_unix_ms: Option<u64>,
    /// An event's sequence number, which orders those of one millisecond.
    pub sequence: Option<u64>,
    /// The wire name of the message whose handler staged it, or else that message's ID.
    pub cause: Option<String>,
    /// The ID of its [caller](crate::Caller).
    pub caller: Option<String>,
    /// The payload, if it is stored and has at most 1 KiB as JSON.
    pub payload: Option<Value>,
    /// What each group and projection did with an event, or the state and the steps of a job.
    pub details: Vec<HistoryDetail>,
}

/// One line below a [`HistoryEntry`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryDetail {
    /// The service.
    pub service: String,
    /// The handler, the projection, or `step NAME`.
    pub name: String,
    /// A few words for display, such as `handled`, `applied` or `dead letter 41`. `unknown` means that there is no record.
    pub state: String,
    /// When a step finished or a dead letter was stored, or when a delay or a wait ends, in milliseconds since 1970.
    pub at_unix_ms: Option<u64>,
    /// The error.
    pub error: Option<String>,
}

impl KeyHistory {
    /// Adds the next page of the same search.
    pub fn extend(&mut self, page: Self) {
        self.add(page.entries);
        self.searched_since_unix_ms = page.searched_since_unix_ms.or(self.searched_since_unix_ms);
        self.gaps.extend(page.gaps);
        self.unread.extend(page.unread);
        self.next = page.next;
    }

    /// Adds entries in order. One that is already there gains what the new one knows.
    pub fn add(&mut self, entries: impl IntoIterator<Item = HistoryEntry>) {
        for new in entries {
            match self
                .entries
                .iter_mut()
                .find(|old| (old.id, &old.job, &old.name) == (new.id, &new.job, &new.name))
            {
                Some(old) => old.merge(new),
                None => self.entries.push(new),
            }
        }
        self.entries
            .sort_by_key(|entry| (entry.at_unix_ms.unwrap_or(u64::MAX), entry.sequence.unwrap_or(u64::MAX)));
    }
}

impl HistoryEntry {
    fn merge(&mut self, new: Self) {
        self.at_unix_ms = self.at_unix_ms.or(new.at_unix_ms);
        self.cause = self.cause.take().or(new.cause);
        self.caller = self.caller.take().or(new.caller);
        self.payload = self.payload.take().or(new.payload);
        let is_vague = |detail: &HistoryDetail| [UNKNOWN, UNFINISHED].contains(&&*detail.state);
        for new in new.details {
            let is_known = self.details.contains(&new);
            match self.details.iter_mut().find(|old| (&old.service, &old.name) == (&new.service, &new.name)) {
                Some(_) if is_known || is_vague(&new) => {}
                Some(old) if is_vague(old) => *old = new,
                _ => self.details.push(new),
            }
        }
    }
}
