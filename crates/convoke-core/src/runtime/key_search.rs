//! Finds the stored messages of one key. Each call reads a bounded part of one source.
//!
//! A key is in no subject or header, so the node decodes each candidate with the message types of its program.
use std::{collections::BTreeSet, ops::Range};

use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::{
    BoxError,
    backend::{
        dead_letter::{DeadLetterFilter, StoredDeadLetter},
        store::StoreErrorKind,
        transport::{DelayedCommand, Incoming, Position, ReadEvent, TransportError, partition_of},
    },
    base::sync::Mutex,
    handler::catalog::MessageEntry,
    message::{envelope::Envelope, payload::Payload},
    runtime::{node::NodeInner, projection::event_of, tenant::tenant_key},
};

/// The parts of a range of events that are read concurrently.
const LANES: u64 = 8;
/// The dead letters, delayed commands or kept events that one call examines.
const BATCH: usize = 256;
/// The most wire names that are remembered as unread.
const UNREAD_MAX: usize = 1024;
/// The start of the wire names of Convoke's own messages.
const OWN_PREFIX: &str = "convoke.";

/// A search for one key of one tenant.
pub(crate) struct KeySearch<'a> {
    pub(crate) node: &'a NodeInner,
    pub(crate) tenant: Option<&'a str>,
    pub(crate) key: &'a str,
    unread: Mutex<BTreeSet<String>>,
}

impl<'a> KeySearch<'a> {
    /// In an app with tenants, `None` finds the messages that have no tenant.
    pub(crate) fn new(node: &'a NodeInner, tenant: Option<&'a str>, key: &'a str) -> Self {
        Self { node, tenant, key, unread: Mutex::default() }
    }

    /// Returns `true` if the message has the tenant and the key. One that cannot be decoded is noted as [unread](Self::unread).
    pub(crate) fn matches(&self, name: &str, payload: &Payload, envelope: &Envelope) -> bool {
        if self.node.tenant_of(envelope) != self.tenant {
            return false;
        }
        let limits = &self.node.config.limits;
        let handlers = self.node.activity.handlers.iter().filter(|handler| handler.info.name == name);
        let handled = handlers.map(|handler| handler.read(payload, limits).map(|body| body.key()));
        let entries = inventory::iter::<MessageEntry>().filter(|entry| entry.name == name);
        let key = match payload {
            Payload::Message(body) => Some(body.key()),
            _ => handled.chain(entries.map(|entry| (entry.read_key)(payload, limits))).find_map(Result::ok),
        };
        if key.is_none() && !name.starts_with(OWN_PREFIX) {
            self.note_unread(name);
        }
        key.flatten().is_some_and(|key| key == self.key)
    }

    /// Like [`matches`](Self::matches), but a command's idempotency key counts too, because it names the job. A caller's key has a prefix.
    pub(crate) fn matches_job(&self, name: &str, payload: Option<&Payload>, envelope: &Envelope) -> bool {
        let of_caller = || Some(envelope.caller().ok()??.own_key(self.key.to_owned()));
        let is_named = |stored: &str| stored == self.key || of_caller().is_some_and(|key| key == stored);
        envelope.idempotency_key.as_deref().is_some_and(is_named)
            && self.node.tenant_of(envelope) == self.tenant
            || payload.is_some_and(|payload| self.matches(name, payload, envelope))
    }

    /// The wire names of the messages that may have the key, but that this program could not decode.
    pub(crate) fn unread(&self) -> BTreeSet<String> {
        self.unread.lock().clone()
    }

    /// Returns the key's events among these sequence numbers, oldest first. The caller limits the range, and knows the
    /// stream's epoch.
    pub(crate) async fn events(
        &self,
        epoch: u64,
        within: Range<u64>,
    ) -> Result<Vec<Incoming>, TransportError> {
        let width = within.end.saturating_sub(within.start).div_ceil(LANES);
        let start = |lane: u64| (within.start + lane * width).min(within.end);
        let lanes = try_join_all((0..LANES).map(|lane| self.lane(start(lane)..start(lane + 1)))).await?;
        let in_epoch = |event: Incoming| Incoming {
            position: event.position.map(|at| Position { epoch, ..at }),
            ..event
        };
        Ok(lanes.into_iter().flatten().map(in_epoch).collect())
    }

