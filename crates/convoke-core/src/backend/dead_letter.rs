//! Dead letters: messages that could not be handled, and the API to list, replay and drop them.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::{
    BoxFuture,
    backend::transport::{Incoming, Subscription, TransportError, TransportErrorKind},
};

/// A message that could not be handled, with the details of its failure.
#[doc(alias = "DLQ", alias = "poison message")]
#[derive(Debug, Clone)]
pub struct DeadLetter {
    /// The message.
    pub message: Incoming,
    /// The handler that failed, such as `Orders::on_placed`. Empty if no handler ran, for example because the
    /// message could not be decoded.
    pub handler: String,
    /// The node on which the message failed.
    pub node: String,
    /// The subscription that received the message. A replay goes to the same subscription.
    pub subscription: Subscription,
    /// The error and its causes.
    pub errors: Vec<String>,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The number of earlier replays of this message.
    pub replays: u32,
    /// True if later messages with the same key are parked until this dead letter is replayed or dropped.
    pub holds: bool,
}

impl Subscription {
    /// The subscription as one word, of a node.
    pub(crate) fn target(&self, node: &str) -> String {
        match self {
            Self::Group(group) => format!("group.{group}"),
            Self::Jobs => "jobs.all".to_owned(),
            Self::Node | Self::View => format!("node.{node}"),
        }
    }
}

impl DeadLetter {
    /// Returns the target of a replay in its wire form: `node.<node>`, `group.<group>` or `jobs.all`.
    pub fn target(&self) -> String {
        self.subscription.target(&self.node)
    }

    /// Returns an ID for the failure. It is equal for dead letters with the same message, target, handler and
    /// replay number.
    pub fn identity(&self) -> String {
        format!("{}-{}-{}-{}", self.message.envelope.id(), self.target(), self.handler, self.replays)
    }

    /// Returns `true` if no handler could read the message. Such dead letters may fill only half of the store.
    ///
    /// A replay never counts, because its dead letter was already stored once. An enqueued command that no node settled
    /// does count, because it is indistinguishable from an unreadable command that was nacked for lack of room.
    pub fn is_unreadable(&self) -> bool {
        let undelivered = self.attempts <= 1 || self.subscription == Subscription::Jobs;
        self.handler.is_empty() && self.replays == 0 && undelivered
    }

    /// Returns the dead letter as it is replayed on another node. `None` if it has no other node to go to: it belongs to
    /// this one, to a group or to an enqueued command.
    pub fn moved_to(&self, node: &str) -> Option<Self> {
        (self.subscription == Subscription::Node && self.node != node).then(|| {
            // The other node's checkpoint and parked keys say nothing about this failure.
            let message = Incoming { position: None, ..self.message.clone() };
            Self { message, node: node.to_owned(), holds: false, ..self.clone() }
        })
    }
}

/// The metadata of a replayed dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replay {
    /// The handler to run. If it is empty, the replay goes to all handlers of the message that have not
    /// handled it yet.
    pub handler: String,
    /// 1 for the first replay of a message.
    pub number: u32,
    /// How long to remember that the replay was handled. This equals the retention of dead letters.
    pub keep: Duration,
    /// True if the dead letter was blocking its key.
    pub holds: bool,
    /// True if the dead letter was dropped. The message is not handled, and the messages parked behind it are
    /// released.
    pub skip: bool,
}

/// The result of [`DeadLetters::replay_on`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplayOutcome {
    /// The replay is on its way to a running node, and the dead letter is removed.
    Sent,
    /// No running node can take the replay. It waits for one, and the dead letter stays until then.
    Waiting,
    /// There is no dead letter with this number.
    NotFound,
}

/// A dead letter with its storage metadata.
#[derive(Debug, Clone)]
pub struct StoredDeadLetter {
    /// The dead letter's number in its store. Later dead letters have higher numbers.
    pub number: u64,
    /// When the dead letter was stored.
    pub dead_lettered_at: SystemTime,
    /// The service whose handler failed.
    pub service: String,
    /// The dead letter itself.
    pub letter: DeadLetter,
}

/// A filter for dead letters. An empty filter matches all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterFilter {
    /// Matches only this service.
    pub service: Option<String>,
    /// Matches only this wire name.
    pub name: Option<String>,
    /// Matches only this handler, such as `Orders::on_placed`.
    pub handler: Option<String>,
    /// Matches only this node.
    pub node: Option<String>,
    /// Matches only dead letters that are at least this old.
    pub older_than: Option<Duration>,
    /// Matches only dead letters that are at most this old.
    pub younger_than: Option<Duration>,
}

