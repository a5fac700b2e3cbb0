//! One node's part in a group: agrees with the others, through a record on NATS, who reads which range, and reads its own.

mod newer_record;
mod range_count;
mod rollout;
mod standby;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use async_nats::{Message, Subscriber, header::NATS_SEQUENCE};
use bytes::Bytes;
use convoke_core::backend::backoff::Backoff;
use futures_util::{FutureExt, StreamExt, future::join3};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, interval, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::{
    assign::MembersView,
    assignment::{PartitionAssignment, first_generation},
    members::GroupMembers,
    membership::MemberPart,
};
use crate::{
    base::{
        error::Error,
        subjects::{ConsumerPartitions, KeyRange, RANGES},
        task::spawn_owned,
    },
    consumer::{ConsumerCursor, EventConsumer, GroupSelection, SessionEnd},
    stores::NodeRecords,
    wire,
};
pub(crate) use range_count::default_ranges;

/// The interval at which it looks whether all is as it should be, beside the times when it hears of a change.
const LOOK: Duration = Duration::from_millis(500);
/// The record is read again after so long, also when nobody spoke of a change.
const READ_AGAIN: Duration = Duration::from_secs(5);
/// The longest time that the server may take to tell that a record was stored, before it is asked.
const NEWS_MAX: Duration = Duration::from_millis(500);
/// Attempts to write the record while other members write it first.
const ROUNDS_MAX: usize = 8;
/// First and longest pause before a range that was lost is read again.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(2)];
const BACKOFF: Backoff = Backoff::new(PAUSES[0], PAUSES[1]);
/// The time for which a node that hands events back leaves the partitions to others.
const ABSTAINS: Duration = Duration::from_secs(10);
/// The longest time that a node that leaves may take to hand its partitions over.
const LEAVE_MAX: Duration = Duration::from_secs(2);
/// The longest time that the subscription may wait for room.
const ROOM_WAIT: Duration = Duration::from_secs(2);

/// A node's part in one group.
pub(crate) struct PartitionRebalancer {
    /// Reads the partition of what has no key; the readers of ranges are made after it.
    shared: EventConsumer,
    members: Arc<GroupMembers>,
    records: NodeRecords,
    group: String,
    names: Vec<String>,
    handlers: BTreeSet<String>,
    /// One for each range of the group. Until the group is known, their number is the choice for a new group.
    ranges: Vec<RangeReader>,
    ended: (mpsc::Sender<ReadingReport>, mpsc::Receiver<ReadingReport>),
    /// The record as it was last read, with its revision.
    known: Option<(u64, PartitionAssignment)>,
    /// The revision of the record instead, if a newer release wrote it.
    newer: Option<u64>,
    /// Since when we know that it names them as readers.
    named: BTreeMap<String, Instant>,
    names_since: Instant,
    read_at: Instant,
    stale: bool,
    leaving: bool,
    /// True while the node has never been healthy, and another member is.
    stands_by: bool,
    abstains_until: Option<Instant>,
    again_at: Instant,
    backoff: Backoff,
    rollout: rollout::Rollout,
    /// Turns the reading of events without a key on and off.
    unkeyed: standby::ReaderSwitch,
    /// Turns the reading of the group's replayed dead letters on and off.
    replays: standby::ReaderSwitch,
}

/// The reading of a range.
#[derive(Default)]
struct RangeReader {
    state: RangeReaderState,
    /// Kept from reading to reading: what is in hand is not handed over twice.
    cursor: Option<ConsumerCursor>,
}

#[derive(Default)]
enum RangeReaderState {
    #[default]
    Idle,
    Runs {
        generation: u64,
        over: CancellationToken,
        _task: AbortOnDropHandle<()>,
    },
    Ended {
        generation: u64,
        /// The wire name of the next event, if this member has no handler for it.
        lacks: Option<String>,
    },
}

/// A reading came to its end.
struct ReadingReport {
    range: usize,
    generation: u64,
    cursor: ConsumerCursor,
    ended: SessionEnd,
}

