mod starts;

use std::{
    collections::HashSet,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, future::join};
use tokio::time::{Instant, sleep};
use tracing::error;

use super::{
    backlog::{EventInFlight, EventsInFlight},
    bus::{BusHub, DurableCursor, ReaderProgress},
    dead_letters, jobs,
    log::StoredMessage,
    member::{BusMembership, PendingItem, PendingWork},
};
use crate::{
    BoxFuture,
    backend::transport::{
        CatchUpRounds, Consume, ConsumeSpec, InFlightPlace, InFlightWindow, Incoming, NodeIdentity, Outgoing,
        PARTITION_UNKEYED, Position, Settled, StreamGap, StreamNotice, Subscription,
    },
};

pub(super) use starts::prepare_groups;

/// The longest time that an event whose handling panicked stays away: it may panic again.
const PANIC_PAUSE: Duration = Duration::from_secs(1);

/// A consumer of one node: reads the log in order, hands over what it wants, takes back what was not settled.
struct BusReader {
    bus: Arc<BusHub>,
    membership: Arc<BusMembership>,
    id: u64,
    durable: Option<String>,
    /// True if it shares the partitions with the other members of a group.
    in_partitions: bool,
    names: HashSet<&'static str>,
    consume: Arc<dyn Consume>,
    window: InFlightWindow,
    progress: Arc<ReaderProgress>,
    in_flight: EventsInFlight,
    /// `None` once the consumer knows that it has caught up.
    replay: Option<ReplayRound>,
}

/// The events that a reader has to handle before it has caught up.
#[derive(Default)]
struct ReplayRound {
    /// The newest event when the round began.
    until: u64,
    /// The events in hand up to that one, and the newer ones.
    early: PendingWork,
    late: PendingWork,
}

/// An event on its way through a consumer.
struct TakenEvent {
    sequence: u64,
    /// The partition it holds while it is in hand.
    partition: Option<u8>,
    event: StoredMessage,
    underway: (EventInFlight, [Option<PendingItem>; 3]),
}

pub(super) fn start(
    bus: &Arc<BusHub>,
    membership: &Arc<BusMembership>,
    spec: ConsumeSpec,
    consume: Arc<dyn Consume>,
) {
    let id = bus.reader_id();
    dead_letters::start(bus, membership, &spec, &consume, id);
    if spec.subscription == Subscription::Jobs {
        return jobs::start(bus, membership, spec, consume);
    }
    let durable = durable(&membership.identity, &spec.subscription);
    let in_partitions = matches!(spec.subscription, Subscription::Group(_));
    let log = &bus.events;
    if spec.subscription == Subscription::View
        && let Some(oldest) = log.begins_at()
    {
        consume.begins_at(oldest);
    }
    let names: HashSet<_> = spec.names.into_iter().collect();
    let mut in_flight = EventsInFlight::default();
    if let Some(name) = &durable {
        // A node sees what is published from its first start on; a group sees everything.
        let next = if spec.subscription == Subscription::Node { log.last() + 1 } else { log.first() };
        let mut cursors = bus.cursors.lock();
        let cursor =
            cursors.entry(name.clone()).or_insert(DurableCursor { next, ..DurableCursor::default() });
        cursor.readers.insert(id);
        in_flight = cursor.in_flight.clone();
        let next = cursor.next;
        let live = consume.live_names();
        for name in names.iter().filter(|name| !live.contains(name)) {
            cursor.versions.history.reads(&membership.identity, &spec.subscription, name, 0);
        }
        let skipped = if in_partitions {
            cursor.versions.join(id, &names, consume.handlers().into_iter().collect())
        } else {
            Vec::new()
        };
        if let Some(first) =
            skipped.iter().map(|(_, first)| *first).min().filter(|first| *first < log.first())
        {
            consume.notice(StreamNotice::Gap(StreamGap::Expired { first, last: log.first() - 1 }));
        }
        for (sequence, partition) in
            skipped.into_iter().flat_map(|(name, first)| log.find(name, first.min(next)..next))
        {
            cursor.queue(sequence, partition);
        }
        bus.stored.notify_waiters(); // the partitions are shared anew
    }
    let reader = BusReader {
        bus: bus.clone(),
        membership: membership.clone(),
        id,
        durable,
        names,
        window: consume.window().unwrap_or_else(|| InFlightWindow::new(spec.in_flight_max)),
        consume,
        progress: bus.reader(),
        in_flight,
        in_partitions,
        replay: Some(ReplayRound { until: log.last(), ..ReplayRound::default() }),
    };
    tokio::spawn(reader.run());
}

