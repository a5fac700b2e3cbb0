//! Hands the rows of one queue to its consumer, and deletes those that are settled.
//!
//! One process at a time reads a queue, under a lease, so a row needs no write when it is taken. The lease only keeps order and
//! saves work. Claims make each message complete once, even if two processes have it.
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::{TryFutureExt as _, future::OptionFuture};
use tokio::{
    sync::Notify,
    task::{JoinError, JoinSet},
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::{debug, error, warn};
use uuid::Uuid;

use super::{
    DurableBus,
    rows::{DEAD, GROUP, JOB, REPLAY, TIMER, continues_after, incoming, message_of},
};
use crate::{
    BoxError,
    backend::{
        dead_letter::Replay,
        projection::LOCAL_EPOCH,
        queue::{PAGE_MAX, QueueRow, RowQuery},
        scopes,
        store::{Claim, ClaimHolder, ClaimKey, Claimed},
        transport::{Consume, ConsumeSpec, InFlightWindow, Position, Settled, Subscription, TransportError},
    },
    base::{clock::unix_ms, recent_problems::Shown},
    in_process::{consumer::begin, dead_letters::KEEP, member::BusMembership},
};

/// The interval at which a node looks for rows that became due, or that another process has stored or left.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// A queue that has work in this many polls in a row, and no reader on this node, is reported.
const UNREAD_POLLS: u64 = 10;
/// A reader times the delayed jobs that are due within this. It leaves later ones to the poll.
pub(super) const LOOK_AHEAD_MS: u64 = 1000;
/// The shortest wait for a delayed job, so that those which are due together are read together.
const TIMER_STEP_MS: u64 = 20;
/// The pause after a failed call, and before a message that was handed back is read again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The longest time that deleting a replayed dead letter may take.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// What has failed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::in_process) enum Stall {
    Poll,
    Queue(String),
    /// Its reader does not try it again.
    Row,
}

/// What the rows of a queue are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QueueKind {
    /// The jobs with this wire name.
    Jobs(&'static str),
    Events,
    Replays,
}

struct QueueReader {
    bus: Arc<DurableBus>,
    membership: Arc<BusMembership>,
    consume: Arc<dyn Consume>,
    queue: String,
    kind: QueueKind,
    /// Rows with other wire names stay for a node that handles them. Empty matches all.
    names: Vec<&'static str>,
    in_flight_max: usize,
    window: Option<InFlightWindow>,
    /// Each returns its row's ID, and `true` if the row is settled.
    running: JoinSet<(Uuid, bool)>,
    /// The rows that are running, unreadable, or settled and not deleted yet.
    taken: BTreeSet<Uuid>,
    settled: Vec<Uuid>,
    /// The numbers of the dead letters whose replays it has taken.
    replayed: Vec<u64>,
    /// `None` if the queue had nothing more to take.
    read_at: Option<Instant>,
    /// The lease, and when to renew it.
    lease: Option<(ClaimHolder, Instant)>,
}