impl PartitionRebalancer {
    pub(crate) fn new(
        shared: EventConsumer,
        members: Arc<GroupMembers>,
        records: NodeRecords,
        group: String,
        ranges: usize,
    ) -> Self {
        let mut names: Vec<_> = shared.spec.names.iter().map(|name| (*name).to_owned()).collect();
        names.sort();
        names.dedup();
        Self {
            rollout: rollout::Rollout::default(),
            unkeyed: standby::ReaderSwitch::new(),
            replays: standby::ReaderSwitch::new(),
            handlers: shared.consume.handlers().into_iter().collect(),
            stands_by: shared.consume.stands_by(),
            shared,
            members,
            records,
            group,
            names,
            ranges: (0..ranges).map(|_| RangeReader::default()).collect(),
            ended: mpsc::channel(RANGES),
            known: None,
            newer: None,
            named: BTreeMap::new(),
            names_since: Instant::now(),
            read_at: Instant::now(),
            stale: true,
            leaving: false,
            abstains_until: None,
            again_at: Instant::now(),
            backoff: BACKOFF,
        }
    }

    /// Runs until the node has left. `attached` hears of the first attach, or why there will be none.
    pub(crate) async fn run(mut self, replays: EventConsumer, attached: oneshot::Sender<Result<(), Error>>) {
        self.await_selection();
        let Some(ranges) = self.wait_for_readable_record().await else { return };
        self.use_ranges(ranges);
        let ((unkeyed_told, unkeyed_first), (replays_told, replays_first)) =
            (oneshot::channel(), oneshot::channel());
        let unkeyed = self.unkeyed.run(self.shared.clone(), unkeyed_told);
        let replays = self.replays.run(replays, replays_told);
        let first =
            async { Ok::<_, oneshot::error::RecvError>(unkeyed_first.await?.and(replays_first.await?)) };
        let partitions = async {
            match first.await {
                Ok(Ok(())) => {
                    self.rollout.attached = Some(attached);
                    self.run_ranges().await;
                }
                Ok(Err(error)) => drop(attached.send(Err(error))),
                Err(_) => {} // the node left before
            }
        };
        join3(unkeyed, replays, partitions).await;
    }

    async fn run_ranges(&mut self) {
        self.announce();
        let Some(mut news) = self.news().await else { return };
        let (mut looks, mut changes) = (interval(LOOK), self.members.watch());
        let mut link = self.shared.server.link.watch();
        let work = Arc::clone(&self.shared.server.work);
        let mut leave_by = None;
        loop {
            tokio::select! {
                _ = looks.tick() => {}
                told = news.next() => match told {
                    Some(told) => self.hear(&told),
                    None => return, // the connection was closed
                },
                _ = changes.changed() => {}
                _ = link.changed() => self.stale = true, // what was told meanwhile did not reach us
                () = sleep_until(self.again_at), if self.waits_to_begin_anew() => {}
                report = self.ended.1.recv() => report.into_iter().for_each(|report| self.reader_ended(report)),
                () = work.leaving.cancelled(), if !self.leaving => {
                    self.leaving = true;
                    leave_by = Some(Instant::now() + LEAVE_MAX);
                }
            }
            self.stands_by = self.shared.consume.stands_by();
            if self.abstains_until.is_some_and(|until| until <= Instant::now()) {
                self.abstains_until = None;
            }
            self.announce();
            while let Some(Some(told)) = news.next().now_or_never() {
                self.hear(&told);
            }
            while let Ok(report) = self.ended.1.try_recv() {
                self.reader_ended(report);
            }
            if self.shared.server.link.is_connected()
                && let Err(error) = self.reconcile(&mut news).await
            {
                tracing::debug!(group = self.group, %error, "failed to assign partitions");
            }
            if leave_by.is_some_and(|by| self.has_nothing() || Instant::now() > by) {
                return self.members.leave(&self.group);
            }
        }
    }

    /// Subscribes to changes of the record.
    async fn news(&self) -> Option<Subscriber> {
        loop {
            let subject = self.shared.names.assignment_news(&self.group);
            tokio::select! {
                subscribed = timeout(ROOM_WAIT, self.shared.server.link.client().subscribe(subject)) => match subscribed {
                    Ok(Ok(news)) => return Some(news),
                    _ => tokio::time::sleep(PAUSES[0]).await,
                },
                () = self.shared.server.work.leaving.cancelled() => return None,
            }
        }
    }

    fn announce(&self) {
        let reads =
            self.known.as_ref().is_some_and(|(_, known)| known.readers().any(|who| *who == self.members.me));
        // A range is read in order, so it belongs with a member that can handle all of its events.
        let takes = self.covers()
            && !self.stands_by
            && !self.leaving
            && self.abstains_until.is_none()
            && self.newer.is_none();
        let names = digest(self.names.iter().chain(&self.handlers));
        self.members.join(&self.group, MemberPart { names, takes, reads, positions: true });
    }

