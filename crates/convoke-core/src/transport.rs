//! What a transport carries, and what it promises.

mod catch_up;
mod stream;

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
    BoxError, BoxFuture, DeadLetter, DeadLetters, DeliveryError, Envelope, MessageKind, ParkingStore,
    Payload, Replay,
    report::{NodeAnswer, NodeInspector, NodeQuestion},
};

pub use catch_up::CatchUpRounds;
pub use stream::{ResumePoint, StreamGap, StreamMark, StreamNotice};

/// Carries messages between nodes. One value belongs to one node.
///
/// # Contract
/// - No call waits beyond the deadline it is given, also while the broker is away.
/// - `request` reaches one member of the queue group (or the named node) at most once per call. Its error says
///   whether the message may have reached anybody.
/// - `publish` returns when the broker has stored the message; a message whose id was stored within the
///   duplicate window is not stored again.
/// - A consumer calls [`Consume::consume`] in stream order and does not wait for the returned future before
///   the next call, within its bound of messages in flight. What was not settled is delivered again, also after
///   a crash, and before what is newer; what was settled behind it may then come again, too.
/// - `open` refuses what is wrong for good, and returns while the broker is unreachable: connecting goes on in
///   the background, and [`Transport::health`] tells.
pub trait Transport: Any + Send + Sync {
    /// The capability of the transport.
    fn capability(&self) -> Capability;
    /// Announces the node, refuses a second live node with its id, declares streams.
    fn open<'a>(&'a self, node: &'a NodeIdentity) -> BoxFuture<'a, Result<(), TransportError>>;
    /// Asks one node and waits for its answer.
    fn request(
        &self,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Response, TransportError>>;
    /// Stores an event for everybody who handles it.
    fn publish(&self, message: Outgoing, deadline: Instant)
    -> BoxFuture<'_, Result<Receipt, TransportError>>;
    /// Stores a command until one node of the service that handles it has settled it; handed over from `due` on,
    /// at once without it. Refuses more than it may hold.
    fn enqueue(
        &self,
        message: Outgoing,
        due: Option<SystemTime>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>>;
    /// Takes back an enqueued command that is not due yet. `false`: there is none of this id, or it was handed
    /// over.
    fn cancel(&self, id: Uuid, deadline: Instant) -> BoxFuture<'_, Result<bool, TransportError>>;
    /// Keeps a message that no handler could handle, with what is known about it. Returns the number of the letter.
    ///
    /// The dead letter of any message that the transport delivered must fit, however large the message is. One that
    /// [is unreadable](DeadLetter::is_unreadable) never evicts another: it fails with [`TransportErrorKind::NoRoom`].
    fn dead_letter(
        &self,
        letter: DeadLetter,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<u64, TransportError>>;
    /// The dead letters, to look at and to replay. `None`: this transport keeps it out of reach.
    fn dead_letters(&self) -> Option<Arc<dyn DeadLetters>> {
        None
    }
    /// The place where messages wait behind a dead letter of their key. `None`: no handler may say `on_dead = "park"`.
    fn parking(&self) -> Option<Arc<dyn ParkingStore>> {
        None
    }
    /// Asks the node of this id, past the queue groups: what one node asks another that leads. Reaches it at most once
    /// per call.
    fn request_node<'a>(
        &'a self,
        node: &'a str,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Response, TransportError>> {
        let _ = (message, deadline);
        let text =
            format!("this transport does not reach the node `{node}` by its id: give the app a forwarder");
        Box::pin(std::future::ready(Err(TransportError::new(TransportErrorKind::Refused, text))))
    }
    /// Serves what [`request_node`](Self::request_node) sends to this node, whatever its name, until it leaves.
    fn serve_node(&self, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>> {
        drop(serve);
        Box::pin(std::future::ready(Ok(())))
    }
    /// Takes the inspector of this node, which answers when others ask all nodes of the service.
    fn inspected_by(&self, inspector: NodeInspector) {
        drop(inspector);
    }
    /// Asks the other nodes of the service, and gathers what they answer until the deadline. Default: there are no others.
    fn ask_nodes(&self, question: NodeQuestion, deadline: Instant) -> BoxFuture<'_, Vec<NodeAnswer>> {
        let _ = (question, deadline);
        Box::pin(std::future::ready(Vec::new()))
    }
    /// The number of events and enqueued commands that the service has not handled yet. An event counts once for each consumer.
    fn backlog(&self, deadline: Instant) -> BoxFuture<'_, Result<u64, TransportError>> {
        let _ = deadline;
        Box::pin(std::future::ready(Ok(0)))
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
    /// Joins the queue group of a command or a query.
    fn serve(&self, spec: ServeSpec, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>>;
    /// Starts a consumer of events.
    fn consume(
        &self,
        spec: ConsumeSpec,
        consume: Arc<dyn Consume>,
    ) -> BoxFuture<'_, Result<(), TransportError>>;
    /// Leaves all groups without losing a request, waits for what runs, hands back what did not start.
    fn leave(&self, deadline: Instant) -> BoxFuture<'_, LeaveReport>;
    /// Sends what is buffered and ends the connection.
    fn close(&self, deadline: Instant) -> BoxFuture<'_, ()>;
    /// Stops the intake at once and waits for nothing: the node was dropped.
    fn abandon(&self);
    /// The health of the transport.
    fn health(&self) -> TransportHealth;
    /// The warnings about what went wrong lately without keeping the node from its work, each as a sentence with what
    /// to do.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
    /// The in-process bus, when this is it: calls then stay typed.
    #[doc(hidden)]
    fn in_process(&self) -> Option<&crate::InProcess> {
        None
    }
}

/// The capability of a transport.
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
    /// Stable over restarts: durable consumers are named after it.
    pub node: String,
}

/// A message on its way out.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// The wire name of the message.
    pub name: &'static str,
    /// The kind of the message.
    pub kind: MessageKind,
    /// The partition of its key, below [`PARTITIONS`], or [`PARTITION_UNKEYED`].
    pub partition: u8,
    /// The content.
    pub payload: Payload,
    /// The envelope, which travels with the content.
    pub envelope: Envelope,
}

/// Number of partitions: keys are hashed onto so many subjects.
pub const PARTITIONS: u8 = 64;

/// The partition of messages without a key: there is no order to keep, so they are not spread. A server that filters a
/// stream looks at each of its subjects, and one costs less than 64.
pub const PARTITION_UNKEYED: u8 = 64;

/// A message as it arrived.
#[derive(Debug, Clone)]
pub struct Incoming {
    /// The wire name of the message.
    pub name: Arc<str>,
    /// The content.
    pub payload: Payload,
    /// The envelope that travelled with the content.
    pub envelope: Envelope,
    /// The time at which the message arrived, before any queue of ours.
    pub received: Instant,
    /// The place of the message in its stream. `None` for requests.
    pub position: Option<Position>,
    /// The time at which the stream stored the message, which for an enqueued command is when it was due.
    pub stored: Option<SystemTime>,
}

/// The place of a message in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Tells a stream from another one that was made in its place: its creation time in nanoseconds.
    pub epoch: u64,
    /// Grows by one or more from message to message.
    pub sequence: u64,
}