impl DurableBus {
    /// Starts the readers of a subscription. Handlers without a group have only their replays in the table.
    pub(in crate::in_process) fn consume(
        self: &Arc<Self>,
        membership: &Arc<BusMembership>,
        spec: &ConsumeSpec,
        consume: &Arc<dyn Consume>,
    ) {
        let replays = format!("{REPLAY}{}", spec.subscription.target(&membership.identity.node));
        let queues = match &spec.subscription {
            Subscription::View => return,
            Subscription::Node => vec![(QueueKind::Replays, replays, Vec::new())],
            Subscription::Group(group) => {
                self.add_group(group, &spec.names);
                vec![
                    (QueueKind::Replays, replays, Vec::new()),
                    (QueueKind::Events, format!("{GROUP}{group}"), spec.names.clone()),
                ]
            }
            Subscription::Jobs => {
                let of = |name| {
                    [JOB, TIMER].map(|kind| (QueueKind::Jobs(name), format!("{kind}{name}"), vec![name]))
                };
                spec.names
                    .iter()
                    .copied()
                    .flat_map(of)
                    .chain([(QueueKind::Replays, replays, spec.names.clone())])
                    .collect()
            }
        };
        let mut readers = self.readers.lock();
        if readers.is_empty() {
            self.spawn(self.clone().poll(membership.clone()));
        }
        for (kind, queue, names) in queues {
            let window = match kind {
                QueueKind::Jobs(name) => consume.job_window(name),
                _ => consume.window(),
            };
            let reader = QueueReader {
                bus: self.clone(),
                membership: membership.clone(),
                consume: consume.clone(),
                queue: queue.clone(),
                kind,
                names,
                in_flight_max: spec.in_flight_max.max(1),
                window,
                running: JoinSet::new(),
                taken: BTreeSet::new(),
                settled: Vec::new(),
                replayed: Vec::new(),
                read_at: None,
                lease: None,
            };
            self.spawn(reader.run(readers.entry(queue).or_default().clone()));
        }
        self.poll_now.notify_one();
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let alive = self.tasks.enter();
        tokio::spawn(async move {
            task.await;
            drop(alive);
        });
    }

    fn report(&self, stall: Stall, problem: String) {
        self.stalls.report(stall, problem, Shown::UntilCleared(Duration::ZERO));
    }

    /// Wakes the readers whose queues have work. One statement serves all of them.
    async fn poll(self: Arc<Self>, membership: Arc<BusMembership>) {
        let polling = async {
            let mut unread = HashMap::<String, u64>::new();
            loop {
                let heads = self.write_deferred().and_then(|()| self.settings.store.heads(&self.scope)).await;
                match &heads {
                    Ok(_) => self.stalls.clear(|stall| *stall == Stall::Poll),
                    Err(error) => self
                        .report(Stall::Poll, format!("failed to look for work in `convoke_queue`: {error}")),
                }
                let before = std::mem::take(&mut unread);
                for (queue, _) in heads.iter().flatten().filter(|(_, due)| *due <= unix_ms() + LOOK_AHEAD_MS)
                {
                    if let Some(reader) = self.readers.lock().get(queue) {
                        reader.notify_one();
                    } else if [JOB, TIMER, GROUP].iter().any(|kind| queue.starts_with(kind))
                        && !self.known.lock().record.processes.values().any(|other| other.reads(queue))
                    {
                        let polls = before.get(queue).map_or(1, |polls| polls + 1);
                        unread.insert(queue.clone(), polls);
                        if polls == UNREAD_POLLS {
                            warn!(
                                queue,
                                "messages wait in `convoke_queue`, and no process has a handler for them; deploy one, or delete the rows"
                            );
                        }
                    }
                }
                let _ = timeout(POLL_EVERY, self.poll_now.notified()).await; // either ends the pause
            }
        };
        tokio::select! {
            () = membership.left() => self.readers.lock().clear(),
            () = polling => {}
        }
    }
}

impl QueueReader {
    async fn run(mut self, wake: Arc<Notify>) {
        let membership = self.membership.clone();
        tokio::select! {
            biased;
            () = membership.left() => {}
            () = self.read_on(&wake) => {}
        }
        while let Some(ended) = self.running.join_next().await {
            self.note(ended);
        }
        let left =
            if let Err(error) = self.delete_settled().await { Err(error) } else { self.release().await };
        if let Err(error) = left {
            debug!(queue = self.queue, %error, "failed to leave a queue in order; its lease will expire");
        }
    }

