use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use rustc_hash::FxBuildHasher;
use tokio::{sync::Notify, time::Instant};
use uuid::Uuid;

use super::{
    backlog::EventsInFlight,
    dead_letters::BusDeadLetters,
    delayed::DelayedJobs,
    jobs::BusJobs,
    log::BusLog,
    member::{BusMembership, PendingItem, PendingWork},
    partitions::GroupPartitions,
    versions::GroupVersions,
    watch::Faults,
};
use crate::{
    backend::{
        report::NodeInspector,
        transport::{
            BrokerPauses, Cancellation, LeaveReport, NodeIdentity, Outgoing, Receipt, Serve, TransportError,
            TransportErrorKind,
        },
    },
    base::{
        sharded::ShardedCopies,
        sync::Mutex,
        test_clock::{TestClock, Timer},
    },
    message::{codec::Codec, payload::Payload},
    runtime::dispatch::EndpointServer,
};

/// Requests a bus remembers for tests.
const REQUESTS_MAX: usize = 10_000;
/// The largest message, as on a NATS server with default settings.
pub(super) const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

/// The part of a bus that its nodes share.
#[derive(Default)]
pub(super) struct BusHub {
    pub(super) epoch: BusEpoch,
    /// The groups, which each send reads.
    groups: ShardedCopies<Mutex<Groups>>,
    nodes: Mutex<HashMap<String, Arc<BusMembership>>>,
    /// The members that answer for a node by its id.
    by_node: Mutex<HashMap<String, GroupMember>>,
    pub(super) events: BusLog,
    pub(super) jobs: BusJobs,
    pub(super) scheduled: Mutex<DelayedJobs>,
    /// The cursors of durable consumers, kept while their node is away.
    pub(super) cursors: Mutex<HashMap<String, DurableCursor>>,
    pub(super) letters: BusDeadLetters,
    pub(super) pauses: OnceLock<BrokerPauses>,
    requests: Mutex<VecDeque<(&'static str, Payload)>>,
    readers: Mutex<Vec<Weak<ReaderProgress>>>,
    reader_ids: AtomicU64,
    pub(super) stored: Notify,
    pub(super) history_written: Notify,
    /// True once a node with a history has joined.
    has_history: AtomicBool,
    pub(super) pending: PendingWork,
    pub(super) faults: Faults,
    pub(super) clock: OnceLock<Arc<TestClock>>,
    encodes: AtomicBool,
}

/// The time at which a bus was made, in nanoseconds since 1970. Checkpoints on a disk outlive their bus, and the numbers of the
/// next one mean other events.
pub(super) struct BusEpoch(pub(super) u64);

impl Default for BusEpoch {
    fn default() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
    }
}

/// Queue groups by wire name.
type Groups = HashMap<&'static str, QueueGroup, FxBuildHasher>;

#[derive(Default)]
struct QueueGroup {
    members: Vec<GroupMember>,
    next: usize,
}

/// A member of a queue group.
struct GroupMember {
    membership: Arc<BusMembership>,
    serve: Arc<dyn Serve>,
    /// The server with its type, for calls that may stay typed. Its count is this member's own.
    local: Option<EndpointServer>,
}

impl GroupMember {
    fn new(membership: Arc<BusMembership>, serve: Arc<dyn Serve>) -> Self {
        let local = (&*serve as &dyn Any).downcast_ref::<EndpointServer>().map(EndpointServer::apart);
        Self { membership, serve, local }
    }
}

/// A request on its way to a member.
pub(super) struct EnteredRequest {
    pub(super) membership: Arc<BusMembership>,
    pub(super) serve: Arc<dyn Serve>,
    pub(super) underway: [PendingItem; 2],
}

/// The cursor of a durable consumer: the next event, and those before it that come again.
#[derive(Debug, Default, Clone)]
pub(super) struct DurableCursor {
    pub(super) next: u64,
    /// Each with the reader that did not settle it.
    pub(super) again: BTreeMap<u64, u64>,
    pub(super) readers: BTreeSet<u64>,
    pub(super) in_flight: EventsInFlight,
    /// Of a group: its events that have a key.
    pub(super) partitions: GroupPartitions,
    pub(super) versions: GroupVersions,
}

