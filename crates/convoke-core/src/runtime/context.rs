mod caller;
mod carried;
mod deadline;
mod logging;
mod mistakes;
mod repeats;
mod span;
mod staged;
mod tenant;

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
    backend::{
        coordinator::leadership::Fence,
        outbox::{RoutingKey, UNSUPPORTED_WRITES, Writes},
        store::{ClaimKey, StoreError},
        transport::Incoming,
    },
    base::sync::Mutex,
    handler::behavior::Answer,
    message::{Command, Event, MessageKind, envelope::Envelope},
    runtime::{
        dispatch::{EndpointServer, HandlerEndpoint},
        limits::ExclusiveKey,
        mediator::Mediator,
        node::NodeInner,
        outgoing::MessageCause,
        staging::{StagedDue, StagedMessages},
    },
    workflow::RunSteps,
};
pub(crate) use carried::CarriedEnvelope;
pub(crate) use deadline::RunDeadline;
pub(crate) use logging::HandlerPanic;
pub(crate) use mistakes::MistakeLines;
pub use staged::StagedMessage;
pub(crate) use staged::derived_id;

/// The metadata of the message being handled, and the handler's interface for staging messages and running
/// workflow steps.
///
/// `Context` is not `Clone`. Staged messages are committed with the handler's outcome, so the context must
/// not outlive the handler.
pub struct Context {
    pub(crate) at: EndpointServer,
    id: OnceLock<Uuid>, // made on first use: a local call that never asks pays nothing
    /// The message's key, if logs or traces show it.
    key: OnceLock<Box<str>>,
    pub(crate) carried: CarriedEnvelope,
    pub(crate) until: RunDeadline,
    attempt: AtomicU32,
    fence: AtomicU64,                             // 0: none
    leading: Option<Box<Fence>>,                  // a box: most handlers are for every node
    staged: OnceLock<Box<Mutex<StagedMessages>>>, // made on first use: most handlers stage nothing
    /// Held until the context is dropped, which is after the commit.
    pub(crate) exclusive: OnceLock<Arc<ExclusiveKey>>,
    place: OutcomeRecord,
    replayed: bool,
    /// True if the event may have been handled before the store was restored.
    may_repeat: bool,
    pub(crate) steps: OnceLock<Box<RunSteps>>, // made on first use, as those that are staged
}

/// The place in which the outcome is recorded, with what is staged.
#[derive(Default)]
pub(crate) enum OutcomeRecord {
    /// Nothing, or no outbox is there to record with it.
    #[default]
    Free,
    Claim(Box<ClaimKey>),
    Checkpoint(Arc<str>),
    /// The batch of a projection, with the transaction that it lends.
    Batch(Arc<dyn Any + Send + Sync>),
    /// The outcome was recorded earlier, and the run only checks whether the caller may have it.
    Stored(Box<Answer>),
}

impl Context {
    #[inline]
    pub(crate) fn new(at: EndpointServer, carried: impl Into<CarriedEnvelope>, until: RunDeadline) -> Self {
        Self {
            at,
            id: OnceLock::new(),
            key: OnceLock::new(),
            carried: carried.into(),
            until,
            attempt: AtomicU32::new(0),
            fence: AtomicU64::new(0),
            leading: None,
            staged: OnceLock::new(),
            exclusive: OnceLock::new(),
            place: OutcomeRecord::Free,
            replayed: false,
            may_repeat: false,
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

    /// The name of the handler, such as `Orders::place`.
    pub fn handler(&self) -> &str {
        &self.at.endpoint.info.title
    }

    /// The ID of this node, which is stable across restarts.
    pub fn node(&self) -> &str {
        &self.at.node.identity.node
    }

    /// The ID of the message.
    ///
    /// Every attempt of an idempotent command under one key sees the same ID, even after a crash on another
    /// node. Use it as the key of your own writes to make them idempotent.
    pub fn id(&self) -> Uuid {
        *self.id.get_or_init(|| self.envelope().map_or_else(Uuid::now_v7, Envelope::id))
    }

    /// The ID of the first message in this chain. For the first message, this is its own ID.
    pub fn correlation_id(&self) -> Uuid {
        self.envelope().and_then(|envelope| envelope.correlation).unwrap_or_else(|| self.id())
    }

    /// The ID of the message whose handler sent this one.
    pub fn causation_id(&self) -> Option<Uuid> {
        self.envelope()?.causation
    }

    /// The idempotency key of the command or event, if its sender set one.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.envelope()?.idempotency_key.as_deref()
    }

    /// The node that published the event.
    pub fn source(&self) -> Option<&str> {
        self.envelope()?.source.as_deref()
    }

    /// Returns a header that the sender added. Names are case-insensitive.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.envelope()?.headers.get(name)
    }