    async fn read_on(&mut self, wake: &Notify) {
        loop {
            let (extra, window) = (self.extra(), self.window.clone());
            let renew_at = self.lease.map(|(_, at)| at);
            let next = self.read_at.filter(|_| self.room() > 0).into_iter().chain(renew_at).min();
            let widened = OptionFuture::from(window.as_ref().map(|window| window.wider_than(extra)));
            // Even a timer that is due waits for the next millisecond.
            if next.is_none_or(|at| at > Instant::now()) {
                tokio::select! {
                    Some(ended) = self.running.join_next() => self.note(ended),
                    () = wake.notified() => self.read_at = Some(Instant::now()),
                    Some(()) = OptionFuture::from(next.map(sleep_until)) => {}
                    Some(()) = widened => {}
                }
            }
            while let Err(error) = self.step().await {
                if let Some(calls) = self.bus.failures.count() {
                    warn!(queue = self.queue, calls, %error, "failed to use a queue in the database; retrying");
                }
                let problem = format!("failed to use `{}` in `convoke_queue`: {error}", self.queue);
                self.bus.report(Stall::Queue(self.queue.clone()), problem);
                sleep(RETRY_PAUSE).await;
            }
            self.bus.stalls.clear(|stall| matches!(stall, Stall::Queue(queue) if *queue == self.queue));
        }
    }

    async fn step(&mut self) -> Result<(), BoxError> {
        while let Some(ended) = self.running.try_join_next() {
            self.note(ended);
        }
        self.delete_settled().await?;
        if let Some((holder, _)) = self.lease.filter(|(_, renew_at)| *renew_at <= Instant::now()) {
            if self.running.is_empty() && self.read_at.is_none() {
                return self.release().await;
            }
            let settings = &self.bus.settings;
            let is_held = settings.claims.renew(&self.key(), holder, settings.lease).await?;
            self.lease = is_held.then(|| (holder, Instant::now() + settings.lease / 3));
        }
        if self.read_at.is_some_and(|at| at <= Instant::now()) && self.room() > 0 {
            self.read_at = self.read().await?;
        }
        self.delete_settled().await // the dead letters of the replays that it has just taken
    }

    /// Hands over the next rows, and returns when to read again.
    async fn read(&mut self) -> Result<Option<Instant>, BoxError> {
        let wanted = if let QueueKind::Jobs(name) = self.kind { self.consume.job_room(name) } else { None };
        let limit = self.room().min(PAGE_MAX).min(wanted.unwrap_or(usize::MAX));
        if limit == 0 || self.bus.known.lock().is_left_to_another(&self.queue) {
            return Ok(None); // the poll asks again
        }
        // The time is taken first, so that a job which was cancelled before it was due is not among the rows.
        let (now, except) = (unix_ms(), Vec::from_iter(self.taken.iter().copied()));
        let cancelled = self.bus.deferred.lock().cancelled.clone();
        let (queue, names, until) = (&*self.queue, &*self.names, now + LOOK_AHEAD_MS);
        let query = RowQuery::Due { queue, names, except: &except, until, after: 0 };
        let page = self.bus.settings.store.read(&self.bus.scope, query, limit).await?;
        if self.kind == QueueKind::Events && !page.is_empty() {
            // The page may have passed over events for a process that has just started.
            self.bus.refresh().await?;
            if self.bus.known.lock().is_left_to_another(queue) {
                return Ok(None);
            }
        }
        if self.lease.is_none() && page.first().is_some_and(|row| row.due <= now) {
            // The page is read again, because the previous holder may have settled some of it.
            return Ok(self.take_lease().await?.then(Instant::now));
        }
        for row in page.iter().filter(|row| !cancelled.contains(&row.id)) {
            if row.due > now {
                let wait = row.due.saturating_sub(unix_ms()).max(TIMER_STEP_MS);
                return Ok(Some(Instant::now() + Duration::from_millis(wait)));
            }
            self.taken.insert(row.id);
            if let Err(error) = self.hand_over(row) {
                error!(queue = self.queue, number = row.number, %error, "skipping an unreadable row; it stays in the table");
                let problem =
                    format!("skipped row {}: {error}; repair or delete it, and restart", row.number);
                self.bus.report(Stall::Row, problem);
            }
        }
        Ok(continues_after(&page, limit).map(|_| Instant::now()))
    }

