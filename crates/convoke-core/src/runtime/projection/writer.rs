//! Applies events in batches. Each batch is one transaction with the projection's record.
use std::{
    any::Any,
    collections::HashSet,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use tokio::time::Instant;
use tracing::{error, info, warn};
use uuid::Uuid;

use super::{
    Handlers, HistoryWriter, Projection, Sink,
    calls::{Call, PendingCalls},
    feed::{FedEvent, Feed},
};
use crate::{
    BoxError,
    backend::{
        projection::{KeptEvent, Obstacle, Place, ProjectionBatch, ProjectionRecord},
        store::{StoreError, StoreErrorKind},
        transport::TransportError,
    },
    base::clock::{millis, unix_ms},
    handler::behavior::Delivery,
    message::error::joined,
    runtime::{
        context::{Context, OutcomeRecord},
        dispatch::{AttemptEnd, EndpointServer, HandlerEndpoint},
        node::NodeInner,
    },
};

/// A batch takes no further event after this time.
const BATCH_TIME_MAX: Duration = Duration::from_millis(100);
/// The same where a batch blocks all other writes. A command needs several turns, and may wait for a batch before each.
const ONE_WRITER_BATCH_TIME_MAX: Duration = Duration::from_millis(20);
/// On a slow database, a batch may take this many times as long as the previous one took to begin and commit.
const BATCH_TIME_PER_OVERHEAD: u32 = 4;
/// The limit of that extension.
const SLOW_BATCH_TIME_MAX: Duration = Duration::from_secs(1);
/// How often an idle or stopped writer updates its record, so that others can tell it from a blocked one.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(2);
/// The longest error that a record holds, in characters.
const PROBLEM_CHARS_MAX: usize = 2000;

/// The reason why a writer cannot go on.
pub(super) enum Halt {
    /// An event cannot be applied, or events are missing.
    Obstacle(Obstacle),
    /// The store or the broker failed, or another writer has changed the record.
    Outage(String),
}

impl From<Obstacle> for Halt {
    fn from(obstacle: Obstacle) -> Self {
        Self::Obstacle(obstacle)
    }
}

impl From<StoreError> for Halt {
    fn from(error: StoreError) -> Self {
        Self::Outage(error.to_string())
    }
}

impl From<TransportError> for Halt {
    fn from(error: TransportError) -> Self {
        Self::Outage(error.to_string())
    }
}

/// The node that holds a projection's lease.
pub(super) struct Writer<'a> {
    projection: &'a Projection,
    node: &'a Arc<NodeInner>,
    /// The record as it is stored.
    record: ProjectionRecord,
    version: u64,
    /// The time that the last batch took to begin and to commit.
    overhead: Duration,
    /// The number of halts since the last progress.
    pub(super) failures: u32,
    pub(super) progressed: Instant,
    /// The position at which this node last stopped, and the time before which it does not retry there.
    retry: (Place, Instant),
}

impl<'a> Writer<'a> {
    pub(super) fn new(projection: &'a Projection, node: &'a Arc<NodeInner>) -> Self {
        Self {
            projection,
            node,
            record: ProjectionRecord::default(),
            version: 0,
            overhead: Duration::ZERO,
            failures: 0,
            progressed: Instant::now(),
            retry: (Place::default(), Instant::now()),
        }
    }

    /// Continues from the stored record until the projection stops, and returns the time until its retry. Fails at an outage.
    pub(super) async fn session(&mut self) -> Result<Duration, BoxError> {
        loop {
            match self.apply_all().await {
                Ok(backoff) => return Ok(backoff),
                Err(Halt::Outage(error)) => return Err(error.into()),
                Err(Halt::Obstacle(obstacle)) => match self.projection.sink {
                    Sink::Handlers(_) => {
                        if !self.follow_skip(&obstacle).await? {
                            return Ok(self.stop_at(&obstacle).await?);
                        }
                    }
                    Sink::History(_) => self.pass(&obstacle).await?,
                },
            }
        }
    }

