//! Messages that no handler could handle: what is kept of them, and how they come back.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::{BoxFuture, Incoming, Subscription, TransportError, TransportErrorKind};

/// A message that no handler could handle.
#[derive(Debug, Clone)]
pub struct DeadLetter {
    /// The message.
    pub message: Incoming,
    /// The handler that gave up, such as `Orders::on_placed`; empty when none did, as for a message
    /// that could not be decoded.
    pub handler: String,
    /// The node it ran on.
    pub node: String,
    /// The subscription that was to handle the message, and is again when it is replayed.
    pub subscription: Subscription,
    /// The error and what caused it.
    pub errors: Vec<String>,
    /// The number of times that the message ran and faulted.
    pub attempts: u32,
    /// The number of times that the letter was replayed before.
    pub replays: u32,
    /// True if later messages of its key are parked behind it, until it is replayed or dropped.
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
    /// Whom a replay goes to, as one word of the letter's wire form: `node.<node>`, `group.<group>` or `jobs.all`.
    pub fn target(&self) -> String {
        self.subscription.target(&self.node)
    }

    /// Equal for letters that tell of the same failure: a message, who was to handle it, and which of its replays.
    pub fn identity(&self) -> String {
        format!("{}-{}-{}-{}", self.message.envelope.id(), self.target(), self.handler, self.replays)
    }

    /// Returns `true` if no handler could read the message. Such dead letters may fill only half of the store.
    ///
    /// A replay never counts, because its dead letter was already stored once. An enqueued command that no node settled
    /// does count: an unreadable command that was nacked for lack of room cannot be told from it.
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

/// The facts that a replayed dead letter carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replay {
    /// The handler it is for; empty for all of its name that have not handled it.
    pub handler: String,
    /// 1 for the first replay of a message.
    pub number: u32,
    /// The time for which it is to be remembered that it was handled: a letter lives so long.
    pub keep: Duration,
    /// True if its letter held its key.
    pub holds: bool,
    /// True if the letter was dropped: it is not handled, and lets go what is parked behind it.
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

/// A dead letter where it lies.
#[derive(Debug, Clone)]
pub struct StoredDeadLetter {
    /// Names it in its store; later ones are higher.
    pub number: u64,
    /// The time at which the letter was stored.
    pub dead_lettered_at: SystemTime,
    /// The service whose handler gave up.
    pub service: String,
    /// The dead letter itself.
    pub letter: DeadLetter,
}

/// A filter for dead letters. Nothing set: all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterFilter {
    /// Of this service.
    pub service: Option<String>,
    /// Of this wire name.
    pub name: Option<String>,
    /// Of this handler, such as `Orders::on_placed`.
    pub handler: Option<String>,
    /// Of this node.
    pub node: Option<String>,
    /// DeadLettered at least so long ago.
    pub older_than: Option<Duration>,
    /// DeadLettered at most so long ago.
    pub younger_than: Option<Duration>,
}

impl DeadLetterFilter {
    /// All letters.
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

    /// Returns `true` if a letter is one of these.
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

/// Some of the letters, oldest first.
#[derive(Debug, Clone, Default)]
pub struct DeadLetterPage {
    /// At most as many as were asked for, and fewer when the look took long: [`next`](Self::next) tells the end.
    pub letters: Vec<StoredDeadLetter>,
    /// The number to ask for next, as `after`. `None`: there are no more.
    pub next: Option<u64>,
}

/// The dead letters of a namespace: to look at, to replay, to drop.
///
/// # Contract
/// - A replay goes to the handler that gave up, and to nobody else: on the node that failed, to one node of the
///   group, to one node of the service whose command it was. It waits for a node that is away.
/// - A dead letter is removed once its replay is stored for a running node. If none is running, the dead letter stays
///   until a node has taken the replay.
/// - If a dead letter is replayed twice, after a crash or by two callers, the handler still completes only one run. A
///   replay that fails again creates a new dead letter, whose `replays` is one higher.
/// - If a dead letter that holds a key is evicted, the key is released as if the dead letter had been dropped.
pub trait DeadLetters: Send + Sync {
    /// Letters behind the number `after`, at most `limit` of them, of at most 1,000. Start with 0.
    fn list<'a>(
        &'a self,
        filter: &'a DeadLetterFilter,
        after: u64,
        limit: usize,
        by: Instant,
    ) -> BoxFuture<'a, Result<DeadLetterPage, TransportError>>;
    /// Shows one letter with everything in it. `None`: there is none of this number.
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
    /// Takes a letter away for good. `false`: there is none of this number.
    fn discard(&self, number: u64, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>>;
}

/// The most letters on one page.
pub const DEAD_LETTER_PAGE_MAX: usize = 1000;