/// A stored message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// The number of the message in the stream.
    pub sequence: u64,
    /// True if the message was there already.
    pub duplicate: bool,
}

/// The end of a request.
#[derive(Debug)]
pub enum Response {
    /// With a reply.
    Replied {
        /// The reply.
        payload: Payload,
        /// True if it was stored by an earlier run.
        replayed: bool,
    },
    /// With a refusal of the handler.
    Rejected {
        /// The refusal.
        payload: Payload,
        /// True if it was stored by an earlier run.
        replayed: bool,
    },
    /// Otherwise.
    Failed(DeliveryError),
}

/// Handles requests that a transport received.
pub trait Serve: Any + Send + Sync {
    /// Handles one request. Never waits in a queue of unbounded length: answers `Overloaded` instead.
    /// The transport may poll the future in its receiving loop once and move it to a task when it is not ready.
    fn serve(&self, incoming: Incoming) -> BoxFuture<'static, Response>;
}

/// Handles events that a transport received.
pub trait Consume: Send + Sync + 'static {
    /// Handles one event: every local handler, with its retries. Order is taken from the order of the calls.
    fn consume(&self, incoming: Incoming) -> BoxFuture<'static, Settled>;
    /// Handles one event as [`consume`](Self::consume) does, but does not wait for the node's checkpoint. Acknowledge
    /// the event only after a [`save_checkpoint`](Self::save_checkpoint), called after this future ended, returns [`Settled::Done`].
    /// A transport uses the two to wait once for many events. A wrapper forwards both, or neither.
    fn consume_before_checkpoint(&self, incoming: Incoming) -> BoxFuture<'static, Settled> {
        self.consume(incoming)
    }
    /// Saves the node's checkpoint with all events that are handled by now. [`Settled::HandBack`]: it was not saved.
    fn save_checkpoint(&self) -> BoxFuture<'static, Settled> {
        Box::pin(std::future::ready(Settled::Done))
    }
    /// Handles a dead letter that comes back, by the handler it names. The message is as it was when it was dead-lettered,
    /// its position included.
    fn replay(&self, incoming: Incoming, replay: Replay) -> BoxFuture<'static, Settled> {
        drop(replay);
        self.consume(incoming)
    }
    /// The stream has dropped its beginning: a view that is fed from it lacks what was published before.
    fn begins_at(&self, oldest: SystemTime) {
        let _ = oldest;
    }
    /// The stream of this epoch has nothing for the consumer at these places, which lie between two events that it was handed.
    fn passed_over(&self, epoch: u64, places: RangeInclusive<u64>) {
        let _ = (epoch, places);
    }
    /// All events that were stored when the consumer started have been handled.
    fn caught_up(&self) {}
    /// Returns the point from which the node's checkpoint says to continue, or `None` if there is no checkpoint.
    ///
    /// A transport whose events outlive the process asks at each attach, and resumes from the lower of this point and its own. A
    /// wrapper forwards this method, [`needs_resume`](Self::needs_resume) and [`notice`](Self::notice) together.
    fn resume_point(&self) -> BoxFuture<'static, Option<ResumePoint>> {
        Box::pin(std::future::ready(None))
    }
    /// Returns `true` if the checkpoint has moved back. Events are handed back until the transport attaches again.
    fn needs_resume(&self) -> bool {
        false
    }
    /// Tells the consumer about a change in its place in the stream. [`save_checkpoint`](Self::save_checkpoint) makes it durable.
    fn notice(&self, notice: StreamNotice) {
        let _ = notice;
    }
}

