pub mod behavior;
pub(crate) mod behaviors;
pub(crate) mod catalog;
pub(crate) mod contracts;
pub mod description;
pub(crate) mod extract;
pub(crate) mod intent;
pub(crate) mod limits;
pub(crate) mod read_options;
pub(crate) mod registry;
pub(crate) mod state;
pub(crate) mod tower_bridge;

use std::{panic::Location, sync::Arc, time::Duration};

use crate::{
    handler::{registry::Registry, state::Wiring},
    message::{Message, outcome::Outcome},
    runtime::context::Context,
    schedule::Schedule,
};

/// A handler for commands, queries or events of type `M`. The `#[handler]` attribute implements it for you.
///
/// In a manual implementation, leave `Slot` as [`Sole`]. Generated code uses [`Slot`]`<M, Self, N>` instead.
/// For a command or query that resolves to [`Sole`], so a second handler method does not compile. For an
/// event, each method gets a distinct type.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not handle `{M}`",
    label = "no handler for `{M}`",
    note = "write `#[handlers] impl {Self} {{ #[handler] async fn ..(&self, message: {M}) -> Outcome<{M}> }}`"
)]
pub trait Handler<M: Message, Slot = Sole>: Send + Sync + 'static {
    /// Handles one message.
    fn handle(&self, message: M, cx: &Context) -> impl Future<Output = Outcome<M>> + Send;

    /// Checks that the message's caller may have its stored reply. Generated code asks each extractor.
    #[doc(hidden)]
    fn check_replay(
        &self,
        _: &Context,
    ) -> impl Future<Output = Result<(), crate::message::outcome::Fault>> + Send {
        async { Ok(()) }
    }
}

/// The only handler of a message in a service.
#[derive(Debug)]
pub enum Sole {}

/// The `N`th method of a service; any number of them may take one event.
#[derive(Debug)]
pub enum Nth<const N: usize> {}

/// Whether the service `Owner` may have several methods for this message. Derived with [`Message`].
///
/// `Owner` is not used; it is what makes coherence look through the projection. In the crate of the service
/// `OrderPlaced: SlotOf<Orders>` names a local type, so no other crate can implement it, and the compiler may
/// tell `Nth<0>` from `Nth<1>` even when message and kinds are foreign. Without it, all slots count as overlapping.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a message",
    label = "not a command, a query or an event",
    note = "add `#[derive(Command)]`, `#[derive(Query)]` or `#[derive(Event)]` to `{Self}`"
)]
pub trait SlotOf<Owner: ?Sized> {
    /// The slot of method number `METHOD`.
    type Slot<const METHOD: usize>: 'static;
}

/// The slot of the `N`th method of `Owner` when it takes an `M`.
pub type Slot<M, Owner, const N: usize> = <M as SlotOf<Owner>>::Slot<N>;

/// A type with a `#[handlers] impl` block.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no handlers",
    label = "this service has no `#[handlers]` block",
    note = "write `#[handlers] impl {Self} {{ .. }}` with one `#[handler]` on each method that takes a message"
)]
pub trait Handlers: Send + Sync + Sized + 'static {
    /// Adds one entry per `#[handler]` method.
    fn register(self: Arc<Self>, registry: &mut Registry);
}

/// A service that is constructed from the app's state. Implement it with `#[derive(Service)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a service",
    note = "add `#[derive(Service)]` to `{Self}`, or build it yourself and pass it to `App::service`"
)]
pub trait Service: Handlers {
    /// Clones each field from the state. Returns `None` if a value is missing, which `wiring` then reports.
    fn from_state(wiring: &mut Wiring<'_>) -> Option<Self>;
}

/// The name, options and source location of a handler.
#[derive(Debug, Clone, Copy)]
pub struct HandlerSpec {
    /// The service's type name. Empty for a free function.
    pub service: &'static str,
    /// Name of the method or function.
    pub method: &'static str,
    /// The options in `#[handler(..)]`.
    pub options: Options,
    /// The handler's source location.
    pub at: &'static Location<'static>,
}

impl HandlerSpec {
    /// Creates the specification of a handler that is implemented without the macro.
    ///
    /// ```
    /// # use convoke_core::wiring::{HandlerSpec, Options};
    /// let spec = HandlerSpec::new("Orders", "place", Options::DEFAULT);
    /// assert_eq!(spec.title(), "Orders::place");
    /// ```
    #[track_caller]
    pub const fn new(service: &'static str, method: &'static str, options: Options) -> Self {
        Self { service, method, options, at: Location::caller() }
    }

    /// Returns the name used in logs, checkpoints and dead letters, such as `Orders::place`, or `cancel` for
    /// a free function.
    pub fn title(&self) -> String {
        if self.service.is_empty() {
            self.method.to_owned()
        } else {
            format!("{}::{}", self.service, self.method)
        }
    }
}

/// The options of one `#[handler]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// For events: the consumer group. One node of the group handles each event, instead of every node.
    #[doc(alias = "consumer group")]
    pub group: Option<&'static str>,
    /// For events: marks an in-memory projection, which is replayed from the beginning of the stream at every
    /// start. It cannot publish or send.
    #[doc(alias = "projection", alias = "read model")]
    pub view: bool,
    /// For commands and queries: only the leader runs the handler.
    pub leader: Option<Leader>,
    /// The maximum duration of one attempt. The caller's deadline can shorten it. Default: the app's
    /// `handler_timeout`.
    pub timeout: Option<Duration>,
    /// The maximum number of concurrent executions on one node. Default: the app's `concurrency`.
    pub concurrency: Option<usize>,
    /// For idempotent commands: the policy if the store is unavailable. Default: [`OnStoreError::Refuse`].
    pub on_store_error: OnStoreError,
    /// For events and enqueued commands: the number of failed attempts before the message is dead-lettered.
    /// Default: the configuration's `attempts_max`.
    pub attempts: Option<u32>,
    /// The delay after the first failed attempt. It doubles after each attempt. Default: the configuration's
    /// `backoff`.
    pub backoff: Option<Duration>,
    /// The policy for later messages with the same key as a dead letter. Default: [`OnDead::GoOn`].
    pub on_dead: OnDead,
    /// For ticks: the handler's schedule.
    pub schedule: Option<Schedule>,
}

impl Options {
    /// The options of a plain `#[handler]`.
    pub const DEFAULT: Self = Self {
        group: None,
        view: false,
        leader: None,
        timeout: None,
        concurrency: None,
        on_store_error: OnStoreError::Refuse,
        attempts: None,
        backoff: None,
        on_dead: OnDead::GoOn,
        schedule: None,
    };
}

/// How a follower treats a request for a leader-only handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leader {
    /// Forwards the request to the leader.
    Forward,
    /// Returns an error with the leader's address.
    Reject,
}

/// The policy for an idempotent command if its store is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnStoreError {
    /// The caller gets `Unavailable`, and the handler does not run.
    Refuse,
    /// The handler runs without a claim, so a duplicate may run again.
    Proceed,
}

/// The policy for later messages with the same key as a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDead {
    /// Later messages are handled as usual.
    GoOn,
    /// Up to [`PARKED_MAX`](crate::backend::transport::PARKED_MAX) later messages are parked. They are handled in order after the
    /// dead letter is replayed or dropped. Each keyed message costs an extra broker lookup.
    Park,
}
