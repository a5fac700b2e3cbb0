//! Visits each place once. A message goes after the records that only it leads to, so an interrupted pass can be repeated.
use std::collections::HashSet;

use tokio::time::Instant;

use super::Erasure;
use crate::{
    BoxError,
    backend::{
        dead_letter::DeadLetter,
        outbox::AwaitedRows,
        projection::{BROKER_MARK, LOCAL_EPOCH},
        store::{ClaimKey, StoreErrorKind},
        transport::{CopyPlace, Incoming, ParkingKey, Position, StoredCopy, Subscription, partition_of},
    },
    message::{MessageKind, envelope::Envelope},
    runtime::{
        dispatch::HandlerEndpoint, key_search::KeySearch, mediator::Mediator, node::NodeInner,
        projection::event_of, tenant::tenant_key,
    },
    workflow::{AwaitedRecord, erase_in_groups, erase_job, erase_steps},
};

/// The most pages that one pass reads of one place.
const PAGES_MAX: usize = 10_000_000;
/// The most messages that one pass removes from one place. The next pass continues.
const FOUND_MAX: usize = 10_000;
const QUEUED: &str = "queued messages";
const DELAYED: &str = "delayed jobs";
const KEPT: &str = "kept history";
const TOO_MANY: &str = "there are too many to search";
const OF_TENANTS: &str =
    "some belong to tenants, which this service does not keep apart; add `App::tenant` to it";

/// What a pass removes.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::runtime::report) enum Removing {
    Nothing,
    /// Other services still need the events to find their own records.
    AllButEvents,
    All,
}

pub(super) struct ErasurePass<'a> {
    mediator: &'a Mediator,
    node: &'a NodeInner,
    tenant: Option<&'a str>,
    key: &'a str,
    removing: Removing,
    /// The jobs that wait for an event of the key. Their own keys may differ.
    waiting: HashSet<ClaimKey>,
    result: Erasure,
}

impl<'a> ErasurePass<'a> {
    /// A place that fails is reported, and does not keep the others from being erased.
    pub(super) async fn run(
        mediator: &'a Mediator,
        tenant: Option<&'a str>,
        key: &'a str,
        removing: Removing,
    ) -> Erasure {
        let (node, waiting, result) = (&*mediator.node, HashSet::new(), Erasure::default());
        let mut pass = Self { mediator, node, tenant, key, removing, waiting, result };
        pass.note("outbox", pass.outbox().await);
        let waiters = pass.find_waiting().await;
        pass.note("awaited events", waiters);
        for (label, place) in [
            (QUEUED, CopyPlace::Queued),
            (DELAYED, CopyPlace::Delayed),
            ("parked messages", CopyPlace::Parked),
            ("events", CopyPlace::Events(partition_of(key))),
            ("dead letters", CopyPlace::DeadLetters),
            ("replays", CopyPlace::Replays),
        ] {
            let erased = pass.copies(label, place).await;
            pass.note(label, erased);
        }
        let kept = pass.history().await;
        pass.note(KEPT, kept);
        pass.note("awaited events", pass.awaited().await);
        pass.result
    }

    fn note(&mut self, label: &str, result: Result<u64, BoxError>) {
        match result {
            Ok(0) => {}
            Ok(count) => *self.result.found.entry(label.to_owned()).or_default() += count,
            Err(error) => drop(self.result.problems.insert(format!("{label}: {error}"))),
        }
    }

    /// Lets committed messages reach the broker, where they are found.
    async fn outbox(&self) -> Result<u64, BoxError> {
        let Some(relay) = &self.node.relay else { return Ok(0) };
        let drained = relay.drained(&AwaitedRows::all(), self.deadline()).await;
        drained.map_err(|error| format!("messages still wait for the broker: {error}"))?;
        match relay.lag().set_aside {
            0 => Ok(0),
            count => {
                Err(format!("{count} quarantined messages were not searched; see `convoke outbox list`")
                    .into())
            }
        }
    }

    async fn find_waiting(&mut self) -> Result<u64, BoxError> {
        for event in &self.node.awaited {
            if let Some(record) = AwaitedRecord::find(self.node, self.tenant, event, self.key).await? {
                self.waiting.extend(
                    record.commands()?.iter().map(|job| self.node.claim_key(&job.name, &job.envelope)),
                );
            }
        }
        Ok(0)
    }