    /// Applies events until it fails. If the projection has stopped and no retry is due, it returns the time to wait instead.
    async fn apply_all(&mut self) -> Result<Duration, Halt> {
        match self.projection.load().await? {
            Some(stored) => (self.record, self.version) = stored,
            None if self.projection.was_forgotten() => return Ok(HEARTBEAT),
            None => self.save(self.projection.new_record(self.node).await?, None).await?,
        }
        let (stopped_at, retry_at) = self.retry;
        let backoff = retry_at.saturating_duration_since(Instant::now());
        if self.record.obstacle.is_some() && self.record.position == stopped_at && !backoff.is_zero() {
            self.save_if_due(self.record.clone()).await?;
            return Ok(backoff);
        }
        let mut feed = Feed::new(self.projection, self.node);
        loop {
            let mut record = self.record.clone();
            let events = feed.next(&mut record).await?;
            if events.is_empty() {
                self.save_if_due(record.clone()).await?;
                if record.obstacle.is_none() && feed.is_idle(record.position) {
                    self.note_progress();
                }
            }
            let (mut rest, mut limit) = (&events[..], events.len());
            while !rest.is_empty() {
                match self.apply_batch(record.clone(), rest, &mut limit, &feed).await {
                    Ok(applied) => (rest, record) = (&rest[applied..], self.record.clone()),
                    // One at a time, so that every event before the one at fault is committed.
                    Err(Halt::Obstacle(_)) if limit > 1 => limit = 1,
                    Err(halt) => return Err(halt),
                }
            }
        }
    }

    /// Skips an event that another version of the projection has skipped. Returns `false` if none has.
    async fn follow_skip(&mut self, obstacle: &Obstacle) -> Result<bool, StoreError> {
        let Projection { store, key, .. } = self.projection;
        let Some(other) = store.list(&key.scope).await?.into_iter().find(|other| {
            unversioned(&other.name) == unversioned(&key.name)
                && ProjectionRecord::decode(other).is_ok_and(|record| record.has_skipped(obstacle))
        }) else {
            return Ok(false);
        };
        let mut record = self.record.clone();
        record.skip(obstacle);
        self.save(record, Some(self.version)).await?;
        warn!(
            projection = key.name,
            version = other.name,
            error = obstacle.problem,
            "a projection has skipped an event, as another version did"
        );
        Ok(true)
    }

    /// Records an obstacle, and returns the time until the retry.
    async fn stop_at(&mut self, obstacle: &Obstacle) -> Result<Duration, StoreError> {
        let mut record = self.record.clone();
        record.obstacle = Some(obstacle.clone());
        record.behind_since.get_or_insert_with(unix_ms);
        self.save_if_due(record).await?;
        self.failures = self.failures.saturating_add(1);
        let (projection, attempts) = (self.projection.name(), self.failures);
        error!(projection, attempts, error = obstacle.problem, "a projection has stopped; retrying");
        let backoff = self.node.backoff(self.node.config.backoff, attempts);
        self.retry = (self.record.position, Instant::now() + backoff);
        Ok(backoff)
    }

    /// Moves the history past an obstacle and reports the loss, because waiting would only lose more events.
    async fn pass(&mut self, obstacle: &Obstacle) -> Result<(), StoreError> {
        let mut record = self.record.clone();
        record.pass(obstacle);
        self.save(record, Some(self.version)).await?;
        self.node.gaps.report_lost(&self.node.identity.node, self.projection.name(), &obstacle.problem);
        *self.projection.outage.lock() = None;
        Ok(())
    }

    /// Stores the record if it has changed, or if a heartbeat is due.
    async fn save_if_due(&mut self, record: ProjectionRecord) -> Result<(), StoreError> {
        let is_due = record != self.record || unix_ms().abs_diff(record.updated) >= millis(HEARTBEAT);
        if is_due { self.save(record, Some(self.version)).await } else { Ok(()) }
    }

    async fn save(&mut self, mut record: ProjectionRecord, expected: Option<u64>) -> Result<(), StoreError> {
        let Projection { store, key, .. } = self.projection;
        let version = store.save(key, &self.signed(&mut record), expected).await?;
        self.stored(record, version);
        Ok(())
    }

    fn signed(&self, record: &mut ProjectionRecord) -> String {
        record.node.clone_from(&self.node.identity.node);
        record.updated = unix_ms();
        record.encode()
    }

    fn stored(&mut self, record: ProjectionRecord, version: u64) {
        if record.has_caught_up && !self.record.has_caught_up {
            info!(projection = self.projection.name(), events = record.applied, "a projection has caught up");
        }
        self.projection.announce(&record);
        (self.record, self.version) = (record, version);
    }

    fn note_progress(&mut self) {
        (self.failures, self.progressed) = (0, Instant::now());
        *self.projection.outage.lock() = None;
    }

