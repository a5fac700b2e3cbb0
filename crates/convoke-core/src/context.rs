mod carried;
mod staged;
mod steps;
mod waits;

use std::{
    any::Any,
    fmt, mem,
    sync::{
        Arc, MutexGuard, OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    ClaimKey, Command, Envelope, Event, Fence, Mediator, MessageKind, RoutingKey, StoreError, Writes,
    backend::sync::Mutex,
    dispatch::{EndpointServer, HandlerEndpoint},
    node::NodeInner,
    outgoing::MessageCause,
    staging::{StagedDue, StagedMessages},
};
pub(crate) use carried::CarriedEnvelope;
pub use staged::StagedMessage;
pub(crate) use staged::derived_id;
pub(crate) use steps::EndedSteps;
use steps::RunSteps;
pub use steps::Step;
pub(crate) use waits::{FirstRun, WAITED_RETENTION, WaitEnd, Waits};

/// The facts about the message at hand, for a handler and a behaviour.
///
/// Not `Clone`: what is staged here leaves with the outcome, so nothing may outlive the handler.
pub struct Context {
    at: EndpointServer,
    id: OnceLock<Uuid>, // made on first use: a local call that never asks pays nothing
    carried: CarriedEnvelope,
    until: RunDeadline,
    attempt: AtomicU32,
    fence: AtomicU64,                             // 0: none
    leading: Option<Box<Fence>>,                  // a box: most handlers are for every node
    staged: OnceLock<Box<Mutex<StagedMessages>>>, // made on first use: most handlers stage nothing
    place: OutcomeRecord,
    replayed: bool,
    steps: OnceLock<Box<RunSteps>>, // made on first use, as those that are staged
}

/// The place in which the outcome is recorded, with what is staged.
#[derive(Default)]
pub(crate) enum OutcomeRecord {
    /// Nothing, or no outbox is there to record with it.
    #[default]
    Free,
    Claim(Box<ClaimKey>),
    Checkpoint(Arc<str>),
}

impl Context {
    pub(crate) fn new(
        at: EndpointServer,
        carried: impl Into<CarriedEnvelope>,
        until: impl Into<RunDeadline>,
    ) -> Self {
        Self {
            at,
            id: OnceLock::new(),
            carried: carried.into(),
            until: until.into(),
            attempt: AtomicU32::new(0),
            fence: AtomicU64::new(0),
            leading: None,
            staged: OnceLock::new(),
            place: OutcomeRecord::Free,
            replayed: false,
            steps: OnceLock::new(),
        }
    }

    /// The wire name of the message.
    pub fn name(&self) -> &'static str {
        self.at.endpoint.info.name
    }

    /// The kind of the message.
    pub fn kind(&self) -> MessageKind {
        self.at.endpoint.info.kind
    }

    /// The handler, such as `Orders::place`.
    pub fn handler(&self) -> &str {
        &self.at.endpoint.info.title
    }

    /// The id of this node, stable over restarts.
    pub fn node(&self) -> &str {
        &self.at.node.identity.node
    }

    /// The id of the message.
    ///
    /// Each run of an idempotent command under one key sees the same id, also when the first run crashed on
    /// another node: what is stored under it is stored once.
    pub fn id(&self) -> Uuid {
        *self.id.get_or_init(|| self.envelope().map_or_else(Uuid::now_v7, Envelope::id))
    }

    /// The id of the message that started it all; this one's when it did.
    pub fn correlation_id(&self) -> Uuid {
        self.envelope().and_then(|envelope| envelope.correlation).unwrap_or_else(|| self.id())
    }

    /// The id of the message that was handled when this one was sent.
    pub fn causation_id(&self) -> Option<Uuid> {
        self.envelope()?.causation
    }

    /// The key under which an idempotent command runs once, when the caller gave one.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.envelope()?.idempotency_key.as_deref()
    }

    /// The node that published the event.
    pub fn source(&self) -> Option<&str> {
        self.envelope()?.source.as_deref()
    }

    /// A header the sender added; names are compared in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.envelope()?.headers.get(name)
    }

    /// The caller's W3C trace context.
    pub fn traceparent(&self) -> Option<&str> {
        self.envelope()?.traceparent.as_deref()
    }

    /// The time at which this run ends at the latest: the caller's deadline or the handler's timeout, whichever is
    /// sooner.
    pub fn deadline(&self) -> Instant {
        self.until.get()
    }

    /// Time left until the deadline.
    pub fn remaining(&self) -> Duration {
        self.deadline().saturating_duration_since(Instant::now())
    }

    /// The number of this run of the handler for this message, from 1.
    pub fn attempt(&self) -> u32 {
        self.attempt.load(Ordering::Relaxed)
    }

    /// Grows with each claim of the message: hand it to stores that refuse what comes behind a newer one.
    /// The fences of different messages have no order. `None` when nothing was claimed.
    pub fn fence(&self) -> Option<u64> {
        match self.fence.load(Ordering::Relaxed) {
            0 => None,
            fence => Some(fence),
        }
    }

    /// The fence of a `#[handler(leader)]`: the leader's term, and how far the cluster's log reached when it was
    /// confirmed, after the message had arrived. Hand it to stores that refuse what comes behind a newer one: a process
    /// that was stopped and goes on cannot know at once that another one leads. `None` in any other handler.
    pub fn leader_fence(&self) -> Option<Fence> {
        self.leading.as_deref().copied()
    }

    /// The handle to this node. What is sent through it carries on correlation, causation, and the headers that
    /// [`App::carry`](crate::App::carry) names.
    pub fn mediator(&self) -> Mediator {
        Mediator::within(
            self.at.node.clone(),
            self.cause(),
            self.deadline(),
            self.at.endpoint.info.options.view,
        )
    }

    /// Stages an event: it leaves with the outcome, or not at all when the handler refuses or fails.
    ///
    /// Its id is made from this message's id and its place among the staged, so a repeated run publishes the
    /// same ids. An event that breaks its own rules turns the run into a fault; so does any in a `view` handler, which
    /// is replayed at every start.
    pub fn publish<E: Event>(&self, event: E) -> StagedMessage<'_> {
        self.stage(event, StagedDue::Published)
    }

    /// Stages a command for one of the nodes that handle it: it is enqueued with the outcome, or not at all.
    ///
    /// Its id is made as that of [`publish`](Self::publish). Not for `view` handlers either.
    pub fn enqueue<C: Command>(&self, command: C) -> StagedMessage<'_> {
        self.stage(command, StagedDue::Enqueued(None))
    }

    /// Stages a command like [`enqueue`](Self::enqueue), to be run after a delay, counted from when it is staged.
    pub fn enqueue_after<C: Command>(&self, delay: Duration, command: C) -> StagedMessage<'_> {
        self.stage(command, StagedDue::Enqueued(Some(SystemTime::now() + delay)))
    }

    /// Stages writes of the application's own for the stores of this node, such as `convoke_redis::Commit`: they
    /// are made in one step with the outcome and with what else is staged, or not at all.
    ///
    /// When a condition of the writes does not hold, because another writer was faster, nothing is stored and the
    /// handler runs again. So it reads what the condition rests on in the same run.
    ///
    /// # Errors
    /// `Refused` when these stores take no such writes, or the writes do not lie beside the outcome; see
    /// [`commit_tag`](Self::commit_tag).
    pub fn commit_with<W: Any + Send + Sync>(&self, writes: W) -> Result<(), StoreError> {
        if self.at.endpoint.info.options.view {
            return Err(StoreError::refused("a view writes nothing: it is replayed at every start"));
        }
        let Some(relay) = &self.at.node.relay else {
            return Err(StoreError::refused(
                "the stores of this node take no such writes: give the app the stores that they are for, with `.stores(..)`",
            ));
        };
        let writes = Writes::new(writes);
        let id;
        let routing = match &self.place {
            OutcomeRecord::Free => {
                id = self.id().to_string();
                RoutingKey::Text(&id)
            }
            place => place.routing(),
        };
        relay.store.check(&writes, routing)?;
        self.staged().writes.push(writes);
        Ok(())
    }

    /// The tag that the keys of [`commit_with`](Self::commit_with) carry, so that they lie beside the outcome: the hash
    /// tag of its record. Where nothing is recorded, as for a sent command that is not idempotent, any tag of the
    /// stores will do, and this is one. `None` when the stores of this node take no writes.
    pub fn commit_tag(&self) -> Option<String> {
        let store = &self.at.node.relay.as_ref()?.store;
        match &self.place {
            OutcomeRecord::Free => store.tag(RoutingKey::Text(&self.id().to_string())),
            place => store.tag(place.routing()),
        }
    }

    /// The facts that messages take over which are made while this one is handled.
    fn cause(&self) -> MessageCause {
        let headers = self.envelope().map(|envelope| envelope.headers.only(&self.at.node.carried));
        MessageCause {
            correlation: self.correlation_id(),
            causation: self.id(),
            headers: headers.unwrap_or_default(),
        }
    }

    pub(crate) fn envelope(&self) -> Option<&Envelope> {
        self.carried.envelope()
    }

    /// Returns `true` if the message has an id that somebody may know: it came with one, or was asked for it.
    pub(crate) fn has_id(&self) -> bool {
        self.id.get().is_some() || self.envelope().is_some()
    }

    /// The time at which the message was stored, if it was.
    pub(crate) fn stored(&self) -> Option<SystemTime> {
        match &self.carried {
            CarriedEnvelope::Shared(incoming) => incoming.stored,
            CarriedEnvelope::Nothing | CarriedEnvelope::Alone(_) => None,
        }
    }

    /// Returns `true` if the message came from a stream.
    pub(crate) fn is_stored(&self) -> bool {
        matches!(self.carried, CarriedEnvelope::Shared(_))
    }

    /// Returns `true` if the message was a dead letter that is replayed.
    pub(crate) fn is_replayed(&self) -> bool {
        self.replayed
    }

    pub(crate) fn set_replayed(&mut self, replayed: bool) {
        self.replayed = replayed;
    }

    /// A new run: what an earlier one staged is gone.
    pub(crate) fn begin(&self) {
        // One run at a time, so nobody else writes: a load and a store, not a locked instruction.
        let before = self.attempt.load(Ordering::Relaxed);
        self.attempt.store(before + 1, Ordering::Relaxed);
        if before > 0 {
            self.take_staged();
            if let Some(steps) = self.steps.get() {
                steps.begin();
            }
        }
    }

    pub(crate) fn set_attempts_before(&self, attempts: u32) {
        self.attempt.store(attempts, Ordering::Relaxed);
    }

    /// The claim's fence and the id of its first run.
    pub(crate) fn set_claim(&mut self, fence: u64, message_id: Uuid) {
        self.fence = AtomicU64::new(fence);
        self.id = OnceLock::from(message_id);
    }

    /// Sets the fingerprint of an enqueued command, which may come again.
    pub(crate) fn set_job(&mut self, fingerprint: u128) {
        self.steps = OnceLock::from(Box::new(RunSteps::of_job(fingerprint)));
    }

    pub(crate) fn set_leading(&mut self, fence: Option<Fence>) {
        self.leading = fence.map(Box::new);
    }

    /// Sets the place in which what is staged is recorded, and not before.
    pub(crate) fn set_place(&mut self, place: impl FnOnce() -> OutcomeRecord) {
        if self.at.node.relay.is_some() {
            self.place = place();
        }
    }

    /// Returns `true` if what is staged is recorded by whoever records the outcome.
    pub(crate) fn commits_later(&self) -> bool {
        !matches!(self.place, OutcomeRecord::Free)
    }

    /// Returns `true` if something was staged. Seldom: what is asked first.
    pub(crate) fn has_staged(&self) -> bool {
        self.staged.get().is_some()
    }

    pub(crate) fn take_staged(&self) -> StagedMessages {
        if self.has_staged() { mem::take(&mut *self.staged()) } else { StagedMessages::default() }
    }

    /// Removes the steps of this message, when the handler's outcome is recorded.
    pub(crate) async fn forget_steps(&self) {
        if let Some(steps) = self.ended_steps() {
            self.at.node.forget_steps(steps).await;
        }
    }

    pub(crate) fn node_inner(&self) -> &NodeInner {
        &self.at.node
    }

    pub(crate) fn endpoint(&self) -> &HandlerEndpoint {
        &self.at.endpoint
    }

    /// Why nothing of what was staged may leave, and the run is a fault.
    pub(crate) fn staging_problem(&self) -> Option<String> {
        if self.has_staged() { self.staged().problem.take() } else { None }
    }

    fn staged(&self) -> MutexGuard<'_, StagedMessages> {
        self.staged.get_or_init(Box::default).lock()
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("name", &self.name()).field("id", &self.id()).finish_non_exhaustive()
    }
}

/// The time at which a run ends at the latest: known, or counted from when somebody asks first. Reading the clock is
/// dear beside a handler that is done at once.
pub(crate) struct RunDeadline {
    at: OnceLock<Instant>,
    limit: Duration,
    outer: Option<Instant>,
}

impl RunDeadline {
    /// So long from now, and not beyond what is around it.
    pub(crate) fn within(limit: Duration, outer: Option<Instant>) -> Self {
        Self { at: OnceLock::new(), limit, outer }
    }

    fn get(&self) -> Instant {
        *self.at.get_or_init(|| {
            let at = Instant::now() + self.limit;
            self.outer.map_or(at, |outer| at.min(outer))
        })
    }
}

impl From<Instant> for RunDeadline {
    fn from(at: Instant) -> Self {
        Self { at: OnceLock::from(at), limit: Duration::ZERO, outer: None }
    }
}

impl OutcomeRecord {
    fn routing(&self) -> RoutingKey<'_> {
        match self {
            Self::Free => RoutingKey::Text(""),
            Self::Claim(key) => RoutingKey::Claim(key),
            Self::Checkpoint(scope) => RoutingKey::Checkpoint(scope),
        }
    }
}
