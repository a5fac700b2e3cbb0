//! The interface to a message broker: requests, events, enqueued commands and dead letters.

mod batches;
mod catch_up;
mod consume;
mod copies;
mod delayed;
mod error;
mod groups;
mod message;
mod partition;
mod pauses;
mod progress;
mod reader;
mod serve;
mod stream;
mod window;

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    BoxFuture,
    backend::{
        dead_letter::{DeadLetter, DeadLetters},
        pairing::BrokerPairing,
        report::{Backlogs, NodeAnswer, NodeInspector, NodeQuestion},
    },
};

pub use super::parking::{PARKED_MAX, ParkingKey, ParkingState, ParkingStore};
pub use crate::{
    base::log_limit::LogLimit,
    message::{
        envelope::{Envelope, EnvelopeError, Expiry, Headers},
        error::WireFailure,
        payload::{AnswerBody, MessageBody, Payload},
    },
};
#[doc(hidden)]
pub use batches::EventBatches;
pub use catch_up::CatchUpRounds;
pub use consume::{Consume, ConsumeSpec, Settled, Subscription};
#[doc(hidden)]
pub use copies::{CopyPlace, StoredCopies, StoredCopy};
pub use delayed::{Cancellation, DelayedCommand, DelayedPage};
pub use error::{TransportError, TransportErrorKind};
pub use groups::{AddedType, GroupPlan, GroupStart, KnownGroup, KnownGroups};
pub use message::{Incoming, Outgoing, Receipt};
pub use partition::{PARTITION_UNKEYED, PARTITIONS, partition_of};
pub use pauses::BrokerPauses;
pub use progress::{GroupProgress, ProgressRecord};
pub use reader::{EventRange, EventReader, ReadEvent};
pub use serve::{Response, Serve, ServeSpec};
pub use stream::{Position, ResumePoint, StreamGap, StreamMark, StreamNotice};
pub use window::{InFlightPlace, InFlightWindow};