    /// Commits at least one of the first `limit` events, and returns how many. It lowers `limit` to what the store admits.
    async fn apply_batch(
        &mut self,
        mut record: ProjectionRecord,
        events: &[FedEvent],
        limit: &mut usize,
        feed: &Feed<'_>,
    ) -> Result<usize, Halt> {
        let (projection, config) = (self.projection, &self.node.config);
        let beginning = Instant::now();
        let mut batch = projection.store.begin(&projection.key, self.version, config.lease).await?;
        if matches!(projection.sink, Sink::Handlers(_))
            && events.len().min(*limit) > 1
            && !batch.share().await?
        {
            *limit = 1;
        }
        let to_begin = beginning.elapsed();
        let offered = &events[..events.len().min(*limit)];
        let (count, ids) = match &projection.sink {
            Sink::Handlers(handlers) => {
                self.run_handlers(handlers, &mut *batch, offered, &mut record).await?
            }
            Sink::History(history) => {
                batch.keep(&rows_of(history, projection.names[0], offered)?).await?;
                record.applied += offered.len() as u64;
                (offered.len(), Vec::new())
            }
        };
        let last = &events[count - 1];
        (record.position, record.obstacle) = (last.place, None);
        if let (Ok(event), true) = (&last.event, last.is_from_stream) {
            record.last_read = Some((last.place.sequence, event.envelope.id()));
            record.set_mark(event.stored);
        }
        let waiting = events.get(count).or(feed.has_more(last.place).then_some(last));
        record.behind_since = waiting
            .and_then(|fed| fed.event.as_ref().ok()?.stored)
            .map(|stored| millis(stored.duration_since(UNIX_EPOCH).unwrap_or_default()));
        let committing = Instant::now();
        let committed = batch.commit(&self.signed(&mut record), &ids, config.retention).await;
        self.overhead = to_begin + committing.elapsed();
        let version = committed.map_err(|error| match (&projection.sink, error.kind()) {
            // For the history, a rejection is an outage, because it would skip the event at an obstacle.
            (Sink::Handlers(_), StoreErrorKind::Refused) => obstacle(last, &error.to_string()),
            _ => error.into(),
        })?;
        self.stored(record, version);
        self.note_progress();
        Ok(count)
    }

    /// Returns the number of events that it has dealt with, and the IDs to remember.
    async fn run_handlers(
        &self,
        handlers: &Handlers,
        batch: &mut dyn ProjectionBatch,
        events: &[FedEvent],
        record: &mut ProjectionRecord,
    ) -> Result<(usize, Vec<Uuid>), Halt> {
        let repeatable = |fed: &FedEvent| {
            fed.event.as_ref().ok().filter(|_| fed.may_repeat).map(|event| event.envelope.id())
        };
        let ids: Vec<_> = events.iter().filter_map(repeatable).collect();
        let mut applied: HashSet<_> =
            if ids.is_empty() { HashSet::new() } else { batch.applied(&ids).await?.into_iter().collect() };
        let has_one_writer = self.node.stores.inbox.has_one_writer();
        let until = Instant::now() + batch_time(has_one_writer, self.overhead, self.node.config.lease);
        let (transaction, mut count, mut ids) = (batch.lend(), 0, Vec::new());
        let mut calls = PendingCalls::default();
        for fed in events {
            let (event, id) =
                (fed.event.as_ref().map_err(|problem| obstacle(fed, problem))?, repeatable(fed));
            let is_moved =
                event.envelope.headers.get(super::MOVED_HEADER) == Some(&*self.node.identity.service);
            if !is_moved && !record.is_repeat(event.stored) && id.is_none_or(|id| applied.insert(id)) {
                let due = calls.add(self.node, handlers_of(handlers, &event.name), (fed, event));
                self.apply(handlers, due, &transaction).await?;
                ids.extend(id);
                record.applied += 1;
            }
            count += 1;
            if Instant::now() >= until {
                break;
            }
        }
        self.apply(handlers, calls.take(), &transaction).await?;
        Ok((count, ids))
    }

    /// Runs each handler of each call.
    async fn apply(
        &self,
        handlers: &Handlers,
        calls: Vec<Call<'_>>,
        transaction: &Arc<dyn Any + Send + Sync>,
    ) -> Result<(), Halt> {
        for call in &calls {
            for endpoint in handlers_of(handlers, &call[0].1.name) {
                let ran = self.run_handler(endpoint, call, transaction).await;
                if let (Err(Halt::Obstacle(Obstacle { problem, .. })), events @ 2..) = (&ran, call.len()) {
                    let projection = self.projection.name();
                    warn!(
                        projection,
                        events,
                        error = problem,
                        "a batch failed; retrying its events one at a time"
                    );
                }
                ran?;
            }
        }
        Ok(())
    }