impl DurableCursor {
    /// The messages that wait to be taken, of a log that ends there.
    fn waiting(&self, last: u64) -> u64 {
        (last + 1).saturating_sub(self.next.max(1)) + (self.again.len() + self.partitions.waiting()) as u64
    }

    /// Leaves a group's event for whichever member may take it.
    pub(super) fn queue(&mut self, sequence: u64, partition: u8) {
        if partition == crate::backend::transport::PARTITION_UNKEYED {
            self.again.insert(sequence, u64::MAX); // no reader has tried it
        } else {
            self.partitions.wait(partition, sequence);
        }
    }

    /// The first event that comes again for this reader: not what it did not settle itself, while others are there.
    pub(super) fn again_for(&mut self, reader: u64, events: &BusLog) -> Option<u64> {
        let (&sequence, _) = self.again.iter().find(|(sequence, by)| {
            let able = self.versions.able(&self.readers, events, **sequence);
            able.contains(&reader) && (able.len() == 1 || **by != reader)
        })?;
        self.again.remove(&sequence);
        Some(sequence)
    }
}

/// The progress of a reader of events.
pub(super) struct ReaderProgress {
    looked: AtomicU64,
}

impl ReaderProgress {
    pub(super) fn set(&self, sequence: u64) {
        self.looked.store(sequence, Ordering::SeqCst);
    }

    fn is_behind(&self, bus: &BusHub) -> bool {
        self.looked.load(Ordering::SeqCst) < bus.events.last()
    }
}

impl BusHub {
    /// A new reader, known until its progress is dropped.
    pub(super) fn reader(&self) -> Arc<ReaderProgress> {
        let progress = Arc::new(ReaderProgress { looked: AtomicU64::new(0) });
        let mut readers = self.readers.lock();
        readers.retain(|reader| reader.strong_count() > 0);
        readers.push(Arc::downgrade(&progress));
        progress
    }