    async fn lane(&self, mut within: Range<u64>) -> Result<Vec<Incoming>, TransportError> {
        let (transport, partition, mut found) = (&self.node.transport, partition_of(self.key), Vec::new());
        while !within.is_empty()
            && let Some(read) = transport.next_in_partition(partition, within.start, self.deadline()).await?
        {
            let (sequence, event) = match read {
                ReadEvent::Event(event) => (event.position.map_or(within.end, |at| at.sequence), Some(event)),
                ReadEvent::Unreadable { sequence, .. } => (sequence, None),
            };
            match event {
                _ if sequence >= within.end => break,
                Some(event) if self.matches(&event.name, &event.payload, &event.envelope) => {
                    found.push(event)
                }
                Some(_) => {}
                None => self.note_unread("events with invalid headers"),
            }
            within.start = sequence + 1;
        }
        Ok(found)
    }

    /// Returns some of the key's kept events, newest first, and the position before which to continue.
    pub(crate) async fn kept(
        &self,
        before: Option<Position>,
    ) -> Result<(Vec<Incoming>, Option<Position>), BoxError> {
        let store = self.node.stores.outbox.as_ref().and_then(|outbox| outbox.projections());
        let Some(store) = store else { return Ok((Vec::new(), None)) };
        let scope = self.node.identity.service_scope();
        let key = tenant_key(self.tenant, self.key.to_owned());
        let rows = match store.history_of_key(&scope, &key, before, BATCH).await {
            // A service without projections may lack their tables.
            Err(error)
                if error.kind() == StoreErrorKind::Refused
                    && self.node.projections.iter().next().is_none() =>
            {
                Vec::new()
            }
            rows => rows?,
        };
        let events =
            rows.iter().filter_map(|row| event_of(row).inspect_err(|_| self.note_unread(&row.name)).ok());
        // The key `acme/17` without a tenant has the same column as acme's key `17`.
        let events = events.filter(|event| self.node.tenant_of(&event.envelope) == self.tenant);
        Ok((events.collect(), rows.last().map(|row| row.position)))
    }

    /// Returns some of the key's dead letters in this service, oldest first, and the number after which to continue.
    pub(crate) async fn dead_letters(
        &self,
        after: u64,
    ) -> Result<(Vec<StoredDeadLetter>, Option<u64>), TransportError> {
        let Some(letters) = self.node.transport.dead_letters() else { return Ok((Vec::new(), None)) };
        let filter = DeadLetterFilter::all().service(&self.node.identity.service);
        let mut page = letters.list(&filter, after, BATCH, self.deadline()).await?;
        page.letters.retain(|stored| {
            let message = &stored.letter.message;
            self.matches_job(&message.name, Some(&message.payload), &message.envelope)
        });
        Ok((page.letters, page.next))
    }

    /// Returns some of the key's delayed commands that this node handles, and the position after which to continue.
    pub(crate) async fn delayed(
        &self,
        after: u64,
    ) -> Result<(Vec<DelayedCommand>, Option<u64>), TransportError> {
        let mut page = self.node.transport.delayed(after, BATCH, self.deadline()).await?;
        page.commands.retain(|one| {
            self.node.endpoints.contains_key(&*one.name)
                && self.matches_job(&one.name, one.payload.as_ref(), &one.envelope)
        });
        Ok((page.commands, page.next))
    }

    fn note_unread(&self, name: &str) {
        let mut unread = self.unread.lock();
        if unread.len() < UNREAD_MAX {
            unread.insert(name.to_owned());
        }
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.node.config.request_timeout
    }
}
