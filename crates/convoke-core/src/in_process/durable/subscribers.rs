//! Finds the subscribers of an event, in a copy of the service's record.
//!
//! A copy is valid for [`COPY_VALID_FOR`] from the start of its read, and a subscriber waits longer than that before it is ready.
//! So no later event is stored by a copy that lacks the subscriber, however slow a process is.
use std::{collections::BTreeSet, time::Duration};

use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;

use super::{
    DurableBus,
    record::{HISTORY, Process, ServiceRecord},
    unavailable,
};
use crate::{
    backend::{
        scopes,
        store::{StoreError, VersionedRecord},
        transport::{Outgoing, TransportError},
    },
    message::payload::Payload,
};

/// All releases must agree on it.
pub(super) const COPY_VALID_FOR: Duration = Duration::from_millis(50);
/// How long a direct publish waits for the database if its event had no subscriber at the last read.
const UNSUBSCRIBED_WAIT: Duration = Duration::from_secs(1);

/// What one process knows of its service.
#[derive(Default)]
pub(super) struct KnownService {
    pub(super) own: Process,
    /// The types that this process has published and not kept. Each heartbeat adds them to the record.
    pub(super) unkept: BTreeSet<String>,
    pub(super) record: ServiceRecord,
    read_at: Option<Instant>,
    /// True if a publish has waited for the database in vain since the last read.
    is_away: bool,
    /// True while other processes may not know this one's subscriptions.
    pub(super) is_subscribing: bool,
    pub(super) has_left: bool,
}

impl KnownService {
    fn subscribers(&self, name: &str) -> impl Iterator<Item = &String> {
        let own = self.own.handles.iter().filter(move |(_, names)| names.contains(name));
        own.map(|(subscriber, _)| subscriber).chain(self.record.subscribers(name))
    }

    fn is_first_unkept(&self, name: &str) -> bool {
        !self.unkept.contains(name) && self.subscribers(name).all(|one| one != HISTORY)
    }

    fn adopt(&mut self, record: ServiceRecord, read_at: Instant) {
        if self.read_at <= Some(read_at) {
            (self.record, self.read_at, self.is_away) = (record, Some(read_at), false);
        }
    }

    pub(super) fn is_left_to_another(&self, queue: &str) -> bool {
        self.own.is_unchecked && self.read_at.is_none() || self.record.is_left_to_another(&self.own, queue)
    }
}

impl DurableBus {
    /// Returns who gets an event that is published now. If the history does not, it records that first.
    pub(in crate::in_process) async fn subscribers(
        &self,
        event: &Outgoing,
        by: Instant,
    ) -> Result<BTreeSet<String>, TransportError> {
        let (name, is_direct) = (event.name, matches!(event.payload, Payload::Message(_)));
        let (has_none, is_away) = {
            let known = self.known.lock();
            (known.read_at.is_some() && known.subscribers(name).next().is_none(), known.is_away)
        };
        let prepared = async {
            let failed = |cause: String| {
                unavailable(format!("failed to use the subscriptions in the database: {cause}"))
            };
            let prepared = timeout_at(by, self.prepare_publish(name)).await;
            prepared.map_err(|late| failed(late.to_string()))?.map_err(|error| failed(error.to_string()))
        };
        if !is_direct {
            prepared.await?;
        } else if !has_none {
            self.unless_app_writes(prepared).await.transpose()?;
        } else if !is_away && !matches!(timeout(UNSUBSCRIBED_WAIT, prepared).await, Ok(Ok(()))) {
            // Views and live streams work without the database.
            self.known.lock().is_away = true;
            warn!(
                event = name,
                "failed to look for new subscribers; events that had none stay in this process"
            );
        }
        let mut known = self.known.lock();
        if known.is_first_unkept(name) {
            known.unkept.insert(name.to_owned());
        }
        Ok(known.subscribers(name).cloned().collect())
    }

    async fn prepare_publish(&self, name: &str) -> Result<(), StoreError> {
        self.refresh().await?;
        if self.settings.store.is_held_by_caller() {
            return Ok(());
        }
        let _turn = self.marking_turn.lock().await;
        if self.known.lock().is_first_unkept(name) {
            // Either a new projection sees this mark, or this process sees the projection.
            self.change(|record| {
                record.subscribers(name).all(|one| one != HISTORY) && record.unkept.insert(name.to_owned())
            })
            .await?;
            // A concurrent read may have replaced the result with an older record.
            self.change(|_| false).await?;
        }
        Ok(())
    }

    /// Reads the record, unless the copy is valid. Concurrent callers share a read, and keep their order.
    pub(super) async fn refresh(&self) -> Result<(), StoreError> {
        let asked = Instant::now();
        let _turn = self.reading_turn.lock().await;
        let is_valid = self.known.lock().read_at.is_some_and(|at| asked < at + COPY_VALID_FOR);
        if is_valid { Ok(()) } else { self.change(|_| false).await }
    }

    /// Reads the record, and stores it if `change` returns `true`.
    pub(super) async fn change(
        &self,
        change: impl FnMut(&mut ServiceRecord) -> bool,
    ) -> Result<(), StoreError> {
        let began = Instant::now();
        let mut record =
            VersionedRecord::load(&self.settings.records, scopes::processes(&self.scope)).await?;
        record.update(change).await?;
        self.known.lock().adopt(record.value, began);
        Ok(())
    }
}
