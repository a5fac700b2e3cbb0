pub(crate) mod caller;
pub mod codec;
pub(crate) mod denied;
pub(crate) mod envelope;
pub(crate) mod error;
pub mod error_texts;
pub(crate) mod outcome;
pub(crate) mod payload;
pub(crate) mod problem;
pub(crate) mod schema;
pub(crate) mod start_error;
#[cfg(feature = "garde")]
pub(crate) mod validate;

use std::borrow::Cow;

use serde::{Serialize, de::DeserializeOwned};

use crate::message::{codec::Codec, outcome::Never};

/// A command, query or event. Implement it by deriving `Command`, `Query` or `Event`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a message",
    label = "not a command, a query or an event",
    note = "add `#[derive(Command)]`, `#[derive(Query)]` or `#[derive(Event)]` to `{Self}`",
    note = "in a handler, the message comes first, and extractors such as `State` follow it"
)]
pub trait Message: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    /// The stable wire name, such as `orders.place.v1`.
    const NAME: &'static str;
    /// Whether the message runs once per idempotency key across all nodes. Only commands can be idempotent.
    const IDEMPOTENT: bool = false;
    /// The wire format.
    const CODEC: Codec = Codec::MessagePack;
    /// The kind of the message.
    type Kind: Kind;
    /// The reply of the handler. `()` for an event.
    type Reply: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// The handler's rejection type. [`Never`] for an event.
    type Error: std::error::Error + Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Returns the ordering key. Events with equal keys are handled in order. Commands have no ordering
    /// guarantee.
    #[doc(alias = "partition key", alias = "ordering key")]
    fn key(&self) -> Option<Cow<'_, str>> {
        None
    }

    /// Validates the message before it is claimed or handled.
    ///
    /// # Errors
    /// Returns each violation with the path of its field.
    fn validate(&self) -> Result<(), Invalid> {
        Ok(())
    }
}

/// The kind of a message, as a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MessageKind {
    /// A request to change state.
    Command,
    /// A request to read state.
    Query,
    /// A notification that something happened.
    Event,
}

impl MessageKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Command, Self::Query, Self::Event];

    /// Returns the name of this variant in lower case.
    pub fn word(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Query => "query",
            Self::Event => "event",
        }
    }
}

/// The kind of a message, as a type. This trait is sealed.
pub trait Kind: sealed::Sealed + 'static {
    /// The kind as a value.
    const KIND: MessageKind;
}

/// Marker types for the message kinds.
pub mod kind {
    /// A request to change state.
    #[derive(Debug)]
    pub enum Command {}
    /// A request to read state.
    #[derive(Debug)]
    pub enum Query {}
    /// A notification that something happened.
    #[derive(Debug)]
    pub enum Event {}
    /// A command that only a schedule can send.
    #[derive(Debug)]
    pub enum Tick {}
}

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::kind::Command {}
    impl Sealed for super::kind::Query {}
    impl Sealed for super::kind::Event {}
    impl Sealed for super::kind::Tick {}
}

impl Kind for kind::Command {
    const KIND: MessageKind = MessageKind::Command;
}
impl Kind for kind::Query {
    const KIND: MessageKind = MessageKind::Query;
}
impl Kind for kind::Event {
    const KIND: MessageKind = MessageKind::Event;
}
impl Kind for kind::Tick {
    const KIND: MessageKind = MessageKind::Command;
}

/// A request to change state. One of the nodes that have a handler for it handles it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a command",
    label = "expected a command",
    note = "`send` takes a `#[derive(Command)]` type, `query` a `#[derive(Query)]` type, `publish` a `#[derive(Event)]` type"
)]
pub trait Command: Message {}
#[diagnostic::do_not_recommend]
impl<M: Message<Kind = kind::Command>> Command for M {}

/// A command that runs once per idempotency key. Derive it with `#[command(.., idempotent)]`.
#[doc(alias = "deduplication", alias = "exactly once")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not idempotent",
    label = "a step may be sent again, so its command must run once per key",
    note = "add `idempotent` to `#[command(..)]` of `{Self}`"
)]
pub trait Idempotent: Command {}

/// A request to read state. Any node that has a handler for it can reply.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a query",
    label = "expected a query",
    note = "`send` takes a `#[derive(Command)]` type, `query` a `#[derive(Query)]` type, `publish` a `#[derive(Event)]` type"
)]
pub trait Query: Message {}
#[diagnostic::do_not_recommend]
impl<M: Message<Kind = kind::Query>> Query for M {}

/// A notification that something happened. It can have any number of handlers, and has no reply.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an event",
    label = "expected an event",
    note = "`send` takes a `#[derive(Command)]` type, `query` a `#[derive(Query)]` type, `publish` a `#[derive(Event)]` type"
)]
pub trait Event: Message<Reply = (), Error = Never> {}
#[diagnostic::do_not_recommend]
impl<M: Message<Kind = kind::Event, Reply = (), Error = Never>> Event for M {}

/// The kinds that take an option of `#[handler]`. Checked by generated code.
pub mod accepts {
    use super::{Kind, Message, kind};