/// Delivers messages between nodes. Each node has its own transport value.
///
/// # Contract
/// - No call waits beyond its deadline, even if the broker is unavailable.
/// - `request` reaches one member of the queue group, or the named node, at most once per call. Its error
///   states whether the message may have been delivered.
/// - `publish` returns once the broker has stored the message. A message whose ID was stored within the
///   duplicate window is not stored again.
/// - A consumer calls [`Consume::consume`] in stream order. Up to its in-flight limit, it makes the next call
///   without waiting for the previous future.
/// - Unsettled messages are redelivered before newer ones, even after a crash. Later messages that were
///   already settled may then be redelivered too.
/// - `open` fails on a permanent error. If the broker is unreachable, it succeeds and keeps connecting in the
///   background. [`Transport::health`] reports the state.
#[doc(alias = "broker")]
pub trait Transport: Any + Send + Sync {
    /// Returns the transport's name and capabilities.
    fn capability(&self) -> Capability;
    /// Registers the node and declares streams. It fails if another live node has the same ID.
    fn open<'a>(&'a self, node: &'a NodeIdentity) -> BoxFuture<'a, Result<(), TransportError>>;
    /// Sends a request to one node and waits for its response.
    fn request(
        &self,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Response, TransportError>>;
    /// Stores an event for all its subscribers.
    fn publish(&self, message: Outgoing, deadline: Instant)
    -> BoxFuture<'_, Result<Receipt, TransportError>>;
    /// Stores a command until one node of the handling service has settled it.
    ///
    /// The command is delivered at `due`, or immediately if that is not set. The call fails if the queue is
    /// full.
    fn enqueue(
        &self,
        message: Outgoing,
        due: Option<SystemTime>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>>;
    /// Cancels a delayed command. Returns `false` if the ID does not exist or the command was already
    /// delivered.
    fn cancel(&self, id: Uuid, deadline: Instant) -> BoxFuture<'_, Result<bool, TransportError>>;
    /// Stores a dead letter and returns its number.
    ///
    /// The dead letter of any delivered message must fit, however large the message is. One that [is
    /// unreadable](DeadLetter::is_unreadable) never evicts another. It fails with
    /// [`TransportErrorKind::NoRoom`] instead.
    fn dead_letter(
        &self,
        letter: DeadLetter,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<u64, TransportError>>;
    #[doc(hidden)]
    #[deprecated(note = "use `dead_letter`")]
    fn bury(&self, letter: DeadLetter, deadline: Instant) -> BoxFuture<'_, Result<(), TransportError>> {
        let stored = self.dead_letter(letter, deadline);
        Box::pin(async move { stored.await.map(drop) })
    }
    /// Returns a handle for listing and replaying dead letters, or `None` if the transport does not support
    /// that.
    fn dead_letters(&self) -> Option<Arc<dyn DeadLetters>> {
        None
    }
    /// Returns the stored messages, for the erasure of a key. Without them, every erasure is reported as incomplete. A wrapper
    /// forwards this method.
    #[doc(hidden)]
    fn copies(&self) -> Option<&dyn StoredCopies> {
        None
    }
    /// Returns `None` unless it is possible and worthwhile to store `count` events as a batch now. A wrapper need not forward
    /// this method, and then sees each event in [`publish`](Self::publish).
    #[doc(hidden)]
    fn event_batches(&self, count: usize) -> Option<&dyn EventBatches> {
        let _ = count;
        None
    }
    /// Returns the store for parked messages. If this returns `None`, handlers cannot use `on_dead = "park"`.
    fn parking(&self) -> Option<Arc<dyn ParkingStore>> {
        None
    }
    /// Returns the broker's side of a service's [pairing](super::pairing). It must work before [`open`](Self::open) too.
    ///
    /// If a networked transport returns `None`, nothing checks that its nodes use the right store. A wrapper forwards this method.
    fn pairing(&self, namespace: &str, service: &str) -> Option<BrokerPairing> {
        let _ = (namespace, service);
        None
    }
    /// Returns the place for the record of this service's paused handlers. It is called after [`open`](Self::open).
    ///
    /// If a networked transport returns `None`, its handlers cannot be paused. A wrapper forwards this method.
    fn pauses(&self) -> Option<BrokerPauses> {
        None
    }
    /// Sends a request directly to the node with this ID, bypassing the queue groups. Followers use it to
    /// reach the leader. The request is delivered at most once per call.
    fn request_node<'a>(
        &'a self,
        node: &'a str,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Response, TransportError>> {
        let _ = (message, deadline);
        let text =
            format!("this transport cannot reach the node `{node}` by its id: give the app a forwarder");
        Box::pin(std::future::ready(Err(TransportError::new(TransportErrorKind::Refused, text))))
    }
    /// Serves all requests that [`request_node`](Self::request_node) sends to this node, until the node
    /// leaves.
    fn serve_node(&self, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>> {
        drop(serve);
        Box::pin(std::future::ready(Ok(())))
    }
    /// Receives this node's inspector, which replies to introspection queries from other nodes.
    fn inspected_by(&self, inspector: NodeInspector) {
        drop(inspector);
    }
    /// Queries the service's other nodes, and collects their replies until the deadline. By default it
    /// returns no replies.
    fn ask_nodes(&self, question: NodeQuestion, deadline: Instant) -> BoxFuture<'_, Vec<NodeAnswer>> {
        let _ = (question, deadline);
        Box::pin(std::future::ready(Vec::new()))
    }
    /// The number of events and enqueued commands that the service has not handled yet. An event counts once for each consumer.
    fn backlog(&self, deadline: Instant) -> BoxFuture<'_, Result<u64, TransportError>> {
        let _ = deadline;
        Box::pin(std::future::ready(Ok(0)))
    }
    /// Returns the service's backlog by subscription and message type. If `node` is set, the per-node subscriptions of
    /// other nodes may be left out. The default fails with [`TransportErrorKind::Refused`].
    fn backlogs<'a>(
        &'a self,
        node: Option<&'a str>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Backlogs, TransportError>> {
        let _ = (node, deadline);
        let text = "this transport does not report the backlogs of handlers";
        Box::pin(std::future::ready(Err(TransportError::new(TransportErrorKind::Refused, text))))
    }
    /// Returns up to `limit` enqueued commands that are not due yet, starting behind the position `after`.
    ///
    /// The cost must not depend on how many there are. The default fails with [`TransportErrorKind::Refused`].
    fn delayed(
        &self,
        after: u64,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<DelayedPage, TransportError>> {
        let _ = (after, limit, deadline);
        let text = "this transport cannot list delayed commands";
        Box::pin(std::future::ready(Err(TransportError::new(TransportErrorKind::Refused, text))))
    }
    /// Returns the command with this ID, if it is not due yet. The default searches all [`delayed`](Self::delayed) commands.
    fn find_delayed(
        &self,
        id: Uuid,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<DelayedCommand>, TransportError>> {
        Box::pin(async move {
            let mut next = Some(0);
            while let Some(after) = next {
                let page = self.delayed(after, SEARCH_PAGE, by).await?;
                if let Some(found) = page.commands.into_iter().find(|command| command.envelope.id() == id) {
                    return Ok(Some(found));
                }
                next = page.next;
            }
            Ok(None)
        })
    }
    /// Like [`enqueue`](Self::enqueue), for a delayed command that has an idempotency key. All copies of a job have the same
    /// `job`. The receipt also reports a duplicate if an earlier copy is still delayed. The default ignores `job`.
    fn enqueue_copy(
        &self,
        job: u128,
        message: Outgoing,
        due: SystemTime,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        let _ = job;
        self.enqueue(message, Some(due), deadline)
    }
    /// Returns the delayed [copies](Self::enqueue_copy) of the job with this ID, including that one. It may return none if
    /// there is no other, which the default does.
    fn delayed_copies(
        &self,
        id: Uuid,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<DelayedCommand>, TransportError>> {
        let _ = (id, deadline);
        Box::pin(async { Ok(Vec::new()) })
    }
    /// Like [`cancel`](Self::cancel), but also removes the job's other delayed [copies](Self::enqueue_copy). The default
    /// removes only the one with this ID.
    fn cancel_copies(
        &self,
        id: Uuid,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Cancellation, TransportError>> {
        Box::pin(async move {
            Ok(if self.cancel(id, deadline).await? {
                Cancellation::Removed(None)
            } else {
                Cancellation::Missed
            })
        })
    }
    /// Returns the time on the clock that decides when a command is due, without waiting. Delays, waits and schedules are
    /// measured on it. The default, `None`, means that this process's clock agrees with it.
    fn broker_time(&self) -> Option<SystemTime> {
        None
    }
    /// The clock that a test moves forward, if this is its in-process bus.
    #[doc(hidden)]
    fn test_clock(&self) -> Option<&Arc<crate::base::test_clock::TestClock>> {
        None
    }
    /// Returns how long after an event was stored it may be delivered again, also if it was settled. A group remembers each
    /// handled event for this long. The default, `None`, means that the node's `retention` is enough.
    fn event_retention(&self) -> Option<Duration> {
        None
    }
    /// Returns the size at which the event stream drops its oldest events, if it has one.
    #[doc(hidden)]
    fn event_stream_size(&self) -> Option<u64> {
        None
    }
    /// Returns the ids of those `events` that are already stored, but that [`publish`](Self::publish) would store again
    /// because the duplicate window has passed. None of them was first published more than `age` ago.
    ///
    /// The default finds none, which is right for a transport that remembers ids for as long as it keeps events.
    fn find_published<'a>(
        &'a self,
        events: &'a [Outgoing],
        age: Duration,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<Uuid>, TransportError>> {
        let _ = (events, age, deadline);
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
    /// Returns the sequence numbers that the event stream holds, including every event whose `publish` has returned on any
    /// node.
    ///
    /// Fresh queries and projections need this method and [`last_event`](Self::last_event). Both fail with
    /// [`TransportErrorKind::Refused`] by default, and only then. A wrapper forwards them and [`read_events`](Self::read_events).
    fn event_range(&self, deadline: Instant) -> BoxFuture<'_, Result<EventRange, TransportError>> {
        let _ = deadline;
        unsupported("this transport does not report the end of its stream")
    }
    /// Returns the first `known` sequence number that no longer means the same event, because the stream was restored or recreated.
    ///
    /// The default compares only the epoch. Implement it if a stream's epoch can change while its events stay. A wrapper
    /// forwards this method.
    fn first_lost(
        &self,
        known: ResumePoint,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<u64>, TransportError>> {
        Box::pin(async move { Ok((self.event_range(by).await?.epoch != known.next.epoch).then_some(1)) })
    }
    /// Returns the sequence number of the newest event that the stream holds under one of these names, or 0. Like
    /// [`event_range`](Self::event_range), it sees every event whose `publish` has returned.
    fn last_event<'a>(
        &'a self,
        names: &'a [&'static str],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<u64, TransportError>> {
        let _ = (names, deadline);
        unsupported("this transport does not report the end of its stream")
    }
    /// Opens a reader of the events with these names, from the sequence number `first` or the oldest event after it.
    ///
    /// Projections need it. The default fails with [`TransportErrorKind::Refused`].
    fn read_events<'a>(
        &'a self,
        names: &'a [&'static str],
        first: u64,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Box<dyn EventReader>, TransportError>> {
        let _ = (names, first, deadline);
        unsupported("this transport cannot read its stream from a position")
    }
    /// Returns the first event of a [partition](partition_of) whose sequence number is at least `first`, whatever its name.
    ///
    /// The epoch of its position may be 0, because [`event_range`](Self::event_range) has it.
    ///
    /// A search by key needs it. The default fails with [`TransportErrorKind::Refused`]. A wrapper forwards this method.
    fn next_in_partition(
        &self,
        partition: u8,
        first: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<ReadEvent>, TransportError>> {
        let _ = (partition, first, deadline);
        unsupported("this transport cannot search its stream")
    }
    /// Joins the queue group of a command or a query.
    fn serve(&self, spec: ServeSpec, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>>;
    /// Fixes where the node's groups start, or fails if one must choose. It precedes every [`consume`](Self::consume).
    /// A node also calls it before it changes its stores, with a plan that is only checked.
    ///
    /// The default lets groups start only at the oldest event, and recognizes no renamed group. A wrapper forwards this method.
    fn prepare_groups<'a>(&'a self, plan: &'a GroupPlan) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(std::future::ready(plan.check_starts_at_oldest()))
    }
    /// Starts a consumer of events.
    fn consume(
        &self,
        spec: ConsumeSpec,
        consume: Arc<dyn Consume>,
    ) -> BoxFuture<'_, Result<(), TransportError>>;
    /// Leaves all groups without losing a request, waits for running handlers, and requeues messages that
    /// have not started.
    fn leave(&self, deadline: Instant) -> BoxFuture<'_, LeaveReport>;
    /// Flushes buffered data and closes the connection.
    fn close(&self, deadline: Instant) -> BoxFuture<'_, ()>;
    /// Stops accepting messages immediately, without waiting. It is called when the node is dropped.
    fn abandon(&self);
    /// The health of the transport.
    fn health(&self) -> TransportHealth;
    /// Returns recent problems that did not stop the node from working, each with its fix.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
    /// The in-process bus, when this is it: calls then stay typed.
    #[doc(hidden)]
    fn in_process(&self) -> Option<&crate::in_process::InProcess> {
        None
    }
}

fn unsupported<T: Send + 'static>(text: &'static str) -> BoxFuture<'static, Result<T, TransportError>> {
    Box::pin(std::future::ready(Err(TransportError::new(TransportErrorKind::Refused, text))))
}

/// The name and capabilities of a transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capability {
    /// The name of the transport in logs and health, such as `nats`.
    pub name: &'static str,
    /// True if it reaches other processes.
    pub networked: bool,
}

/// The identity of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    /// Environment or tenant; the first token of every subject. Default: `convoke`.
    pub namespace: String,
    /// The service, which names the queue groups.
    pub service: String,
    /// The node's ID. It is stable across restarts, because durable consumers are named after it.
    pub node: String,
}

/// A summary of the in-flight work during a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaveReport {
    /// Requests and events that were finished.
    pub finished: u64,
    /// Events that were requeued for another node, or for this node's next start.
    pub handed_back: u64,
    /// Requests and events that were cancelled at the deadline. After [`Node::run_until`](crate::Node::run_until), also the
    /// messages that end with an in-process bus.
    pub lost: u64,
    /// Messages still in the service's outbox. Another node, or this node after a restart, will publish them.
    pub waiting: u64,
}

/// The health of a transport.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransportHealth {
    /// Connected, declared and consuming.
    Up,
    /// Requests work, but the broker temporarily cannot store messages. A node with an outbox keeps working.
    /// The string describes the problem.
    Degraded(String),
    /// The transport is temporarily unavailable. The string describes the problem and its fix.
    Down(String),
    /// The transport has failed permanently. The node should stop with this message.
    Failed(String),
}

/// The delayed commands that a search reads in one call.
const SEARCH_PAGE: usize = 32;
