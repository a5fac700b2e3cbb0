//! The part of the bus that lives in the service's database: jobs, the events of groups, dead letters and parked messages.
//!
//! A row is stored before its call returns, and deleted when it is settled. Memory holds only the rows that are in flight.
mod copies;
mod deferred;
mod delayed;
mod forward;
mod letters;
mod originals;
mod parking;
mod presence;
mod reader;
mod record;
mod rows;
mod startup;
mod subscribers;
mod unread;
mod writer;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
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
        projection::ProjectionStore,
        queue::{QueueRow, QueueStore, RowQuery},
        report::{Backlog, Backlogs},
        store::{IdempotencyStore, InboxStore},
        stores::Stores,
        transport::{NodeIdentity, Outgoing, Receipt, Subscription, TransportError, TransportErrorKind},
    },
    base::{clock::unix_ms, log_limit::LogLimit, recent_problems::RecentProblems, sync::Mutex},
    config::Config,
    message::{codec::Codec, payload::Payload},
    runtime::projection::HistoryWriter,
};
use deferred::DeferredWrites;
pub(super) use letters::TableLetters;
use originals::Originals;
pub(crate) use presence::unkept_events;
use reader::Stall;
pub(super) use record::HISTORY;
use rows::{GROUP, JOB, TIMER, time};
pub(crate) use startup::{check_waiting_events, prepare_waiting_work};
use subscribers::KnownService;
use writer::RowWriter;

/// What a bus needs of its node to be durable.
#[derive(Clone)]
pub(super) struct DurableSettings {
    store: Arc<dyn QueueStore>,
    /// Keeps the leases on queues.
    claims: Arc<dyn IdempotencyStore>,
    /// Keeps the subscriptions.
    records: Arc<dyn InboxStore>,
    projections: Option<Arc<dyn ProjectionStore>>,
    has_edition: bool,
    lease: Duration,
    payload_bytes_max: usize,
}

impl DurableSettings {
    pub(super) fn of(stores: &Stores, config: &Config) -> Option<Self> {
        Some(Self {
            store: stores.outbox.as_ref()?.queues()?,
            claims: stores.idempotency.clone(),
            records: stores.inbox.clone(),
            projections: stores.outbox.as_ref()?.projections(),
            has_edition: config.edition.is_2027(),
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
    originals: Mutex<Originals>,
    /// Names this process in the service's record.
    id: String,
    known: Mutex<KnownService>,
    reading_turn: tokio::sync::Mutex<()>,
    marking_turn: tokio::sync::Mutex<()>,
    /// Writes the events that only other processes keep.
    pub(super) history_for_others: OnceLock<Arc<HistoryWriter>>,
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
    stalls: RecentProblems<Stall, String>,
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
                originals: Mutex::default(),
                id: Uuid::now_v7().to_string(),
                known: Mutex::default(),
                reading_turn: tokio::sync::Mutex::default(),
                marking_turn: tokio::sync::Mutex::default(),
                history_for_others: OnceLock::new(),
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
        self.add_subscriber(format!("{GROUP}{group}"), names.iter().copied());
    }

    pub(super) fn add_subscriber(&self, subscriber: String, names: impl Iterator<Item = &'static str>) {
        self.known.lock().own.handles.entry(subscriber).or_default().extend(names.map(str::to_owned));
    }

    /// Uses up a row number. The table cannot be asked for its highest, because settled rows are gone.
    pub(super) async fn next_number(&self, by: Instant) -> Result<u64, TransportError> {
        // No service has the empty scope, so a row that a kill leaves behind is never read.
        let (store, rows) = (&self.settings.store, [QueueRow { id: Uuid::now_v7(), ..QueueRow::default() }]);
        within(by, self.write_deferred()).await?;
        let &(id, number) =
            within(by, store.append("", &rows)).await?.first().ok_or(TransportErrorKind::Unavailable)?;
        within(by, store.remove("", "", &[id], false)).await.map(|_| number)
    }

    /// Stores one row in the queue of each group.
    pub(super) async fn publish(
        &self,
        event: &Outgoing,
        queues: Vec<String>,
        by: Instant,
    ) -> Result<(), TransportError> {
        if queues.is_empty() {
            return Ok(());
        }
        self.append_sent(self.rows_of(event, queues)?, &event.payload, by).await.map(drop)
    }

    pub(super) async fn enqueue(
        &self,
        job: Outgoing,
        due: Option<SystemTime>,
        copy_of: Option<u128>,
        by: Instant,
    ) -> Result<Receipt, TransportError> {
        let queue = format!("{}{}", if due.is_some() { TIMER } else { JOB }, job.name);
        let mut rows = self.rows_of(&job, vec![queue])?;
        match due {
            Some(due) => self.delay(rows.remove(0), &job.payload, due, copy_of, by).await,
            None => self.append_sent(rows, &job.payload, by).await,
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

    async fn remove(&self, rows: &[QueueRow], by: Instant) -> Result<Vec<Uuid>, TransportError> {
        let removed =
            within(by, remove_rows(&*self.settings.store, &self.scope, rows.iter().collect())).await?;
        rows.iter().for_each(|row| self.originals.lock().remove(&row.queue, row.id));
        Ok(removed)
    }

    /// Deletes the row with a number if `is_meant` accepts it. After a failover, another row can have that number.
    async fn remove_numbered(
        &self,
        number: u64,
        is_meant: impl Fn(&QueueRow) -> bool,
        by: Instant,
    ) -> Result<bool, TransportError> {
        let mut found = self.read(RowQuery::Number(number), 1, by).await?;
        found.retain(is_meant);
        Ok(!self.remove(&found, by).await?.is_empty())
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

/// Durably deletes rows of any queues, and returns the IDs of those that existed.
async fn remove_rows(
    store: &dyn QueueStore,
    scope: &str,
    rows: Vec<&QueueRow>,
) -> Result<Vec<Uuid>, TransportError> {
    let (mut queues, mut removed) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    rows.into_iter().for_each(|row| queues.entry(&row.queue).or_default().push(row.id));
    for (queue, ids) in queues {
        removed.extend(store.remove(scope, queue, &ids, true).await?);
    }
    Ok(removed)
}

fn unavailable(cause: impl std::fmt::Display) -> TransportError {
    TransportError::new(TransportErrorKind::Unavailable, cause.to_string())
}

fn scope_of(node: &NodeIdentity) -> String {
    node.service_scope()
}

async fn within<T>(
    by: Instant,
    call: impl Future<Output = Result<T, TransportError>>,
) -> Result<T, TransportError> {
    timeout_at(by, call).await.map_err(|_| TransportErrorKind::TimedOut)?
}