    /// Returns `true` if this member has every event type and every handler of the group.
    fn covers(&self) -> bool {
        let covers = |known: &PartitionAssignment| {
            known.is_covered_by(&self.names) && known.handlers.is_subset(&self.handlers)
        };
        self.known.as_ref().is_none_or(|(_, known)| covers(known))
    }

    fn waits_to_begin_anew(&self) -> bool {
        self.again_at > Instant::now()
            && self.ranges.iter().any(|range| matches!(range.state, RangeReaderState::Ended { .. }))
    }

    fn has_nothing(&self) -> bool {
        let ours = |known: &PartitionAssignment| {
            known.ranges.iter().any(|range| range.owner.as_ref() == Some(&self.members.me))
        };
        self.ranges.iter().all(|range| !matches!(range.state, RangeReaderState::Runs { .. }))
            && self.known.as_ref().is_none_or(|(_, known)| !ours(known))
    }

    fn reader_ended(&mut self, report: ReadingReport) {
        let ReadingReport { range, generation, cursor, ended } = report;
        let lacks = if let SessionEnd::Lacks(name) = &ended { Some(name.clone()) } else { None };
        self.ranges[range] =
            RangeReader { state: RangeReaderState::Ended { generation, lacks }, cursor: Some(cursor) };
        let why = match ended {
            SessionEnd::Left | SessionEnd::Lacks(_) => return,
            SessionEnd::Lost(why) => {
                self.stale = true; // perhaps it is another node's
                why
            }
            SessionEnd::HandedBack => {
                let members = self.view().members;
                if members.iter().any(|(member, takes)| *takes && *member != self.members.me) {
                    self.abstains_until = Some(Instant::now() + ABSTAINS);
                }
                "an event was nacked".into()
            }
        };
        if self.again_at <= Instant::now() {
            if self.again_at.elapsed() > PAUSES[1] {
                self.backoff.reset();
            }
            self.again_at = Instant::now() + self.backoff.next_pause();
        }
        self.shared.server.health.consumer_waits(&self.label(range), why);
    }

    /// The label that tells a range from the node's other consumers.
    fn label(&self, index: usize) -> String {
        format!("{}={}", self.shared.name, KeyRange { index, of: self.ranges.len() })
    }

    /// Brings the record to what it should be, and the readings to the record.
    async fn reconcile(&mut self, news: &mut Subscriber) -> Result<(), Error> {
        for _ in 0..ROUNDS_MAX {
            if self.stale || self.read_at.elapsed() > READ_AGAIN {
                self.read().await?;
            }
            if self.newer.is_some() {
                self.stop_reading();
                return Ok(());
            }
            let (revision, known) = match &self.known {
                Some((revision, known)) => (*revision, known.clone()),
                None => {
                    (0, PartitionAssignment::new(self.names.clone(), self.ranges.len(), first_generation()))
                }
            };
            let plan = self.with_ends(known.clone()).planned(&self.view(), &self.names);
            if plan == known && self.known.is_some() {
                self.follow(&plan);
                self.switch_readers(&plan);
                return self.follow_selection().await;
            }
            let content = serde_json::to_vec(&plan).map_err(Error::refused)?;
            let subject = self.shared.names.assignment_record(&self.group);
            self.stale = true; // it is followed when it was told: another one may have been first
            self.records.write(&subject, revision, Bytes::from(content)).await?;
            let told = async {
                while self.stale
                    && let Some(told) = news.next().await
                {
                    self.hear(&told);
                }
            };
            drop(timeout(NEWS_MAX, told).await); // else it is read
        }
        Err(Error::unavailable("other nodes keep changing the assignment"))
    }

    fn view(&self) -> MembersView {
        let view = self.members.view(&self.group, &self.named, self.names_since);
        MembersView {
            handlers: self.handlers.clone(),
            leaving: self.leaving,
            stands_by: self.stands_by,
            needs_unmet: self.rollout.needs_unmet(),
            ..view
        }
    }

    async fn read(&mut self) -> Result<(), Error> {
        let record = self.records.latest(&self.shared.names.assignment_record(&self.group)).await?;
        self.learn(record.as_ref().map(|record| (record.revision, &*record.content)));
        Ok(())
    }

    /// The server tells what it stored.
    fn hear(&mut self, told: &Message) {
        let revision = wire::number(told, NATS_SEQUENCE).unwrap_or(0);
        if self.known.as_ref().map(|(known, _)| *known).or(self.newer).is_none_or(|known| known < revision) {
            self.learn(Some((revision, &*told.payload)));
        }
    }