    /// Events alone take `group`.
    #[diagnostic::on_unimplemented(
        message = "`group` is for events, and `{Self}` is not an event",
        label = "remove `group`: a command or a query is always handled by one node"
    )]
    pub trait Group {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind = kind::Event>> Group for M {}

    /// Events alone take `view`.
    #[diagnostic::on_unimplemented(
        message = "`view` is for events, and `{Self}` is not an event",
        label = "remove `view`: only events are stored, so only events can be replayed"
    )]
    pub trait View {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind = kind::Event>> View for M {}

    /// Events alone take `projection`.
    #[diagnostic::on_unimplemented(
        message = "`projection` is for events, and `{Self}` is not an event",
        label = "remove `projection`: a query names its projection with `reads = \"..\"`"
    )]
    pub trait Projection {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind = kind::Event>> Projection for M {}

    /// Events alone take `every_node`.
    #[diagnostic::on_unimplemented(
        message = "`every_node` is for events, and `{Self}` is not an event",
        label = "remove `every_node`: a command or a query is always handled by one node"
    )]
    pub trait EveryNode {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind = kind::Event>> EveryNode for M {}

    /// Commands alone take `unordered` and `reuses_events`.
    #[diagnostic::on_unimplemented(
        message = "`unordered` and `reuses_events` are for commands, and `{Self}` is not a command",
        label = "remove this option"
    )]
    pub trait CommandOption {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind = kind::Command>> CommandOption for M {}

    /// Queries alone take `fresh` and `reads`.
    #[diagnostic::on_unimplemented(
        message = "`fresh` and `reads` are for queries, and `{Self}` is not a query",
        label = "remove this option: only a query waits for a read model"
    )]
    pub trait Reads {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind = kind::Query>> Reads for M {}

    /// Commands and queries take `leader`.
    #[diagnostic::on_unimplemented(
        message = "`leader` is for commands and queries, and `{Self}` is an event",
        label = "remove `leader`: use `group = \"..\"` to have one node handle an event"
    )]
    pub trait Leader {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind: Request>> Leader for M {}

    /// The kinds that are answered.
    pub trait Request: Kind {}
    impl Request for kind::Command {}
    impl Request for kind::Query {}
    impl Request for kind::Tick {}

    /// Ticks alone take `every` and `cron`.
    #[diagnostic::on_unimplemented(
        message = "a scheduled handler takes a `Tick`, not `{Self}`",
        label = "write `async fn ..(tick: Tick, ..) -> Handled`, or remove the schedule"
    )]
    pub trait Schedule {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind = kind::Tick>> Schedule for M {}

    /// All but ticks do without a schedule.
    #[diagnostic::on_unimplemented(
        message = "this handler has no schedule",
        label = "add a schedule: `#[handler(every = \"1d\", at = \"00:10\")]`"
    )]
    pub trait NoSchedule {}
    #[diagnostic::do_not_recommend]
    impl<M: Message<Kind: Sent>> NoSchedule for M {}

    /// The kinds that somebody sends or publishes.
    pub trait Sent: Kind {}
    impl Sent for kind::Command {}
    impl Sent for kind::Query {}
    impl Sent for kind::Event {}

    /// Compiles for events alone.
    pub const fn group<M: Group>() {}
    /// Compiles for events alone.
    pub const fn view<M: View>() {}
    /// Compiles for events alone.
    pub const fn projection<M: Projection>() {}
    /// Compiles for events alone.
    pub const fn every_node<M: EveryNode>() {}
    /// Compiles for commands alone.
    pub const fn command<M: CommandOption>() {}
    /// Compiles for queries alone.
    pub const fn reads<M: Reads>() {}
    /// Compiles for commands and queries alone.
    pub const fn leader<M: Leader>() {}
    /// Compiles for ticks alone.
    pub const fn schedule<M: Schedule>() {}
    /// Compiles for all but ticks.
    pub const fn no_schedule<M: NoSchedule>() {}
}

/// A validation error that lists each violation with the path of its field.
#[doc(alias = "validation")]
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[error("invalid message: {}", .violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
pub struct Invalid {
    /// The violations, at most [`Invalid::VIOLATIONS_MAX`] of them.
    pub violations: Vec<Violation>,
}

/// A validation failure in one field.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Violation {
    /// Path of the field, such as `items[0].quantity`. Empty for the whole message.
    pub field: String,
    /// A description of the problem.
    pub message: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.field.is_empty() {
            f.write_str(&self.message)
        } else {
            write!(f, "{}: {}", self.field, self.message)
        }
    }
}

impl Invalid {
    /// The maximum number of violations that are reported.
    pub const VIOLATIONS_MAX: usize = 32;

    /// Creates an error with one violation.
    ///
    /// ```
    /// let invalid = convoke_core::Invalid::field("items", "must not be empty");
    /// assert_eq!(invalid.to_string(), "invalid message: items: must not be empty");
    /// ```
    pub fn field(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self::default().and(field, message)
    }

    /// Adds a violation, unless there are already [`Invalid::VIOLATIONS_MAX`] of them.
    #[must_use]
    pub fn and(mut self, field: impl Into<String>, message: impl Into<String>) -> Self {
        if self.violations.len() < Self::VIOLATIONS_MAX {
            self.violations.push(Violation { field: field.into(), message: message.into() });
        }
        self
    }
}