    /// The caller's W3C trace context.
    pub fn traceparent(&self) -> Option<&str> {
        self.envelope()?.traceparent.as_deref()
    }

    /// The deadline of this attempt: the earlier of the caller's deadline and the handler's timeout.
    pub fn deadline(&self) -> Instant {
        self.until.get()
    }

    /// Time left until the deadline.
    pub fn remaining(&self) -> Duration {
        self.deadline().saturating_duration_since(Instant::now())
    }

    /// The number of this attempt to handle the message, starting at 1.
    pub fn attempt(&self) -> u32 {
        self.attempt.load(Ordering::Relaxed)
    }

    /// Returns the fencing token of this attempt, or `None` if the message has no claim.
    ///
    /// The token increases each time the message is claimed. Pass it to a store that rejects writes with an
    /// older token. Tokens of different messages are not comparable.
    #[doc(alias = "fencing token")]
    pub fn fence(&self) -> Option<u64> {
        match self.fence.load(Ordering::Relaxed) {
            0 => None,
            fence => Some(fence),
        }
    }

    /// Returns the fencing token of an `exclusive` handler's key, or `None` in any other handler.
    ///
    /// The token increases from each run for the key to the next, on any node. Pass it to a store that rejects
    /// writes with an older token: a process that was paused can still finish a write that it had started.
    #[doc(alias = "fencing token")]
    pub fn key_fence(&self) -> Option<u64> {
        self.exclusive.get().map(|key| key.fence())
    }

    /// Returns the fencing token of a `#[handler(leader)]` handler, or `None` in any other handler.
    ///
    /// The token is the leader's term and the log index at which leadership was confirmed, after the message
    /// arrived. Pass it to a store that rejects writes with an older token. A process that was paused may not
    /// know yet that it has lost leadership.
    #[doc(alias = "fencing token")]
    pub fn leader_fence(&self) -> Option<Fence> {
        self.leading.as_deref().copied()
    }

    /// Returns a handle to this node.
    ///
    /// Messages sent through it inherit the correlation ID, the causation ID and the headers listed in
    /// [`App::carry`](crate::App::carry).
    pub fn mediator(&self) -> Mediator {
        Mediator::within(self.at.node.clone(), self.cause(), self.deadline(), self.at.endpoint.info.replay())
    }