    async fn awaited(&self) -> Result<u64, BoxError> {
        // Without tenants, one record has the events and the waits of all of them.
        if self.result.problems.iter().any(|problem| problem.ends_with(OF_TENANTS)) {
            return Ok(0);
        }
        let mut count = 0;
        for event in &self.node.awaited {
            let Some(record) = AwaitedRecord::find(self.node, self.tenant, event, self.key).await? else {
                continue;
            };
            count += 1;
            if self.removing != Removing::Nothing {
                let jobs = record.commands()?;
                for job in &jobs {
                    self.erase_records(job, None).await?;
                }
                // The next erasure needs the waits to find the copies that this one has missed.
                let has_missed =
                    |problem: &String| problem.starts_with(QUEUED) || problem.starts_with(DELAYED);
                if !jobs.is_empty() && self.result.problems.iter().any(has_missed) {
                    return Err("they stay until the jobs that wait for them are erased".into());
                }
                record.remove(self.node).await?;
            }
        }
        Ok(count)
    }

    async fn copies(&mut self, label: &str, place: CopyPlace) -> Result<u64, BoxError> {
        let copies = self.node.transport.copies().ok_or("this transport cannot erase messages")?;
        let (search, mut found, mut after) =
            (KeySearch::new(self.node, self.tenant, self.key), Vec::new(), 0);
        let is_shared = matches!(place, CopyPlace::Events(_) | CopyPlace::Queued | CopyPlace::Delayed);
        for pages in 1.. {
            let page = copies.copies_after(place, after, self.deadline()).await?;
            let Some((last, _)) = page.last().filter(|_| found.len() < FOUND_MAX) else { break };
            if pages > PAGES_MAX {
                return Err(TOO_MANY.into());
            }
            after = *last;
            for (number, copy) in page {
                let (message, letter) = match copy {
                    StoredCopy::Message(message) => (message, None),
                    StoredCopy::Letter(letter) => (letter.message.clone(), Some(letter)),
                    StoredCopy::Unreadable => {
                        self.note(label, Err("some are damaged, or were written by a newer release".into()));
                        continue;
                    }
                    StoredCopy::Other => continue,
                };
                if self.has_key(&search, place, &message) && self.may_erase(label, &message.envelope) {
                    found.push((number, message, letter));
                }
            }
        }
        if is_shared {
            self.result.foreign.extend(search.unread());
        } else {
            self.note(label, decoded_all(&search));
        }
        if self.removing == Removing::Nothing {
            return Ok(found.len() as u64);
        }
        // Until it has caught up, a projection may hold one of these events in memory, and write it after the erasure.
        if matches!(place, CopyPlace::Events(_)) {
            let settled = self.mediator.projections_settled(self.deadline()).await;
            self.note("projections", settled.map(|()| 0).map_err(Into::into));
        }
        for (number, message, letter) in found {
            match self.erase_records(&message, letter.as_ref()).await {
                Ok(())
                    if self.removing == Removing::AllButEvents && matches!(place, CopyPlace::Events(_)) => {}
                Ok(()) => {
                    copies.erase(place, number, &message, self.deadline()).await?;
                    self.note(label, Ok(1));
                }
                Err(error) => self.note(label, Err(error)),
            }
        }
        Ok(0)
    }

    fn has_key(&mut self, search: &KeySearch<'_>, place: CopyPlace, message: &Incoming) -> bool {
        let Incoming { name, payload, envelope, .. } = message;
        if self.job_handler(name).is_some() {
            return self.waiting.contains(&self.node.claim_key(name, envelope))
                || search.matches_job(name, Some(payload), envelope);
        }
        // Only the service that handles a job can remove its steps, and it finds them by this message.
        let is_handled = self.node.activity.handlers.iter().any(|handler| handler.info.name == &**name);
        if !is_handled && matches!(place, CopyPlace::Queued | CopyPlace::Delayed) {
            self.result
                .foreign
                .extend(search.matches_job(name, Some(payload), envelope).then(|| name.to_string()));
            return false;
        }
        search.matches(name, payload, envelope)
    }

