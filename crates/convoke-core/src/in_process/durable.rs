//! The part of the bus that lives in the service's database: jobs, the events of groups, dead letters and parked messages.
//!
//! A row is stored before its call returns, and deleted when it is settled. Memory holds only the rows that are in flight.
mod copies;
mod deferred;
mod delayed;
mod forward;
mod letters;
mod parking;
mod peers;
mod reader;
mod rows;
mod startup;
mod writer;

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use uuid::Uuid;

use super::{member::PendingWork, unencodable};
use crate::{
    backend::{
        queue::{QueueRow, QueueStore, RowQuery},
        report::{Backlog, Backlogs},
        store::IdempotencyStore,
        stores::Stores,
        transport::{NodeIdentity, Outgoing, Receipt, Subscription, TransportError, TransportErrorKind},
    },
    base::{clock::unix_ms, log_limit::LogLimit, recent_problems::RecentProblems, sync::Mutex},
    config::Config,
    message::{codec::Codec, payload::Payload},
};
use deferred::DeferredWrites;
pub(super) use letters::TableLetters;
use peers::ServiceGroups;
use reader::Stall;
use rows::{GROUP, JOB, TIMER, message_row, time};
pub(crate) use startup::{check_waiting_events, prepare_waiting_work};
use writer::RowWriter;

/// What a bus needs of its node to be durable.
#[derive(Clone)]
pub(super) struct DurableSettings {
    store: Arc<dyn QueueStore>,
    /// Keeps the leases on queues.
    claims: Arc<dyn IdempotencyStore>,
    lease: Duration,
    payload_bytes_max: usize,
}

impl DurableSettings {
    pub(super) fn of(stores: &Stores, config: &Config) -> Option<Self> {
        Some(Self {
            store: stores.outbox.as_ref()?.queues()?,
            claims: stores.idempotency.clone(),
            lease: config.lease,
            payload_bytes_max: config.limits.payload_bytes_max,
        })
    }
}

/// One node's view of its service's queues.
pub(super) struct DurableBus {
    settings: DurableSettings,
    service: String,
    scope: String,
    writer: RowWriter,
    deferred: Mutex<DeferredWrites>,
    deferred_turn: tokio::sync::Mutex<()>,
    groups: Mutex<ServiceGroups>,
    /// Wakes the reader of each queue that this node reads.
    readers: Mutex<HashMap<String, Arc<Notify>>>,
    /// Asks for a poll before its time.
    poll_now: Notify,
    /// The readers and the poller.
    pub(super) tasks: PendingWork,
    /// The rows that handlers have.
    pub(super) in_flight: PendingWork,
    failures: LogLimit,
    /// What keeps rows from their handlers, for health.
    pub(super) stalls: RecentProblems<Stall, String>,
}

impl DurableBus {
    /// Fails if the table is unusable for good. A database that is away may still have it.
    pub(super) async fn open(
        settings: DurableSettings,
        node: &NodeIdentity,
    ) -> Result<Arc<Self>, TransportError> {
        let scope = scope_of(node);
        match settings.store.heads(&scope).await {
            Err(error) if error.kind() == TransportErrorKind::Refused => Err(error),
            _ => Ok(Arc::new(Self {
                writer: RowWriter::start(settings.store.clone(), scope.clone()),
                settings,
                service: node.service.clone(),
                scope,
                deferred: Mutex::default(),
                deferred_turn: tokio::sync::Mutex::default(),
                groups: Mutex::default(),
                readers: Mutex::default(),
                poll_now: Notify::new(),
                tasks: PendingWork::default(),
                in_flight: PendingWork::default(),
                failures: LogLimit::default(),
                stalls: RecentProblems::default(),
            })),
        }
    }

