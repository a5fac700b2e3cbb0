//! The interface to a message broker: requests, events, enqueued commands and dead letters.

mod catch_up;
mod delayed;
mod reader;
mod stream;
mod window;

use std::{
    any::Any,
    fmt,
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    BoxError, BoxFuture,
    backend::{
        dead_letter::{DeadLetter, DeadLetters, Replay},
        pairing::BrokerPairing,
        report::{Backlogs, NodeAnswer, NodeInspector, NodeQuestion},
    },
    message::{Invalid, MessageKind, error::DeliveryError, start_error::Error},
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
pub use catch_up::CatchUpRounds;
pub use delayed::{DelayedCommand, DelayedPage};
pub use reader::{EventRange, EventReader, ReadEvent};
pub use stream::{ResumePoint, StreamGap, StreamMark, StreamNotice};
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
    /// Returns the enqueued command with this ID, if it is not due yet.
    ///
    /// With the default, which finds none, [`Mediator::cancel`](crate::Mediator::cancel) removes only one copy of a job.
    fn find_delayed(
        &self,
        id: Uuid,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<DelayedCommand>, TransportError>> {
        let _ = (id, deadline);
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Returns the time on the clock that decides when a command is due, without waiting. Delays, waits and schedules are
    /// measured on it. The default, `None`, means that this process's clock agrees with it.
    fn broker_time(&self) -> Option<SystemTime> {
        None
    }
    /// Returns how long after an event was stored it may be delivered again, also if it was settled. A group remembers each
    /// handled event for this long. The default, `None`, means that the node's `retention` is enough.
    fn event_retention(&self) -> Option<Duration> {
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
    /// Joins the queue group of a command or a query.
    fn serve(&self, spec: ServeSpec, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>>;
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

/// An outgoing message.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// The wire name of the message.
    pub name: &'static str,
    /// The kind of the message.
    pub kind: MessageKind,
    /// The partition of its key, below [`PARTITIONS`], or [`PARTITION_UNKEYED`].
    pub partition: u8,
    /// The payload.
    pub payload: Payload,
    /// The message's metadata.
    pub envelope: Envelope,
}

/// The number of partitions. Keys are hashed to this many subjects.
pub const PARTITIONS: u8 = 64;

/// The partition of messages without a key.
///
/// They have no order to preserve, so they share one subject. That is cheaper for the server to filter than
/// 64 subjects.
pub const PARTITION_UNKEYED: u8 = 64;

/// A received message.
#[derive(Debug, Clone)]
pub struct Incoming {
    /// The wire name of the message.
    pub name: Arc<str>,
    /// The payload.
    pub payload: Payload,
    /// The message's metadata.
    pub envelope: Envelope,
    /// When the message arrived, before it entered any of Convoke's queues.
    pub received: Instant,
    /// The message's position in its stream. `None` for requests.
    pub position: Option<Position>,
    /// When the stream stored the message. For an enqueued command, this is when it was due.
    pub stored: Option<SystemTime>,
}

/// The position of a message in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The stream's creation time in nanoseconds. It distinguishes a stream from a recreated one.
    pub epoch: u64,
    /// The sequence number. It increases with each message, and may have gaps.
    pub sequence: u64,
}

/// The broker's confirmation that it stored a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// The number of the message in the stream.
    pub sequence: u64,
    /// True if the message was already stored.
    pub duplicate: bool,
}

/// The response to a request.
#[derive(Debug)]
pub enum Response {
    /// The handler replied.
    Replied {
        /// The reply.
        payload: Payload,
        /// True if this is the stored outcome of an earlier request.
        replayed: bool,
    },
    /// The handler rejected the request.
    Rejected {
        /// The rejection.
        payload: Payload,
        /// True if this is the stored outcome of an earlier request.
        replayed: bool,
    },
    /// The request failed.
    Failed(DeliveryError),
}

/// Handles requests that a transport received.
pub trait Serve: Any + Send + Sync {
    /// Handles one request. If the handler's queue is full, it returns `Overloaded` instead of waiting.
    ///
    /// The transport may poll the future once in its receive loop, and move it to a task if it is not ready.
    fn serve(&self, incoming: Incoming) -> BoxFuture<'static, Response>;
}

/// Handles events that a transport received.
pub trait Consume: Send + Sync + 'static {
    /// Runs every local handler for one event, including retries. The order of the calls determines the order
    /// of events.
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled>;
    /// Handles one event as [`consume`](Self::consume) does, but does not wait for the node's checkpoint. Acknowledge
    /// the event only after a [`save_checkpoint`](Self::save_checkpoint), called after this future ended, returns [`Settled::Done`].
    /// A transport uses the two to wait once for many events. A wrapper forwards both, or neither.
    fn consume_before_checkpoint(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        self.consume(incoming)
    }
    /// Saves the node's checkpoint, including all events handled so far. Returns [`Settled::HandBack`] if it
    /// was not saved.
    fn save_checkpoint(&self) -> BoxFuture<'static, Settled> {
        Box::pin(std::future::ready(Settled::Done))
    }
    /// Runs the named handler for a replayed dead letter. The message, including its position, is the same as
    /// when it was dead-lettered.
    fn replay(&self, incoming: Incoming, replay: Replay) -> BoxFuture<'static, Settled> {
        drop(replay);
        self.consume(incoming)
    }
    /// Reports that the stream has discarded its oldest events, so a view lacks events published before this
    /// time.
    fn begins_at(&self, oldest: SystemTime) {
        let _ = oldest;
    }
    /// Reports that these stream positions, between two delivered events, hold nothing for the consumer.
    ///
    /// For a view, the transport also reports each unreadable message that it settles without calling `consume`, at once and
    /// in stream order. Fresh queries would otherwise wait for it.
    fn passed_over(&self, epoch: u64, places: RangeInclusive<u64>) {
        let _ = (epoch, places);
    }
    /// Reports that all events stored before the consumer started have been handled.
    fn caught_up(&self) {}
    /// Returns the position at which the node's checkpoint resumes, or `None` if there is no checkpoint.
    ///
    /// A durable transport calls this at each attach, and resumes from this position or its own, whichever is lower. A
    /// wrapper forwards this method, [`needs_resume`](Self::needs_resume) and [`notice`](Self::notice) together.
    fn resume_point(&self) -> BoxFuture<'static, Option<ResumePoint>> {
        Box::pin(std::future::ready(None))
    }
    /// Returns the names of the consumer's handlers. They differ between the members of a group during a deployment, and the
    /// transport then prefers a member that has all of them.
    fn handlers(&self) -> Vec<String> {
        Vec::new()
    }
    /// Returns the limit on unsettled events, if the consumer raises it while events wait. A wrapper forwards this method.
    ///
    /// A transport that ignores it keeps to [`ConsumeSpec::in_flight_max`], and that many waiting events stop all others.
    fn window(&self) -> Option<InFlightWindow> {
        None
    }
    /// Returns `true` if the checkpoint has moved back. Events are requeued until the transport attaches again.
    fn needs_resume(&self) -> bool {
        false
    }
    /// Reports a change in the consumer's stream position. [`save_checkpoint`](Self::save_checkpoint) makes it durable.
    fn notice(&self, notice: StreamNotice) {
        let _ = notice;
    }
}