/// The way in which a consumed event is settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settled {
    /// Every handler is done with it, or it lies with the dead letters.
    Done,
    /// Not handled: give it to a node that can, now.
    HandBack,
}

/// A queue group to join.
#[derive(Debug, Clone)]
pub struct ServeSpec {
    /// The wire name.
    pub name: &'static str,
    /// A command or a query.
    pub kind: MessageKind,
    /// Requests that may lie between the socket and the handler before the node answers `Overloaded`.
    pub queue_max: usize,
}

/// A consumer to start.
#[derive(Debug, Clone)]
pub struct ConsumeSpec {
    /// Says which nodes get each event.
    pub subscription: Subscription,
    /// The wire names it wants.
    pub names: Vec<&'static str>,
    /// Events handed to [`Consume`] and not settled yet. For enqueued commands, the limit applies to each name.
    pub in_flight_max: usize,
}

/// A subscription to a stream: says which nodes get each event, or each enqueued command.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Subscription {
    /// This node, also what was published while it was down.
    Node,
    /// The event goes to one node of a group.
    Group(String),
    /// This node, everything the stream holds, at every start.
    View,
    /// The command goes to one node that has its handler, in any service, and is removed when it is settled.
    Jobs,
}

/// The fate of the work in hand when a node left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaveReport {
    /// Requests and events that were finished.
    pub finished: u64,
    /// Events given back for another node, or for this one later.
    pub handed_back: u64,
    /// Requests and events that the deadline cut off.
    pub lost: u64,
    /// Messages that the service's outbox still holds, for its other nodes or for this one later. None is lost.
    pub waiting: u64,
}

/// The health of a transport.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransportHealth {
    /// Connected, declared and consuming.
    Up,
    /// Requests are carried, and nothing may be stored now: it comes back by itself. What is wrong, as a sentence. A
    /// node whose outbox keeps what it publishes goes on.
    Degraded(String),
    /// Not now; it comes back by itself. What to do, as a sentence.
    Down(String),
    /// For good: the node should end with this sentence.
    Failed(String),
}

/// A transport operation failed.
#[derive(Debug)]
pub struct TransportError {
    kind: TransportErrorKind,
    source: Option<BoxError>,
}

/// The kind of an error, for callers that branch on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransportErrorKind {
    /// Nobody serves the subject. The message reached nobody.
    NoHandler,
    /// The broker is away. The message reached nobody.
    Unavailable,
    /// The connection broke after the message was written: it may have arrived.
    Disconnected,
    /// No answer in time: it may have arrived.
    TimedOut,
    /// The message is larger than the transport takes. It reached nobody.
    TooLarge,
    /// The configuration is wrong for good: credentials, versions, names, limits.
    Refused,
    /// The dead letter of an unreadable message was not stored, because the remaining room is reserved for handlers.
    NoRoom,
}

impl TransportError {
    /// An error of a kind, with the text or error behind it.
    pub fn new(kind: TransportErrorKind, source: impl Into<BoxError>) -> Self {
        Self { kind, source: Some(source.into()) }
    }
    /// The kind of the error, for callers that branch on it.
    pub fn kind(&self) -> TransportErrorKind {
        self.kind
    }
    /// Returns `true` if the message could not be encoded.
    pub(crate) fn is_unencodable(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.is::<crate::CodecError>())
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
            TransportErrorKind::TimedOut => "no answer in time",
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

/// The partition of a key. The same on every node and in every version: FNV-1a, modulo [`PARTITIONS`].
///
/// ```
/// assert_eq!(convoke_core::backend::transport::partition_of("order-17"), convoke_core::backend::transport::partition_of("order-17"));
/// assert!(convoke_core::backend::transport::partition_of("order-17") < convoke_core::backend::transport::PARTITIONS);
/// ```
pub fn partition_of(key: &str) -> u8 {
    let hash = key.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    u8::try_from(hash % u64::from(PARTITIONS)).expect("less than 64")
}