impl DeadLetterFilter {
    /// Creates a filter that matches all dead letters.
    pub fn all() -> Self {
        Self::default()
    }
    /// Sets [`service`](Self::service).
    #[must_use]
    pub fn service(mut self, service: impl Into<String>) -> Self {
        self.service = Some(service.into());
        self
    }
    /// Sets [`name`](Self::name).
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }
    /// Sets [`handler`](Self::handler).
    #[must_use]
    pub fn handler(mut self, handler: impl Into<String>) -> Self {
        self.handler = Some(handler.into());
        self
    }
    /// Sets [`node`](Self::node).
    #[must_use]
    pub fn node(mut self, node: impl Into<String>) -> Self {
        self.node = Some(node.into());
        self
    }
    /// Sets [`older_than`](Self::older_than).
    #[must_use]
    pub fn older_than(mut self, age: Duration) -> Self {
        self.older_than = Some(age);
        self
    }
    /// Sets [`younger_than`](Self::younger_than).
    #[must_use]
    pub fn younger_than(mut self, age: Duration) -> Self {
        self.younger_than = Some(age);
        self
    }

    /// Returns `true` if the dead letter matches this filter.
    pub fn matches(&self, letter: &StoredDeadLetter) -> bool {
        let same = |wanted: &Option<String>, value: &str| wanted.as_deref().is_none_or(|text| text == value);
        let age = SystemTime::now().duration_since(letter.dead_lettered_at).unwrap_or_default();
        same(&self.service, &letter.service)
            && same(&self.name, &letter.letter.message.name)
            && same(&self.handler, &letter.letter.handler)
            && same(&self.node, &letter.letter.node)
            && self.older_than.is_none_or(|least| age >= least)
            && self.younger_than.is_none_or(|most| age <= most)
    }
}

/// A page of dead letters, oldest first.
#[derive(Debug, Clone, Default)]
pub struct DeadLetterPage {
    /// The dead letters. A slow scan may return fewer than requested, so use [`next`](Self::next) to detect
    /// the end.
    pub letters: Vec<StoredDeadLetter>,
    /// The value to pass as `after` for the next page, or `None` on the last page.
    pub next: Option<u64>,
}

/// Lists, replays and drops the dead letters of a namespace.
///
/// # Contract
/// - A replay goes only to the handler that failed. It runs on the node that failed, on one node of the
///   group, or on one node that handles the command. If no such node is running, the replay waits.
/// - A dead letter is removed once its replay is stored for a running node. If none is running, the dead
///   letter stays until a node has taken the replay.
/// - If a dead letter is replayed twice, after a crash or by two callers, the handler still completes only
///   once. If the replay fails, it creates a new dead letter whose `replays` is one higher.
/// - If a dead letter that blocks a key is evicted, the key is released as if the dead letter had been
///   dropped.
#[doc(alias = "DLQ", alias = "dead letter queue")]
pub trait DeadLetters: Send + Sync {
    /// Lists up to `limit` dead letters with numbers greater than `after`. Start with 0. A page has at most
    /// 1,000.
    fn list<'a>(
        &'a self,
        filter: &'a DeadLetterFilter,
        after: u64,
        limit: usize,
        by: Instant,
    ) -> BoxFuture<'a, Result<DeadLetterPage, TransportError>>;
    /// Returns one complete dead letter, or `None` if the number does not exist.
    fn show(
        &self,
        number: u64,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<StoredDeadLetter>, TransportError>>;
    /// Sends the message back to the handler that failed. Returns `false` if there is no dead letter with this number.
    fn replay(&self, number: u64, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>>;
    /// Replays a dead letter as [`replay`](Self::replay) does, and returns whether a node is there to take it.
    ///
    /// With `node`, the dead letter of a per-node handler goes to that node instead of the one that failed. Use it if
    /// that node is gone for good. The handler runs even if `node` has handled the event itself. Dead letters of groups
    /// and enqueued commands belong to no node, and ignore `node`.
    ///
    /// # Errors
    /// [`TransportErrorKind::Refused`] if `node` is not a running node of the service with per-node handlers. The dead
    /// letter stays.
    fn replay_on<'a>(
        &'a self,
        number: u64,
        node: Option<&'a str>,
        by: Instant,
    ) -> BoxFuture<'a, Result<ReplayOutcome, TransportError>> {
        Box::pin(async move {
            if node.is_some() {
                let text = "this transport cannot replay a dead letter on another node";
                return Err(TransportError::new(TransportErrorKind::Refused, text));
            }
            Ok(if self.replay(number, by).await? { ReplayOutcome::Sent } else { ReplayOutcome::NotFound })
        })
    }
    /// Deletes a dead letter permanently. Returns `false` if the number does not exist.
    fn discard(&self, number: u64, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>>;
    /// Returns how full the store is, or `None` if it never evicts a dead letter.
    #[doc(hidden)]
    fn usage(&self, by: Instant) -> BoxFuture<'_, Result<Option<DeadLetterUsage>, TransportError>> {
        let _ = by;
        Box::pin(std::future::ready(Ok(None)))
    }
}

/// How full a store of dead letters is. It evicts the oldest beyond `max`.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct DeadLetterUsage {
    /// What the dead letters take.
    pub used: u64,
    /// What they may take.
    pub max: u64,
    /// True if both count bytes, and false if they count dead letters.
    pub in_bytes: bool,
}

/// The maximum number of dead letters on one page.
pub const DEAD_LETTER_PAGE_MAX: usize = 1000;