    /// Stores the events with these names for a group from now on.
    pub(super) fn add_group(&self, group: &str, names: &[&'static str]) {
        let names = names.iter().map(|name| (*name).to_owned());
        self.groups.lock().own.entry(format!("{GROUP}{group}")).or_default().extend(names);
    }

    pub(super) fn has_group_for(&self, name: &str) -> bool {
        self.groups.lock().queues_for(name).next().is_some()
    }

    /// Uses up a row number. The table cannot be asked for its highest, because settled rows are gone.
    pub(super) async fn next_number(&self, by: Instant) -> Result<u64, TransportError> {
        // No service has the empty scope, so a row that a kill leaves behind is never read.
        let (store, rows) = (&self.settings.store, [QueueRow { id: Uuid::now_v7(), ..QueueRow::default() }]);
        within(by, self.write_deferred()).await?;
        let &(_, number) =
            within(by, store.append("", &rows)).await?.first().ok_or(TransportErrorKind::Unavailable)?;
        within(by, store.remove("", &[number], false)).await.map(|_| number)
    }

    /// Stores one row for each group that handles the event.
    pub(super) async fn publish(&self, event: &Outgoing, by: Instant) -> Result<(), TransportError> {
        let queues: BTreeSet<_> = self.groups.lock().queues_for(event.name).cloned().collect();
        if queues.is_empty() {
            return Ok(());
        }
        let row = message_row(self.encoded(event.clone())?)?;
        self.append(queues.into_iter().map(|queue| QueueRow { queue, ..row.clone() }).collect(), by)
            .await
            .map(drop)
    }

    pub(super) async fn enqueue(
        &self,
        job: Outgoing,
        due: Option<SystemTime>,
        copy_of: Option<u128>,
        by: Instant,
    ) -> Result<Receipt, TransportError> {
        let row = message_row(self.encoded(job)?)?;
        match due {
            Some(due) => self.delay(row, due, copy_of, by).await,
            None => self.append(vec![QueueRow { queue: format!("{JOB}{}", row.name), ..row }], by).await,
        }
    }

    /// Rejects a message that its handler could not decode.
    pub(super) fn encoded(&self, message: Outgoing) -> Result<Outgoing, TransportError> {
        let (codec, bytes) = message.payload.encoded(Codec::default()).map_err(unencodable)?;
        let (size, most) = (bytes.len(), self.settings.payload_bytes_max);
        if size > most {
            let text =
                format!("`{}` has {size} bytes, and `limits.payload_bytes_max` is {most}", message.name);
            return Err(TransportError::new(TransportErrorKind::TooLarge, text));
        }
        Ok(Outgoing { payload: Payload::Bytes { codec, bytes }, ..message })
    }

    /// Stores rows that have one ID, and wakes their readers.
    async fn append(&self, rows: Vec<QueueRow>, by: Instant) -> Result<Receipt, TransportError> {
        if self.settings.store.is_held_by_caller() {
            return self.defer(rows);
        }
        within(by, self.write_deferred()).await?;
        let soon = rows.iter().filter(|row| row.due <= unix_ms() + reader::LOOK_AHEAD_MS);
        let readers: Vec<_> = soon.filter_map(|row| self.readers.lock().get(&row.queue).cloned()).collect();
        let number = within(by, self.writer.write(rows)).await?;
        readers.iter().for_each(|reader| reader.notify_one());
        Ok(Receipt { sequence: number.unwrap_or(0), duplicate: number.is_none() })
    }

    async fn read(
        &self,
        query: RowQuery<'_>,
        limit: usize,
        by: Instant,
    ) -> Result<Vec<QueueRow>, TransportError> {
        let mut found = within(by, self.settings.store.read(&self.scope, query, limit)).await?;
        self.deferred.lock().apply_to(&mut found, query);
        Ok(found)
    }

    async fn remove(&self, numbers: &[u64], by: Instant) -> Result<Vec<u64>, TransportError> {
        within(by, self.settings.store.remove(&self.scope, numbers, true)).await
    }

    /// Adds the due jobs and the events of groups, whether or not a node handles them. Returns their number.
    pub(super) async fn add_backlogs(
        &self,
        backlogs: &mut Backlogs,
        by: Instant,
    ) -> Result<u64, TransportError> {
        let (store, now, mut total) = (&self.settings.store, unix_ms(), 0);
        for (queue, due) in within(by, store.heads(&self.scope)).await? {
            let subscription = match queue.strip_prefix(GROUP) {
                Some(group) => Subscription::Group(group.to_owned()),
                None if due <= now && (queue.starts_with(JOB) || queue.starts_with(TIMER)) => {
                    Subscription::Jobs
                }
                None => continue,
            };
            for (name, count, since) in within(by, store.count(&self.scope, &queue, now)).await? {
                backlogs.add(&subscription, "", &name, Backlog::since(count, time(since)));
                total += count;
            }
        }
        Ok(total)
    }
}

fn scope_of(node: &NodeIdentity) -> String {
    format!("{}:{}", node.namespace, node.service)
}

async fn within<T>(
    by: Instant,
    call: impl Future<Output = Result<T, TransportError>>,
) -> Result<T, TransportError> {
    timeout_at(by, call).await.map_err(|_| TransportErrorKind::TimedOut)?
}