/// How the transport should settle a consumed event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settled {
    /// Acknowledge the event. Every handler has handled or dead-lettered it.
    #[doc(alias = "ack")]
    Done,
    /// The event was not handled. Requeue it immediately for a node that can handle it.
    #[doc(alias = "nack", alias = "requeue")]
    HandBack,
}

/// A queue group to join.
#[derive(Debug, Clone)]
pub struct ServeSpec {
    /// The wire name.
    pub name: &'static str,
    /// A command or a query.
    pub kind: MessageKind,
    /// The maximum number of requests queued between the socket and the handler. Further requests fail with
    /// `Overloaded`.
    pub queue_max: usize,
}

/// A consumer to start.
#[derive(Debug, Clone)]
pub struct ConsumeSpec {
    /// Determines which nodes receive each event.
    pub subscription: Subscription,
    /// The wire names to subscribe to.
    pub names: Vec<&'static str>,
    /// The maximum number of unsettled events passed to [`Consume`]. For enqueued commands, the limit applies
    /// to each wire name. [`Consume::window`] can raise it.
    pub in_flight_max: usize,
}

/// Determines which nodes receive each event or enqueued command.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Subscription {
    /// This node receives every event, including those published while it was down.
    Node,
    /// The event goes to one node of a group.
    Group(String),
    /// This node receives every event in the stream, at every start.
    View,
    /// The command goes to one node that has its handler, in any service, and is removed when it is settled.
    Jobs,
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