    /// Tells one reader from another.
    pub(super) fn reader_id(&self) -> u64 {
        self.reader_ids.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns `true` if a reader has not looked at the newest event yet, or an event is to come again.
    pub(super) fn is_behind(&self) -> bool {
        let waits = |cursor: &DurableCursor| !cursor.again.is_empty() || cursor.partitions.waiting() > 0;
        if self.cursors.lock().values().any(|cursor| !cursor.readers.is_empty() && waits(cursor)) {
            return true;
        }
        if self.letters.is_behind() || self.jobs.is_behind() {
            return true;
        }
        let readers = self.readers.lock();
        readers.iter().filter_map(Weak::upgrade).any(|reader| reader.is_behind(self))
    }

    /// The events and jobs that consumers of a service have not settled, those of its absent nodes included.
    pub(super) fn backlog(&self, service: &str) -> u64 {
        let nodes = self.nodes.lock();
        let members = nodes.values().filter(|membership| membership.identity.service == service);
        let in_hand: usize = members.map(|membership| membership.in_hand.count()).sum();
        drop(nodes);
        let (events, jobs) = (self.events.last(), self.jobs.waiting_for(service));
        let cursors = self.cursors.lock();
        let is_own = |name: &str| name.strip_prefix(service).is_some_and(|rest| rest.starts_with("__"));
        let own = cursors.iter().filter(|(name, _)| is_own(name)).map(|(_, cursor)| cursor.waiting(events));
        own.sum::<u64>() + (jobs + in_hand) as u64
    }

    /// The numbers of jobs, including delayed ones, and of the service's events that are not settled.
    pub(super) fn unsettled(&self, service: &str) -> (u64, u64) {
        let events = self.backlog(service).saturating_sub(self.jobs.waiting_for(service) as u64);
        (self.jobs.unsettled() as u64, events)
    }

    pub(super) fn node_count(&self) -> usize {
        self.nodes.lock().len()
    }

    pub(super) fn encodes(&self) -> bool {
        self.encodes.load(Ordering::Relaxed)
    }

    pub(super) fn set_encodes(&self, encodes: bool) {
        self.encodes.store(encodes, Ordering::Relaxed);
    }

    pub(super) fn has_history(&self) -> bool {
        self.has_history.load(Ordering::SeqCst)
    }

    pub(super) fn set_has_history(&self) {
        self.has_history.store(true, Ordering::SeqCst);
    }

    pub(super) fn members(&self) -> Vec<Arc<BusMembership>> {
        self.nodes.lock().values().cloned().collect()
    }

    /// A membership for the node, unless one of this id is there.
    pub(super) fn join(&self, node: &NodeIdentity) -> Option<Arc<BusMembership>> {
        let mut nodes = self.nodes.lock();
        if nodes.contains_key(&node.node) {
            return None;
        }
        let membership = Arc::new(BusMembership::new(node.clone()));
        nodes.insert(node.node.clone(), membership.clone());
        Some(membership)
    }

    /// What answers for the other nodes of a service.
    pub(super) fn inspectors(&self, of: &NodeIdentity) -> Vec<NodeInspector> {
        let is_other = |other: &NodeIdentity| {
            (&other.service, &other.namespace) == (&of.service, &of.namespace) && other.node != of.node
        };
        let nodes = self.nodes.lock();
        let others = nodes.values().filter(|membership| is_other(&membership.identity));
        others.filter_map(|membership| membership.inspector.get().cloned()).collect()
    }

    pub(super) fn serve(&self, name: &'static str, membership: Arc<BusMembership>, serve: Arc<dyn Serve>) {
        for groups in self.groups.all() {
            let member = GroupMember::new(membership.clone(), serve.clone());
            groups.lock().entry(name).or_default().members.push(member);
        }
    }

    /// The next member of a queue group, typed.
    pub(super) fn pick(&self, name: &str) -> Option<EndpointServer> {
        self.with_next(name, |member| member.local.clone())?
    }

    /// The next member of a queue group, with the request counted as under way there.
    pub(super) fn enter(&self, name: &str) -> Option<EnteredRequest> {
        self.with_next(name, |member| self.entered(member))
    }

    /// Answers what is sent to a node by its id.
    pub(super) fn serve_node(&self, membership: Arc<BusMembership>, serve: Arc<dyn Serve>) {
        self.by_node.lock().insert(membership.identity.node.clone(), GroupMember::new(membership, serve));
    }

    /// A node by its id, with the request counted as under way there.
    pub(super) fn enter_node(&self, node: &str) -> Option<EnteredRequest> {
        let by_node = self.by_node.lock();
        by_node.get(node).map(|member| self.entered(member))
    }

    fn entered(&self, GroupMember { membership, serve, .. }: &GroupMember) -> EnteredRequest {
        EnteredRequest {
            membership: membership.clone(),
            serve: serve.clone(),
            underway: [self.pending.enter(), membership.in_hand.enter()],
        }
    }

    fn with_next<T>(&self, name: &str, take: impl FnOnce(&GroupMember) -> T) -> Option<T> {
        let mut groups = self.groups.here().lock();
        let QueueGroup { members, next } = groups.get_mut(name)?;
        let index = if *next < members.len() { *next } else { 0 };
        *next = index + 1;
        members.get(index).map(take)
    }

    pub(super) fn publish(&self, message: Outgoing) -> Result<Receipt, TransportError> {
        let receipt = self.events.push(self.as_stored(message)?);
        self.stored.notify_waiters();
        Ok(receipt)
    }

    /// Stores a job; refused when there are too many, for nothing pushes them out.
    pub(super) fn enqueue(&self, message: Outgoing) -> Result<Receipt, TransportError> {
        let message = self.as_stored(message)?;
        self.jobs.reserve(message.name)?;
        let receipt = self.jobs.push(message);
        self.stored.notify_waiters();
        Ok(receipt)
    }

    /// The time on this bus, if a test has moved it ahead of the wall clock.
    pub(super) fn time_after_skips(&self) -> Option<SystemTime> {
        let skipped = self.clock.get()?.skipped();
        SystemTime::now().checked_add(skipped).filter(|_| !skipped.is_zero())
    }

    /// Stores a job later. One under an id that waits already changes nothing.
    pub(super) fn schedule(
        self: &Arc<Self>,
        message: Outgoing,
        due: SystemTime,
        job: Option<u128>,
    ) -> Result<Receipt, TransportError> {
        let now = self.time_after_skips().unwrap_or_else(SystemTime::now);
        let Some(after) = due.duration_since(now).ok().filter(|after| !after.is_zero()) else {
            return self.enqueue(message);
        };
        let id = message.envelope.id();
        let mut scheduled = self.scheduled.lock();
        if scheduled.contains_key(&id) {
            return Ok(Receipt { sequence: 0, duplicate: true });
        }
        let message = self.as_stored(message)?;
        let (bus, listed) = (self.clone(), message.clone());
        self.jobs.reserve(message.name)?;
        let timer = Timer::new(self.clock.get(), after, None);
        let waiting = tokio::spawn(async move {
            timer.wait().await;
            let mut scheduled = bus.scheduled.lock();
            // A cancellation can come too late to abort this task.
            if scheduled.remove(&id).is_some() {
                if bus.jobs.push(message).duplicate {
                    scheduled.forget_copy(id);
                }
                bus.stored.notify_waiters();
            }
        });
        scheduled.insert(listed, due, waiting.abort_handle());
        Ok(Receipt { sequence: 0, duplicate: job.is_some_and(|job| scheduled.add_copy(job, id)) })
    }

    pub(super) fn has_scheduled(&self) -> bool {
        !self.scheduled.lock().is_empty()
    }

    /// Takes a job back that is not due yet, and returns `false` when there is none.
    pub(super) fn cancel(&self, id: Uuid) -> bool {
        let mut scheduled = self.scheduled.lock();
        let Some((name, waiting)) = scheduled.remove(&id) else { return false };
        scheduled.forget_copy(id);
        waiting.abort();
        self.jobs.release(name);
        true
    }

    pub(super) fn cancel_copies(&self, id: Uuid) -> Cancellation {
        let scheduled = self.scheduled.lock();
        let Some(command) = scheduled.find(&id).cloned() else { return Cancellation::Missed };
        let copies: Vec<_> = scheduled.other_copies(id).chain([id]).collect();
        drop(scheduled);
        match copies.into_iter().filter(|copy| !self.cancel(*copy)).count() {
            0 => Cancellation::Removed(Some(Box::new(command))),
            _ => Cancellation::Missed,
        }
    }

    /// The message as the bus keeps it.
    pub(super) fn as_stored(&self, mut message: Outgoing) -> Result<Outgoing, TransportError> {
        if self.encodes() {
            let (codec, bytes) = message.payload.encoded(Codec::default()).map_err(super::unencodable)?;
            if bytes.len() > MESSAGE_BYTES_MAX {
                return Err(TransportErrorKind::TooLarge.into());
            }
            message.payload = Payload::Bytes { codec, bytes };
        }
        Ok(message)
    }

    pub(super) fn record(&self, name: &'static str, payload: Payload) {
        push_bounded(&mut self.requests.lock(), (name, payload), REQUESTS_MAX);
    }

    pub(super) fn requests(&self) -> Vec<(&'static str, Payload)> {
        self.requests.lock().iter().cloned().collect()
    }

    /// Takes the node out of all groups, then waits for what it has in hand. Its id is free afterwards.
    pub(super) async fn leave(&self, membership: &Arc<BusMembership>, deadline: Instant) -> LeaveReport {
        membership.leave();
        self.withdraw(membership);
        let report = membership.finish(deadline).await;
        self.free(membership);
        let (jobs, events) = self.unsettled(&membership.identity.service);
        if (jobs > 0 || events > 0) && self.nodes.lock().is_empty() {
            tracing::warn!(
                jobs,
                events,
                "the in-process bus still holds messages, which are lost when the process exits; use NATS to keep them"
            );
        }
        report
    }

    pub(super) fn remove(&self, membership: &Arc<BusMembership>) {
        membership.cut();
        self.withdraw(membership);
        self.free(membership);
    }

    fn withdraw(&self, membership: &Arc<BusMembership>) {
        let stays = |member: &GroupMember| !Arc::ptr_eq(&member.membership, membership);
        for groups in self.groups.all() {
            groups.lock().values_mut().for_each(|group| group.members.retain(stays));
        }
        self.by_node.lock().retain(|_, member| stays(member));
    }

    fn free(&self, membership: &Arc<BusMembership>) {
        let mut nodes = self.nodes.lock();
        if nodes.get(&membership.identity.node).is_some_and(|there| Arc::ptr_eq(there, membership)) {
            nodes.remove(&membership.identity.node); // and not the membership of a successor
        }
    }
}

/// Adds to the end; the oldest goes when it is full.
fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}
