//! The history of one key, read from the records that exist anyway.
mod handling;
mod jobs;
mod page;

use std::{
    collections::BTreeSet,
    fmt::Display,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

pub use page::{HistoryDetail, HistoryEntry, KeyHistory};

use super::{JobAdminError, JobAdminErrorKind};
use crate::{
    BoxError,
    backend::transport::{Incoming, Position, ReadEvent, Subscription, partition_of},
    base::{clock::millis, sync::Mutex},
    message::{codec::ShownPayload, envelope::Envelope, error::joined, payload::Payload},
    runtime::{
        key_search::KeySearch,
        mediator::Mediator,
        tenant::{TENANT_END, tenant_key},
    },
};

/// The sequence numbers that are searched at once.
const WINDOW: u64 = 4096;
/// The windows of the first page, whose cost therefore does not depend on the size of the stream.
const FIRST_WINDOWS: u64 = 4;
/// A page begins no further window after this time.
const PAGE_FOR: Duration = Duration::from_secs(1);
/// The time that a source has for its part of a page.
const SOURCE_WITHIN: Duration = Duration::from_secs(4);
/// [`Mediator::history`] begins no further page after this time, or with this many entries.
const SEARCH_FOR: Duration = Duration::from_secs(10);
const ENTRIES_MAX: usize = 1000;
// These limits keep a page within one message.
/// The entries from one source on one page.
const FOUND_MAX: usize = 40;
const PAYLOAD_BYTES_MAX: usize = 1024;
const ERROR_CHARS_MAX: usize = 500;

/// Where each source continues. `None` means that it has ended.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct HistoryCursor {
    events_before: Option<u64>,
    kept_before: Option<(u64, u64)>,
    letters_after: Option<u64>,
    delayed_after: Option<u64>,
}

/// The search for one page.
struct PageSearch<'a> {
    mediator: &'a Mediator,
    search: KeySearch<'a>,
    page: Mutex<KeyHistory>,
    /// The wire name and the key of each job that may belong to the key.
    jobs: Mutex<BTreeSet<(String, String)>>,
}

impl Mediator {
    /// Returns what happened to a key: its events, what this service's groups and projections did with each, and this
    /// service's jobs, workflows and dead letters for it.
    ///
    /// It searches from the newest event back, for up to 10 s or 1,000 entries. [`KeyHistory::next`] and
    /// [`gaps`](KeyHistory::gaps) say whether that was all. A mediator with a tenant or a caller finds only their messages. In
    /// an app with tenants, any other writes the key as `TENANT/KEY`.
    ///
    /// # Errors
    /// Returns an error if the key is empty or lacks its tenant.
    pub async fn history(&self, key: impl Display) -> Result<KeyHistory, JobAdminError> {
        let (key, end) = (key.to_string(), Instant::now() + SEARCH_FOR);
        let mut history = self.history_page(&key, None).await?;
        while let Some(next) =
            history.next.clone().filter(|_| history.entries.len() < ENTRIES_MAX && Instant::now() < end)
        {
            history.extend(self.history_page(&key, Some(&next)).await?);
        }
        Ok(history)
    }

    /// Returns one page of a key's [history](Self::history). Start with `None`, and continue with [`KeyHistory::next`].
    ///
    /// The first page covers the stream's newest 16,384 events. A page can be empty without being the last.
    ///
    /// # Errors
    /// Returns an error if the key is empty or lacks its tenant, or if `next` is not from a page.
    pub async fn history_page(&self, key: &str, next: Option<&str>) -> Result<KeyHistory, JobAdminError> {
        let invalid = |text: String| JobAdminError::new(JobAdminErrorKind::Invalid, text);
        let (tenant, key) = match key.split_once(TENANT_END) {
            _ if self.node.tenant_header.is_none() => (None, key),
            _ if !self.viewer().is_operator() => {
                (self.required_tenant().map_err(|error| invalid(error.to_string()))?, key)
            }
            Some((tenant, key)) => (Some(tenant.to_owned()), key),
            None => {
                return Err(invalid(format!(
                    "the service has tenants: write the key as `TENANT{TENANT_END}{key}`"
                )));
            }
        };
        if key.is_empty() {
            return Err(invalid("the key is empty".to_owned()));
        }
        let cursor = next.map(serde_json::from_str).transpose();
        let cursor =
            cursor.map_err(|_| invalid("the position is not from a page of a history".to_owned()))?;
        let search = KeySearch::new(&self.node, tenant.as_deref(), key);
        Ok(Box::pin(
            PageSearch { mediator: self, search, page: Mutex::default(), jobs: Mutex::default() }.run(cursor),
        )
        .await)
    }