    fn hand_over(&mut self, row: &QueueRow) -> Result<(), TransportError> {
        let (consume, id) = (&self.consume, row.id);
        let settling = if self.kind == QueueKind::Replays {
            let (letter, order) = self.bus.letter_of(row)?;
            self.replayed.push(order.letter);
            let (handler, holds, skip) = (letter.handler, letter.holds, order.skip);
            let replay = Replay { handler, number: letter.replays + 1, keep: KEEP, holds, skip };
            begin(&|| consume.replay(letter.message.clone(), replay.clone()))
        } else {
            let position = Some(Position { epoch: LOCAL_EPOCH, sequence: row.number });
            let mut message =
                incoming(row, message_of(row.id, &row.message)?, position, Some(row.stored.max(row.due)));
            self.bus.originals.lock().restore(row, &mut message.payload);
            begin(&|| consume.consume(message.clone()))
        };
        let (membership, underway) =
            (self.membership.clone(), [self.membership.in_hand.enter(), self.bus.in_flight.enter()]);
        self.running.spawn(async move {
            let settled = membership.unless_cut(settling).await.inspect(|settled| membership.count(*settled));
            drop(underway);
            if settled == Some(Settled::HandBack) {
                let _ = timeout(RETRY_PAUSE, membership.left()).await; // either ends the pause
            }
            (id, settled == Some(Settled::Done))
        });
        Ok(())
    }

    fn note(&mut self, ended: Result<(Uuid, bool), JoinError>) {
        match ended {
            Ok((id, true)) => self.settled.push(id),
            Ok((id, false)) => {
                self.taken.remove(&id);
                self.read_at = Some(Instant::now());
            }
            Err(_) => {} // the runtime is shutting down
        }
    }

    /// It does not wait for the disk, because a row that comes back finds its claim completed.
    async fn delete_settled(&mut self) -> Result<(), BoxError> {
        while let Some(&letter) = self.replayed.last() {
            self.bus
                .remove_numbered(letter, |row| row.queue == DEAD, Instant::now() + REMOVE_TIMEOUT)
                .await?;
            self.replayed.pop();
        }
        if !self.settled.is_empty() {
            // A deferred row may be the successor of a settled one, or the same row again.
            self.bus.write_deferred().await?;
            self.bus.settings.store.remove(&self.bus.scope, &self.queue, &self.settled, false).await?;
            for id in self.settled.drain(..) {
                self.bus.originals.lock().remove(&self.queue, id);
                self.taken.remove(&id);
            }
        }
        Ok(())
    }

    fn extra(&self) -> usize {
        self.window.as_ref().map_or(0, InFlightWindow::extra)
    }

    fn room(&self) -> usize {
        self.in_flight_max.saturating_add(self.extra()).saturating_sub(self.running.len())
    }

    fn key(&self) -> ClaimKey {
        ClaimKey { scope: scopes::queue_readers(&self.bus.scope), key: self.queue.clone() }
    }

    async fn take_lease(&mut self) -> Result<bool, BoxError> {
        let (settings, owner) = (&self.bus.settings, Uuid::now_v7());
        let claim = Claim { owner, message_id: Uuid::nil(), fingerprint: 0, lease: settings.lease };
        if let Claimed::Owned { fence, .. } = settings.claims.claim(&self.key(), claim).await? {
            self.lease = Some((ClaimHolder { owner, fence }, Instant::now() + settings.lease / 3));
        }
        Ok(self.lease.is_some())
    }

    async fn release(&mut self) -> Result<(), BoxError> {
        if let Some((holder, _)) = self.lease.take() {
            self.bus.settings.claims.release(&self.key(), holder, Duration::ZERO).await?;
        }
        Ok(())
    }
}