    /// Stages an event to be published with the handler's outcome. If the handler rejects the message or
    /// fails, the event is discarded.
    ///
    /// The event's ID is derived from this message's ID and its position among the staged messages, so a
    /// retry publishes the same IDs.
    ///
    /// Staging an invalid event turns the attempt into a fault. So does staging any event in a `view`
    /// or `projection` handler, because their events are replayed.
    #[doc(alias = "outbox", alias = "emit")]
    pub fn publish<E: Event>(&self, event: E) -> StagedMessage<'_> {
        self.stage(event, StagedDue::Published)
    }

    /// Stages a command to be enqueued with the handler's outcome. If the handler rejects the message or
    /// fails, the command is discarded.
    ///
    /// Its ID is derived as for [`publish`](Self::publish). A `view` handler cannot enqueue commands.
    pub fn enqueue<C: Command>(&self, command: C) -> StagedMessage<'_> {
        self.stage(command, StagedDue::Enqueued(None))
    }

    /// Like [`enqueue`](Self::enqueue), but the command runs after a delay. The delay starts when the command
    /// is staged.
    pub fn enqueue_after<C: Command>(&self, delay: Duration, command: C) -> StagedMessage<'_> {
        self.stage(command, StagedDue::Enqueued(Some(self.at.node.transport.now() + delay)))
    }

    /// Adds your own writes, such as a `convoke_redis::Commit`, to the handler's commit. They are applied
    /// atomically with the outcome and the staged messages.
    ///
    /// If a condition of the writes fails because of a concurrent writer, nothing is stored and the handler
    /// runs again. Read the data that a condition depends on inside the handler, so that each attempt reads
    /// it again.
    ///
    /// # Errors
    /// Returns `Refused` if the stores do not support such writes, or if the keys are not in the outcome's
    /// slot. See [`commit_tag`](Self::commit_tag). In edition 2027, an event handler also needs `group` or `every_node`.
    pub fn commit_with<W: Any + Send + Sync>(&self, writes: W) -> Result<(), StoreError> {
        if let Some(replay) = self.at.endpoint.info.replay() {
            return Err(StoreError::refused(replay.may_not("write")));
        }
        let Some(relay) = &self.at.node.relay else {
            return Err(StoreError::refused(UNSUPPORTED_WRITES));
        };
        self.check_write()?;
        let writes = Writes::new(writes);
        self.with_routing(|routing| relay.store.check(&writes, routing))?;
        self.staged().writes.push(writes);
        Ok(())
    }

    /// Returns the hash tag that keys in [`commit_with`](Self::commit_with) must contain to be in the same
    /// slot as the outcome.
    ///
    /// If no outcome is stored, as for a sent command that is not idempotent, any of the stores' tags works
    /// and this returns one of them. Returns `None` if the stores do not support application writes.
    pub fn commit_tag(&self) -> Option<String> {
        let store = &self.at.node.relay.as_ref()?.store;
        self.with_routing(|routing| store.tag(routing))
    }

    /// Returns the transaction that a projection's batch lends to this handler, or `None` in any other handler.
    ///
    /// It is for stores: see [`ProjectionBatch::lend`](crate::backend::projection::ProjectionBatch::lend). A store that finds
    /// it does not call [`commit_with`](Self::commit_with).
    pub fn lent_transaction(&self) -> Option<&Arc<dyn Any + Send + Sync>> {
        match &self.place {
            OutcomeRecord::Batch(transaction) => Some(transaction),
            _ => None,
        }
    }

    /// Calls `use_key` with the key of the record that the staged writes are committed with.
    fn with_routing<T>(&self, use_key: impl FnOnce(RoutingKey<'_>) -> T) -> T {
        match &self.place {
            _ if self.staging_step().is_some() && self.may_run_again() => {
                use_key(RoutingKey::Checkpoint(&self.steps_scope()))
            }
            OutcomeRecord::Free | OutcomeRecord::Batch(_) | OutcomeRecord::Stored(_) => {
                use_key(RoutingKey::Text(&self.id().to_string()))
            }
            OutcomeRecord::Claim(key) => use_key(RoutingKey::Claim(key)),
            OutcomeRecord::Checkpoint(scope) => use_key(RoutingKey::Checkpoint(scope)),
        }
    }

    /// The facts that messages take over which are made while this one is handled.
    pub(crate) fn cause(&self) -> MessageCause {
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
        self.incoming()?.stored
    }

    /// The message as it came from its stream, if it did.
    pub(crate) fn incoming(&self) -> Option<&Incoming> {
        match &self.carried {
            CarriedEnvelope::Shared(incoming) => Some(incoming),
            CarriedEnvelope::Batch(events) => Some(&events.first()?.0),
            CarriedEnvelope::Nothing | CarriedEnvelope::Alone(_) => None,
        }
    }

    /// Returns `true` if the message came from a stream.
    pub(crate) fn is_stored(&self) -> bool {
        matches!(self.carried, CarriedEnvelope::Shared(_) | CarriedEnvelope::Batch(_))
    }

    /// Returns `true` if the message was a dead letter that is replayed.
    pub(crate) fn is_replayed(&self) -> bool {
        self.replayed
    }

    pub(crate) fn set_replayed(&mut self, replayed: bool) {
        self.replayed = replayed;
    }

    /// A new run: what an earlier one staged is gone.
    #[inline]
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

    /// Sets the fingerprint of an enqueued command, which may come again, and the time of its claim if that is the first.
    pub(crate) fn set_job(&mut self, fingerprint: u128, first_claimed: Option<Instant>) {
        self.steps = OnceLock::from(Box::new(RunSteps::of_job(fingerprint, first_claimed)));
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
            Box::pin(steps.forget(&self.at.node)).await;
        }
    }

    pub(crate) fn steps(&self) -> &RunSteps {
        self.steps.get_or_init(Box::default)
    }

    /// The steps, unless the handler cannot have taken any.
    pub(crate) fn used_steps(&self) -> Option<&RunSteps> {
        self.steps.get().map(|steps| &**steps)
    }

    /// The name of the transaction step that staged messages belong to now.
    pub(crate) fn staging_step(&self) -> Option<Arc<str>> {
        self.used_steps()?.staging_step()
    }

    pub(crate) fn swap_staged(&self, other: &mut StagedMessages) {
        mem::swap(&mut *self.staged(), other);
    }

    /// The number of staged messages and writes.
    pub(crate) fn staged_count(&self) -> usize {
        self.staged
            .get()
            .map(|staged| staged.lock())
            .map_or(0, |staged| staged.messages.len() + staged.writes.len())
    }

    /// The wire name of the first staged message.
    pub(crate) fn first_staged(&self) -> Option<&'static str> {
        self.staged.get()?.lock().messages.first().map(|item| item.message.name)
    }

    pub(crate) fn node_inner(&self) -> &NodeInner {
        &self.at.node
    }

    pub(crate) fn endpoint(&self) -> &HandlerEndpoint {
        &self.at.endpoint
    }

    /// Why nothing of what was staged may leave, and the run is a fault.
    pub(crate) fn staging_problem(&self) -> Option<String> {
        if self.has_staged() { self.at.node.problem_of(&mut self.staged()) } else { None }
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