/// Under which name its place among the events is kept; a view has none.
pub(super) fn durable(node: &NodeIdentity, subscription: &Subscription) -> Option<String> {
    match subscription {
        Subscription::Node => Some(format!("{}__{}", node.service, node.node)),
        Subscription::Group(group) => Some(format!("{}__group__{group}", node.service)),
        Subscription::View | Subscription::Jobs => None,
    }
}

impl BusReader {
    async fn run(mut self) {
        let mut own = DurableCursor { next: self.bus.events.first(), ..DurableCursor::default() };
        let (mut rounds, mut round_began) = (CatchUpRounds::default(), Instant::now());
        let (bus, membership) = (self.bus.clone(), self.membership.clone());
        let mut left = pin!(membership.left());
        loop {
            let slot = tokio::select! {
                biased;
                () = &mut left => return,
                slot = self.window.enter() => slot,
            };
            let mut stored = pin!(bus.stored.notified());
            stored.as_mut().enable(); // before the look, so that no event is missed
            if let Some(taken) = self.take(&mut own) {
                self.hand_over(taken, slot);
                continue;
            }
            drop(slot);
            let round_ended = async {
                match &self.replay {
                    Some(round) => round.early.rest().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = &mut left => return,
                () = round_ended => {}
                () = stored => continue,
            }
            let took = std::mem::replace(&mut round_began, Instant::now()).elapsed();
            self.end_round(self.durable.is_some() || rounds.is_last(took));
        }
    }

    /// Tells the consumer that it has caught up, or starts a round for what was published meanwhile.
    fn end_round(&mut self, is_last: bool) {
        let ended = self.replay.take().filter(|_| !is_last);
        self.replay = ended.map(|ended| ReplayRound {
            until: self.bus.events.last(),
            early: ended.late,
            late: ended.early,
        });
        if is_last {
            self.consume.caught_up();
        }
    }

    /// The next event this consumer wants. Members of a group share the cursor, so each event has one taker.
    fn take(&self, own: &mut DurableCursor) -> Option<TakenEvent> {
        let (events, mut cursors) = (&self.bus.events, self.bus.cursors.lock());
        let cursor = match &self.durable {
            Some(name) => cursors.entry(name.clone()).or_default(),
            None => own,
        };
        loop {
            let able = |sequence| cursor.versions.able(&cursor.readers, events, sequence);
            if let Some((partition, sequence)) = cursor.partitions.take(self.id, able) {
                if let Some(taken) = self.take_queued(cursor, sequence, Some(partition)) {
                    return Some(taken);
                }
                if cursor.partitions.settle(partition, sequence, true) {
                    self.bus.stored.notify_waiters(); // the next one may be for another member
                }
            } else if let Some(sequence) = cursor.again_for(self.id, events) {
                if let Some(taken) = self.take_queued(cursor, sequence, None) {
                    return Some(taken);
                }
            } else {
                let (sequence, event) = self.read_on(cursor)?;
                let Outgoing { name, partition, .. } = event.1;
                if cursor.versions.history.skips(name, sequence) {
                    continue;
                }
                let is_keyed = self.in_partitions && partition != PARTITION_UNKEYED;
                if self.names.contains(name) && !is_keyed && cursor.versions.is_for(self.id, name) {
                    return Some(self.taken(sequence, event, None));
                }
                self.queue(cursor, sequence, (name, partition));
            }
        }
    }

    /// Moves the cursor to the next event in the log.
    fn read_on(&self, cursor: &mut DurableCursor) -> Option<(u64, StoredMessage)> {
        let (sequence, event) =
            self.bus.events.get(cursor.next).inspect_err(|last| self.progress.set(*last)).ok()?;
        if sequence > cursor.next {
            self.report_dropped(cursor.next, sequence - 1);
        }
        cursor.next = sequence + 1;
        Some((sequence, event))
    }

    /// Leaves a group's event for the member whose turn it is, or notes that no member has a handler for it.
    fn queue(&self, cursor: &mut DurableCursor, sequence: u64, (name, partition): (&'static str, u8)) {
        if !self.in_partitions {
            return;
        }
        if !cursor.versions.is_handled(name) {
            return cursor.versions.skip(name, sequence);
        }
        cursor.queue(sequence, partition);
        if cursor.readers.len() > 1 {
            self.bus.stored.notify_waiters(); // it may be for another member
        }
    }

    /// Takes an event that waited. `None`: the log has dropped it, or its handler has gone meanwhile.
    fn take_queued(
        &self,
        cursor: &mut DurableCursor,
        sequence: u64,
        partition: Option<u8>,
    ) -> Option<TakenEvent> {
        let Some((_, event)) = self.bus.events.get(sequence).ok().filter(|(found, _)| *found == sequence)
        else {
            self.report_dropped(sequence, sequence);
            return None;
        };
        if !self.names.contains(event.1.name) {
            cursor.versions.skip(event.1.name, sequence);
            return None;
        }
        Some(self.taken(sequence, event, partition))
    }

    fn report_dropped(&self, first: u64, last: u64) {
        self.consume.notice(StreamNotice::Gap(StreamGap::Expired { first, last }));
    }

    fn taken(&self, sequence: u64, event: StoredMessage, partition: Option<u8>) -> TakenEvent {
        let round = self
            .replay
            .as_ref()
            .map(|round| if sequence <= round.until { &round.early } else { &round.late });
        let underway = [
            Some(self.bus.pending.enter()),
            Some(self.membership.in_hand.enter()),
            round.map(PendingWork::enter),
        ];
        TakenEvent { sequence, partition, event, underway: (self.in_flight.enter(sequence), underway) }
    }

    fn hand_over(&self, taken: TakenEvent, slot: InFlightPlace) {
        let TakenEvent { sequence, partition, event, underway } = taken;
        let delivery = deliver(&self.bus, &self.membership, &self.consume, sequence, event);
        let (bus, durable, id) = (self.bus.clone(), self.durable.clone(), self.id);
        tokio::spawn(async move {
            let settled = delivery.await;
            if let (Some(partition), Some(name)) = (partition, &durable) {
                let mut cursors = bus.cursors.lock();
                let done = settled == Some(Settled::Done);
                if cursors.entry(name.clone()).or_default().partitions.settle(partition, sequence, done) {
                    bus.stored.notify_waiters(); // the partition is free for another member
                }
            } else if settled != Some(Settled::Done)
                && let Some(name) = durable
            {
                bus.cursors.lock().entry(name).or_default().again.insert(sequence, id);
                bus.stored.notify_waiters();
            }
            drop((underway, slot));
        });
    }
}

impl Drop for BusReader {
    fn drop(&mut self) {
        if let Some(name) = &self.durable {
            if let Some(cursor) = self.bus.cursors.lock().get_mut(name) {
                cursor.readers.remove(&self.id);
                cursor.versions.leave(self.id);
            }
            self.bus.stored.notify_waiters(); // what it handed back may be for the last one that is left
        }
    }
}

/// Hands a stored message over, with the faults of the bus. The result is `None` if the node was cut off first.
pub(super) fn deliver(
    bus: &Arc<BusHub>,
    membership: &Arc<BusMembership>,
    consume: &Arc<dyn Consume>,
    sequence: u64,
    stored: StoredMessage,
) -> impl Future<Output = Option<Settled>> + Send + use<> {
    let (epoch, consume) = (bus.epoch.0, consume.clone());
    let hand_over = move || {
        let (at, message) = &*stored;
        consume.consume(Incoming {
            name: message.name.into(),
            payload: message.payload.clone(),
            envelope: message.envelope.clone(),
            received: Instant::now(),
            position: Some(Position { epoch, sequence }),
            stored: Some(*at),
        })
    };
    // Handed over here and not in the future: the order of the calls is the order of the stream.
    let first = begin(&hand_over);
    let second = bus.faults.delivers_twice().then(|| Box::pin(begin(&hand_over)));
    let (bus, membership) = (bus.clone(), membership.clone());
    async move {
        let work = async {
            let both = |one, other| if one == Settled::Done { other } else { one };
            let mut settled = match second {
                Some(second) => Box::pin(join(first, second)).map(|(one, other)| both(one, other)).await,
                None => first.await,
            };
            if bus.faults.redelivers() {
                settled = both(settled, Box::pin(begin(&hand_over)).await);
            }
            settled
        };
        membership.unless_cut(work).await.inspect(|settled| membership.count(*settled))
    }
}

/// Hands an event over now. A panic is no settlement: the event comes again.
pub(super) fn begin(
    consume: &dyn Fn() -> BoxFuture<'static, Settled>,
) -> impl Future<Output = Settled> + Send + use<> {
    let run = catch_unwind(AssertUnwindSafe(consume));
    async move {
        let settled = match run {
            Ok(run) => AssertUnwindSafe(run).catch_unwind().await,
            Err(panic) => Err(panic),
        };
        if let Ok(settled) = settled {
            return settled;
        }
        error!("redelivering an unacknowledged event: its consumer panicked");
        Box::pin(sleep(PANIC_PAUSE)).await;
        Settled::HandBack
    }
}