/// A transport operation failed.
#[derive(Debug)]
pub struct TransportError {
    kind: TransportErrorKind,
    source: Option<BoxError>,
}

/// The kind of a [`TransportError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransportErrorKind {
    /// No node serves the subject. The message was not delivered.
    NoHandler,
    /// The broker is unavailable. The message was not delivered.
    Unavailable,
    /// The connection was lost after the message was written. It may have been delivered.
    Disconnected,
    /// No response arrived in time. The message may have been delivered.
    TimedOut,
    /// The message exceeds the transport's size limit. It was not delivered.
    TooLarge,
    /// A permanent configuration error, such as bad credentials, versions, names or limits.
    Refused,
    /// The dead letter of an unreadable message was not stored, because the remaining room is reserved for handlers.
    NoRoom,
}

impl TransportError {
    /// Creates an error of this kind from a string or an underlying error.
    pub fn new(kind: TransportErrorKind, source: impl Into<BoxError>) -> Self {
        Self { kind, source: Some(source.into()) }
    }
    /// Returns the kind of this error.
    pub fn kind(&self) -> TransportErrorKind {
        self.kind
    }
    /// Returns `true` if the message could not be encoded.
    pub(crate) fn is_unencodable(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.is::<crate::message::codec::CodecError>())
    }
}

impl From<TransportErrorKind> for TransportError {
    fn from(kind: TransportErrorKind) -> Self {
        Self { kind, source: None }
    }
}

impl fmt::Display for TransportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (TransportErrorKind::Refused, Some(source)) = (self.kind, &self.source) {
            return source.fmt(f); // it is a whole sentence for the operator
        }
        f.write_str(match self.kind {
            TransportErrorKind::NoHandler => "no handler",
            TransportErrorKind::Unavailable => "broker unavailable",
            TransportErrorKind::Disconnected => "connection lost while waiting",
            TransportErrorKind::TimedOut => "no reply in time",
            TransportErrorKind::TooLarge => "message too large",
            TransportErrorKind::Refused => "refused",
            TransportErrorKind::NoRoom => "no room",
        })?;
        self.source.as_ref().map_or(Ok(()), |source| write!(f, ": {source}"))
    }
}

impl std::error::Error for TransportError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|source| &**source as _)
    }
}

/// Returns the partition of a key: its FNV-1a hash modulo [`PARTITIONS`]. The result is the same on every
/// node and in every version.
///
/// ```
/// assert_eq!(convoke_core::backend::transport::partition_of("order-17"), 46);
/// ```
pub fn partition_of(key: &str) -> u8 {
    let hash = key.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    u8::try_from(hash % u64::from(PARTITIONS)).expect("less than 64")
}

impl From<TransportError> for DeliveryError {
    fn from(error: TransportError) -> Self {
        match error.kind() {
            TransportErrorKind::NoHandler => Self::NoHandler,
            TransportErrorKind::Disconnected => Self::Disconnected,
            TransportErrorKind::TimedOut => Self::TimedOut,
            TransportErrorKind::TooLarge => Self::Invalid(Invalid::field("", error.to_string())),
            TransportErrorKind::Refused if error.is_unencodable() => {
                Self::Invalid(Invalid::field("", error.to_string()))
            }
            TransportErrorKind::Unavailable | TransportErrorKind::Refused | TransportErrorKind::NoRoom => {
                Self::Unavailable(error.to_string())
            }
        }
    }
}

impl From<TransportError> for Error {
    fn from(error: TransportError) -> Self {
        Self::start(error.to_string())
    }
}