    /// Returns `None` if a newer release wrote the record.
    fn parsed(&self, content: &[u8]) -> Option<PartitionAssignment> {
        let read = PartitionAssignment::decode(&self.group, content);
        Some(read.inspect_err(|newer| self.report_newer(newer)).ok()?.unwrap_or_else(|| {
            tracing::error!(
                group = self.group,
                "failed to decode the group's partition record; rewriting it"
            );
            PartitionAssignment::new(self.names.clone(), self.ranges.len(), first_generation())
        }))
    }

    fn learn(&mut self, stored: Option<(u64, &[u8])>) {
        let record = stored.and_then(|(revision, content)| Some((revision, self.parsed(content)?)));
        self.newer = stored.map(|(revision, _)| revision).filter(|_| record.is_none());
        if self.newer.is_none() {
            self.clear_record_problem();
        }
        if let Some((_, known)) = &record {
            self.use_ranges(known.ranges.len());
        }
        let now = Instant::now();
        let names = |record: &Option<(u64, PartitionAssignment)>| {
            record.as_ref().map(|(_, known)| (known.selection.names.clone(), known.handlers.clone()))
        };
        if names(&record) != names(&self.known) {
            self.names_since = now;
        }
        let readers = record.iter().flat_map(|(_, known)| known.readers());
        self.named = readers.map(|who| (who.clone(), self.named.get(who).copied().unwrap_or(now))).collect();
        (self.known, self.read_at, self.stale) = (record, now, false);
        self.note_selection();
        self.announce();
    }

    /// With what our own readings came to.
    fn with_ends(&self, mut known: PartitionAssignment) -> PartitionAssignment {
        let may_begin_anew = self.again_at <= Instant::now();
        for (range, reading) in known.ranges.iter_mut().zip(&self.ranges) {
            if range.owner.as_ref() != Some(&self.members.me) {
                continue;
            }
            let to_go = self.leaving || range.next.is_some();
            match &reading.state {
                RangeReaderState::Ended { generation, lacks: Some(name) }
                    if *generation == range.generation =>
                {
                    range.ended(true);
                    range.needs = range.owner.is_none().then(|| name.clone());
                }
                RangeReaderState::Ended { generation, .. }
                    if *generation == range.generation && (to_go || may_begin_anew) =>
                {
                    range.ended(self.leaving)
                }
                RangeReaderState::Idle if to_go => range.ended(self.leaving),
                _ => {}
            }
        }
        known
    }

    fn follow(&mut self, plan: &PartitionAssignment) {
        for (index, range) in plan.ranges.iter().enumerate() {
            let ours = range.owner.as_ref() == Some(&self.members.me);
            let stays = ours && range.next.is_none() && !self.leaving;
            match &self.ranges[index].state {
                RangeReaderState::Runs { generation, over, .. }
                    if !stays || *generation != range.generation =>
                {
                    over.cancel()
                }
                RangeReaderState::Ended { generation, .. } if !ours || *generation != range.generation => {
                    self.ranges[index].state = RangeReaderState::Idle;
                    self.shared.server.health.consumer_runs(&self.label(index));
                }
                _ => {}
            }
            if stays && matches!(self.ranges[index].state, RangeReaderState::Idle) {
                self.begin(index, range.generation, plan.selection.clone());
            }
        }
    }

    fn begin(&mut self, range: usize, generation: u64, selection: GroupSelection) {
        let over = CancellationToken::new();
        let reader = EventConsumer {
            name: format!("{}={generation}", self.label(range)),
            partitions: ConsumerPartitions::Range(KeyRange { index: range, of: self.ranges.len() }),
            over: Some(over.clone()),
            ..self.shared.clone()
        };
        let (label, ended) = (self.label(range), self.ended.0.clone());
        let mut cursor = self.ranges[range].cursor.take().unwrap_or_default();
        let task = spawn_owned(async move {
            let end = reader.read_range(&label, generation, &selection, &mut cursor).await;
            drop(ended.send(ReadingReport { range, generation, cursor, ended: end }).await); // fails when the node is gone
        });
        self.ranges[range].state = RangeReaderState::Runs { generation, over, _task: task };
    }
}

/// Equal for equal names, which are sorted.
fn digest<'a>(names: impl Iterator<Item = &'a String>) -> u64 {
    names
        .flat_map(|name| name.bytes().chain([0]))
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