    /// Like [`history_page`](Self::history_page), for an operator, who names the tenant.
    pub(super) async fn history_for(
        &self,
        tenant: Option<&str>,
        key: String,
        next: Option<&str>,
    ) -> Result<KeyHistory, JobAdminError> {
        let text = match (&self.node.tenant_header, tenant) {
            (None, Some(_)) => "the service has no tenants, so it would show the key of all of them",
            (Some(_), None) => "the service has tenants: name one with --tenant",
            _ => return self.history_page(&tenant_key(tenant, key), next).await,
        };
        Err(JobAdminError::new(JobAdminErrorKind::Invalid, text))
    }
}

impl PageSearch<'_> {
    async fn run(self, cursor: Option<HistoryCursor>) -> KeyHistory {
        let is_first = cursor.is_none();
        let at = cursor.unwrap_or(HistoryCursor {
            events_before: Some(u64::MAX),
            kept_before: Some((u64::MAX, u64::MAX)),
            letters_after: Some(0),
            delayed_after: Some(0),
        });
        let (events_before, kept_before, letters_after, delayed_after) = tokio::join!(
            self.read("the event stream", at.events_before.map(|before| self.events(before, is_first))),
            self.read("the kept history", at.kept_before.map(|before| self.kept(before))),
            self.read("the dead letters", at.letters_after.map(|after| self.letters(after))),
            self.read("the delayed jobs", at.delayed_after.map(|after| self.delayed(after))),
        );
        self.read("the states of jobs", Some(async { self.add_jobs(is_first).await.map(|()| None::<()>) }))
            .await;
        let next = HistoryCursor { events_before, kept_before, letters_after, delayed_after };
        let next = serde_json::to_string(&next).ok().filter(|_| next != HistoryCursor::default());
        // The names of messages that cannot be decoded may be those of other callers.
        let unread =
            if self.mediator.viewer().is_operator() { self.search.unread() } else { BTreeSet::new() };
        KeyHistory { next, unread, ..std::mem::take(&mut *self.page.lock()) }
    }

    /// Returns where a source continues. One that fails ends as a gap.
    async fn read<T>(
        &self,
        source: &str,
        read: Option<impl Future<Output = Result<Option<T>, BoxError>>>,
    ) -> Option<T> {
        timeout(SOURCE_WITHIN, read?)
            .await
            .unwrap_or_else(|_| Err("no response in time".into()))
            .unwrap_or_else(|error| {
                self.page
                    .lock()
                    .gaps
                    .insert(format!("failed to search {source} of {}: {error}", self.mediator.service()));
                None
            })
    }

    async fn events(&self, before: u64, is_first: bool) -> Result<Option<u64>, BoxError> {
        let (transport, began) = (&self.search.node.transport, Instant::now());
        let range = transport.event_range(began + SOURCE_WITHIN).await?;
        let (mut before, mut found) = (before.min(range.last + 1), Vec::new());
        let floor = if is_first { before.saturating_sub(FIRST_WINDOWS * WINDOW) } else { 0 }.max(range.first);
        while before > floor && found.len() < FOUND_MAX && began.elapsed() < PAGE_FOR {
            let first = before.saturating_sub(WINDOW).max(floor);
            found.extend(self.search.events(range.epoch, first..before).await?.into_iter().rev());
            before = first;
        }
        if let Some(left) = found.get(FOUND_MAX).and_then(|event| event.position) {
            before = left.sequence + 1;
            found.truncate(FOUND_MAX);
        }
        let oldest =
            transport.next_in_partition(partition_of(self.search.key), before, began + SOURCE_WITHIN).await?;
        if let Some(ReadEvent::Event(oldest)) = oldest {
            self.page.lock().searched_since_unix_ms = oldest.stored.map(unix_ms);
        }
        self.add_events(found).await;
        Ok((before > range.first).then_some(before))
    }

    async fn kept(&self, (epoch, sequence): (u64, u64)) -> Result<Option<(u64, u64)>, BoxError> {
        let (mut found, mut next) = self.search.kept(Some(Position { epoch, sequence })).await?;
        if found.len() > FOUND_MAX {
            found.truncate(FOUND_MAX);
            next = found.last().and_then(|event| event.position);
        }
        self.add_events(found).await;
        Ok(next.map(|at| (at.epoch, at.sequence)))
    }

    /// The events stay on the page if the store cannot say who has handled them.
    async fn add_events(&self, mut events: Vec<Incoming>) {
        let viewer = self.mediator.viewer();
        events.retain(|event| viewer.sees(&event.envelope) && !event.name.starts_with("convoke."));
        self.page.lock().add(events.iter().map(event_entry));
        let causes = events.iter().filter_map(|event| {
            Some((event.envelope.cause_name.as_deref()?.to_owned(), event.envelope.causation?.to_string()))
        });
        self.jobs.lock().extend(causes);
        let handled = async {
            let details = try_join_all(events.iter().map(|event| self.handling_of(event))).await?;
            let entries = events
                .iter()
                .zip(details)
                .map(|(event, details)| HistoryEntry { details, ..event_entry(event) });
            self.page.lock().add(entries);
            Ok(None::<()>)
        };
        self.read("the records of handlers", Some(handled)).await;
    }

    async fn letters(&self, after: u64) -> Result<Option<u64>, BoxError> {
        let (found, next) = self.search.dead_letters(after).await?;
        let viewer = self.mediator.viewer();
        for stored in
            found.iter().take(FOUND_MAX).filter(|stored| viewer.sees(&stored.letter.message.envelope))
        {
            let (letter, message, at) =
                (&stored.letter, &stored.letter.message, Some(unix_ms(stored.dead_lettered_at)));
            let entry = match letter.subscription {
                Subscription::Jobs => {
                    self.job_entry(&message.name, Some(&message.payload), &message.envelope)
                }
                _ => event_entry(message),
            };
            let name = if letter.handler.is_empty() { letter.target() } else { letter.handler.clone() };
            let detail = self.detail(
                &name,
                format!("dead letter {}", stored.number),
                at,
                Some(&joined(&letter.errors)),
            );
            let at_unix_ms = message.stored.map(unix_ms).or(at);
            self.page.lock().add([HistoryEntry { at_unix_ms, details: vec![detail], ..entry }]);
        }
        Ok(found.get(FOUND_MAX).map(|left| left.number - 1).or(next))
    }

    fn detail(
        &self,
        name: &str,
        state: impl Into<String>,
        at_unix_ms: Option<u64>,
        error: Option<&str>,
    ) -> HistoryDetail {
        let (service, error) = (
            self.mediator.service().to_owned(),
            error.map(|text| text.chars().take(ERROR_CHARS_MAX).collect()),
        );
        HistoryDetail { service, name: name.to_owned(), state: state.into(), at_unix_ms, error }
    }
}

fn event_entry(event: &Incoming) -> HistoryEntry {
    HistoryEntry {
        id: Some(event.envelope.id()),
        at_unix_ms: event.stored.map(unix_ms),
        sequence: event.position.map(|at| at.sequence),
        ..entry(&event.name, Some(&event.payload), &event.envelope)
    }
}

fn entry(name: &str, payload: Option<&Payload>, envelope: &Envelope) -> HistoryEntry {
    let payload = match payload.and_then(ShownPayload::of) {
        Some(ShownPayload::Payload(value)) if value.to_string().len() <= PAYLOAD_BYTES_MAX => Some(value),
        _ => None,
    };
    let cause =
        envelope.cause_name.as_deref().map(str::to_owned).or(envelope.causation.map(|id| id.to_string()));
    let caller = envelope.caller().ok().flatten().map(|caller| caller.id().to_owned());
    HistoryEntry { name: name.to_owned(), cause, caller, payload, ..HistoryEntry::default() }
}

fn unix_ms(time: SystemTime) -> u64 {
    millis(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}