    async fn run_handler(
        &self,
        endpoint: &Arc<HandlerEndpoint>,
        call: &Call<'_>,
        transaction: &Arc<dyn Any + Send + Sync>,
    ) -> Result<(), Halt> {
        let (config, (fed, event)) = (&self.node.config, call[0]);
        let failed = |problem: &str| obstacle(fed, &format!("`{}`: {problem}", endpoint.info.title));
        let events: Result<Vec<_>, _> = call
            .iter()
            .map(|&(_, event)| {
                endpoint.read(&event.payload, &config.limits).map(|body| (event.clone(), body))
            })
            .collect();
        let mut events = events.map_err(|error| failed(&format!("failed to decode the event: {error}")))?;
        let (server, until) =
            (EndpointServer::new(self.node.clone(), endpoint.clone()), endpoint.deadline(None));
        let (body, mut cx) = match call.len() {
            1 => (events.remove(0).1, Context::new(server, event.clone(), until)),
            _ => (events[0].1.clone(), Context::new(server, events, until)),
        };
        cx.set_place(|| OutcomeRecord::Batch(transaction.clone()));
        cx.set_attempts_before(self.failures);
        let cx = Arc::new(cx);
        // The database ends a transaction that is idle for a lease.
        let budget = if self.node.stores.inbox.has_one_writer() { BATCH_TIME_MAX } else { config.lease / 2 };
        let delivered = endpoint.run_batch(Delivery { body, cx: cx.clone() }, call.len(), budget).await;
        let outage = |problem: String| Halt::Outage(format!("{}: {problem}", fed.shown()));
        match AttemptEnd::of(delivered, &cx) {
            // The transaction still holds what the failed run wrote.
            AttemptEnd::Completed(_) if cx.attempt() > self.failures.saturating_add(1) => {
                cx.log(|| error!("a behaviour ran a projection's handler again; rolling the batch back"));
                Err(failed("it failed, and a behaviour ran it again in the same transaction"))
            }
            AttemptEnd::Completed(answer) if answer.is_rejected() => Err(failed("a behaviour rejected it")),
            AttemptEnd::Completed(_) if cx.fills_read_model() => Ok(()),
            AttemptEnd::Completed(_) => {
                for (_, event) in call {
                    let delay = event.stored.and_then(|stored| stored.elapsed().ok()).unwrap_or_default();
                    endpoint.counters.handled(delay);
                    endpoint.metrics.iter().for_each(|metrics| metrics.delivered(delay));
                }
                Ok(())
            }
            AttemptEnd::Failed(fault) => Err(failed(&joined(&fault.chain()))),
            AttemptEnd::Postponed(_) => Err(failed("it postponed the event")),
            AttemptEnd::StoreUnavailable(fault) => Err(outage(joined(&fault.chain()))),
            AttemptEnd::NotAdmitted => Err(outage("the handler was not admitted".to_owned())),
        }
    }
}

fn handlers_of<'a>(handlers: &'a Handlers, event: &str) -> &'a [Arc<HandlerEndpoint>] {
    handlers.get(event).map_or(&[], Vec::as_slice)
}

/// Turns `balances.v2` into `balances`.
fn unversioned(name: &str) -> &str {
    name.trim_end_matches(|letter: char| letter.is_ascii_digit()).strip_suffix(".v").unwrap_or(name)
}

fn rows_of(history: &HistoryWriter, name: &'static str, events: &[FedEvent]) -> Result<Vec<KeptEvent>, Halt> {
    let row = |fed: &FedEvent| history.row_of(name, fed.event.as_ref()?, fed.place.into());
    events.iter().map(|fed| row(fed).map_err(|problem| obstacle(fed, &problem))).collect()
}

fn obstacle(event: &FedEvent, problem: &str) -> Halt {
    let problem =
        format!("failed to apply {}: {problem}", event.shown()).chars().take(PROBLEM_CHARS_MAX).collect();
    Halt::Obstacle(Obstacle { problem, skip_to: event.place, is_gap: false })
}

/// How long a batch takes further events. With a fixed time, a slow database would spend most of its time between batches.
/// The transaction must end well within the lease.
fn batch_time(has_one_writer: bool, overhead: Duration, lease: Duration) -> Duration {
    if has_one_writer {
        return ONE_WRITER_BATCH_TIME_MAX;
    }
    (overhead * BATCH_TIME_PER_OVERHEAD).min(SLOW_BATCH_TIME_MAX).min(lease / 4).max(BATCH_TIME_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_grow_on_a_slow_database_but_stay_within_the_lease() {
        let ms = Duration::from_millis;
        let times = [(2, 10_000), (200, 10_000), (900, 10_000), (900, 1000), (900, 100)]
            .map(|(overhead, lease)| batch_time(false, ms(overhead), ms(lease)));
        assert_eq!(times, [100, 800, 1000, 250, 100].map(ms));
        assert_eq!(batch_time(true, ms(200), ms(10_000)), ms(20), "it would block all other writes");
    }
}