    /// A service without tenants would erase the key for all of them. It recognizes one by the caller, or by the usual header.
    fn may_erase(&mut self, label: &str, envelope: &Envelope) -> bool {
        let has_tenant = envelope.headers.get("tenant").is_some()
            || matches!(envelope.caller(), Ok(Some(caller)) if caller.tenant().is_some());
        let may_erase = self.node.tenant_header.is_some() || !has_tenant;
        self.result.problems.extend((!may_erase).then(|| format!("{label}: {OF_TENANTS}")));
        may_erase
    }

    /// Ends the job of a command, or the work of an event's handlers. Releases the key that a dead letter blocks.
    async fn erase_records(&self, message: &Incoming, letter: Option<&DeadLetter>) -> Result<(), BoxError> {
        if let Some(endpoint) = self.job_handler(&message.name) {
            erase_job(self.node, endpoint, message, self.key).await?;
        } else {
            erase_in_groups(self.node, message).await?;
        }
        if let Some(DeadLetter { handler, node, subscription, .. }) = letter {
            let owner = if *subscription == Subscription::Node {
                format!("{handler}@{node}")
            } else {
                handler.clone()
            };
            erase_steps(self.node, &owner, message.envelope.id()).await?;
        }
        if let Some((letter, parking)) =
            letter.filter(|letter| letter.holds).zip(self.node.transport.parking())
        {
            let key = tenant_key(self.tenant, self.key.to_owned());
            let place = ParkingKey::new(&letter.subscription, &letter.node, &key, &letter.handler);
            parking.hold(&place, None, self.deadline()).await?;
        }
        Ok(())
    }

    /// A row has no key if its event was only projected, or could not be decoded when it was stored. Its key lacks the
    /// tenant if it was stored before the app had tenants.
    async fn history(&mut self) -> Result<u64, BoxError> {
        let store = self.node.stores.outbox.as_ref().and_then(|outbox| outbox.projections());
        let Some(store) = store else { return Ok(0) };
        let scope = self.node.identity.service_scope();
        let (search, mut count) = (KeySearch::new(self.node, self.tenant, self.key), 0);
        let own = tenant_key(self.tenant, self.key.to_owned());
        let keys = [Some(&*own), self.tenant.map(|_| self.key)].into_iter().flatten();
        for key in keys.filter(|key| !key.contains('\0')).map(Some).chain([None]) {
            let mut after = Position { epoch: LOCAL_EPOCH, sequence: 0 };
            for pages in 1.. {
                let rows = match store.history_to_erase(&scope, key, after).await {
                    // A service without projections may lack their tables.
                    Err(error)
                        if error.kind() == StoreErrorKind::Refused
                            && self.node.projections.iter().next().is_none() =>
                    {
                        return Ok(0);
                    }
                    rows => rows?,
                };
                let Some(last) = rows.last() else { break };
                if pages > PAGES_MAX {
                    return Err(TOO_MANY.into());
                }
                after = last.position;
                for row in rows.iter().filter(|row| row.name != BROKER_MARK) {
                    let Incoming { name, payload, envelope, .. } = event_of(row)?;
                    // The key `acme/17` without a tenant has the same column as acme's key `17`.
                    let is_own = key == Some(&*own) && self.node.tenant_of(&envelope) == self.tenant;
                    if (is_own || search.matches(&name, &payload, &envelope))
                        && self.may_erase(KEPT, &envelope)
                    {
                        count += 1;
                        if self.removing != Removing::Nothing {
                            store.erase(&scope, row.id).await?;
                        }
                    }
                }
            }
        }
        decoded_all(&search).map(|_| count)
    }

    fn job_handler(&self, name: &str) -> Option<&'a HandlerEndpoint> {
        self.node.endpoints.get(name).map(|one| &**one).filter(|one| one.info.kind == MessageKind::Command)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.node.config.request_timeout
    }
}

fn decoded_all(search: &KeySearch<'_>) -> Result<u64, BoxError> {
    let names = Vec::from_iter(search.unread()).join(", ");
    if names.is_empty() {
        Ok(0)
    } else {
        Err(format!("failed to decode some of {names}; delete them by hand").into())
    }
}
