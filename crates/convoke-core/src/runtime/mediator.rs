mod acting;
mod attempts;
mod budget;
mod call;
mod enqueue;
mod own_dead_letters;
mod publish;
mod viewer;

use std::{fmt, sync::Arc};

use bytes::Bytes;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    backend::{dead_letter::DeadLetters, forward::frame, transport::Response},
    message::{
        Command, Event, Invalid, Query,
        envelope::Envelope,
        error::{DeliveryError, SendError},
        outcome::Never,
    },
    runtime::{
        dispatch::{EndpointServer, Replayed},
        node::NodeInner,
        outgoing::MessageCause,
    },
};

use acting::Acting;
pub(crate) use budget::RetryBudget;
pub use call::{Call, Replied, Sending};
pub use enqueue::{Enqueue, Enqueued};
use own_dead_letters::OwnDeadLetters;
pub use publish::Publish;
pub(crate) use viewer::Viewer;

/// The time that a call may take when it wants more than a clock can tell.
const TIMEOUT_MAX: std::time::Duration = std::time::Duration::from_hours(24 * 365);

/// A handle to a running node that sends commands, runs queries and publishes events. Cloning it is cheap.
///
/// It has no type parameters, so you can store it in any struct. Get one from
/// [`Node::mediator`](crate::Node::mediator) or [`Context::mediator`](crate::Context::mediator).
///
/// ```no_run
/// # use convoke_core::{BoxError, Command, Event, Mediator};
/// # use std::time::Duration;
/// # async fn example(mediator: Mediator, place_order: impl Command, send_reminder: impl Command, sale_started: impl Event) -> Result<(), BoxError> {
/// let reply = mediator.send(place_order).timeout(Duration::from_secs(2)).await?;
/// mediator.enqueue(send_reminder).after(Duration::from_secs(3600)).await?;
/// mediator.publish(sale_started).await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "bus", alias = "client", alias = "dispatcher")]
pub struct Mediator {
    pub(crate) node: Arc<NodeInner>,
    within: Option<WithinHandler>,
    /// The headers that it adds to every message. A later one replaces an earlier one of the same name.
    headers: Option<Arc<[(String, String)]>>,
    acting: Acting,
}

/// The handler a mediator was handed to.
#[derive(Clone)]
struct WithinHandler {
    cause: MessageCause,
    deadline: Instant,
    replay: Option<Replayed>,
}

impl Mediator {
    pub(crate) fn of(node: Arc<NodeInner>) -> Self {
        Self { node, within: None, headers: None, acting: Acting::Unset }
    }

    pub(crate) fn within(
        node: Arc<NodeInner>,
        cause: MessageCause,
        deadline: Instant,
        replay: Option<Replayed>,
    ) -> Self {
        Self {
            node,
            within: Some(WithinHandler { cause, deadline, replay }),
            headers: None,
            acting: Acting::Unset,
        }
    }

    /// Returns a mediator that adds a header to every message.
    ///
    /// If it is the [tenant header](crate::App::tenant), the mediator also finds only that tenant's [jobs](Self::job),
    /// [dead letters](Self::dead_letters) and [live events](Self::live). An invalid header makes each call fail as `Invalid`.
    ///
    /// ```no_run
    /// # use convoke_core::{BoxError, Command, Mediator};
    /// # async fn example(mediator: Mediator, deposit: impl Command) -> Result<(), BoxError> {
    /// let acme = mediator.with_header("tenant", "acme");
    /// acme.send(deposit).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "for_tenant")]
    #[must_use]
    pub fn with_header(&self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let mut headers = self.headers();
        headers.push((name.into(), value.into()));
        Self { headers: Some(headers.into()), ..self.clone() }
    }

    /// Sends a command to one node that handles it, and waits for the outcome.
    ///
    /// An idempotent command is retried with the same key until its outcome is known or the deadline passes.
    /// Other commands are retried only if they definitely did not run, and only within the retry budget.
    #[doc(alias = "request", alias = "rpc")]
    pub fn send<C: Command>(&self, command: C) -> Call<'_, C> {
        Call::new(self, command, false)
    }

    /// Runs a query on this node if it has the handler, and otherwise on a node that does.
    pub fn query<Q: Query>(&self, query: Q) -> Call<'_, Q> {
        Call::new(self, query, true)
    }

    /// Publishes an event and waits until the broker has stored it.
    ///
    /// Delivery is at least once. Receiving nodes use their checkpoints to skip events that a handler has
    /// already finished.
    #[doc(alias = "broadcast", alias = "emit")]
    pub fn publish<E: Event>(&self, event: E) -> Publish<'_, E> {
        Publish::new(self, event)
    }

    /// Enqueues a command as a background job, and returns once it is stored.
    ///
    /// The job survives the loss of the caller and of any node. Faults are retried. The job is dead-lettered
    /// if it exhausts its retries, or if it is rejected, since no caller is waiting for the rejection.
    ///
    /// A command that is both sent and enqueued with one idempotency key runs once. If another payload has finished or was
    /// dead-lettered under the key, a call without a delay fails with [`SendError::KeyReused`] on a node that has the handler.
    /// Other calls are accepted, and can report a [duplicate](Enqueued::duplicate).
    #[doc(alias = "job", alias = "background job", alias = "queue")]
    pub fn enqueue<C: Command>(&self, command: C) -> Enqueue<'_, C> {
        Enqueue::new(self, command)
    }

    /// Cancels a delayed command, and every other delayed copy with its idempotency key.
    ///
    /// Without an edition, the other copies stay if the job has since been enqueued for another time.
    ///
    /// Returns `false` if the ID does not exist, or if the command or one of its copies is already due or has started.
    /// For a mediator with a tenant or a caller, the commands of others do not exist.
    ///
    /// # Errors
    /// Returns `Unavailable` or `TimedOut` if the broker does not respond within `request_timeout`.
    pub async fn cancel(&self, id: Uuid) -> Result<bool, SendError<Never>> {
        let deadline = self.deadline(Instant::now(), self.node.config.request_timeout);
        let viewer = self.viewer();
        let cancelled =
            tokio::time::timeout_at(deadline, self.node.cancel_delayed(id, &viewer, deadline)).await;
        Ok(cancelled.map_err(|_| DeliveryError::TimedOut)?.map_err(DeliveryError::from)?)
    }

    /// Sends many commands, up to 64 concurrently, and returns their outcomes in the same order.
    ///
    /// To receive the outcomes as a stream, use [`Mediator::send_stream`].
    #[doc(alias = "batch")]
    pub async fn send_all<C: Command>(&self, commands: impl IntoIterator<Item = C>) -> Vec<call::Sent<C>> {
        use futures_util::StreamExt;
        let calls = commands.into_iter().map(|command| self.send(command).into_future()).collect::<Vec<_>>();
        futures_util::stream::iter(calls).buffered(SEND_ALL_MAX).collect().await
    }

    /// Sends a stream of commands, and returns a stream of their outcomes in the same order.
    ///
    /// Up to `at_once` commands run concurrently, with a maximum of 1024. New commands are pulled only as you
    /// consume outcomes.
    pub fn send_stream<'a, C: Command>(
        &'a self,
        commands: impl futures_util::Stream<Item = C> + Send + 'a,
        at_once: usize,
    ) -> impl futures_util::Stream<Item = call::Sent<C>> + Send + 'a {
        use futures_util::StreamExt;
        commands.map(|command| self.send(command).into_future()).buffered(at_once.clamp(1, SEND_STREAM_MAX))
    }

    /// The ID of this node.
    pub fn node(&self) -> &str {
        &self.node.identity.node
    }

    /// The name of the service.
    pub fn service(&self) -> &str {
        &self.node.identity.service
    }

    /// Returns this node's payload limits, for code that decodes payloads on its behalf.
    pub fn limits(&self) -> crate::message::codec::Limits {
        self.node.config.limits
    }

    /// Waits until this node starts to shut down.
    ///
    /// Use it to end long-lived responses, such as event streams, because a graceful shutdown waits for them.
    pub async fn stopping(&self) {
        let _ = self.node.announced.subscribe().wait_for(|told| *told).await; // the sender lives in the node
    }

    /// Returns a handle for listing, replaying and dropping this namespace's dead letters, or `None` if the
    /// transport does not support that.
    ///
    /// A mediator with a tenant or a caller finds only their dead letters, so a page can be empty without being the last.
    pub fn dead_letters(&self) -> Option<Arc<dyn DeadLetters>> {
        let (all, viewer) = (self.node.transport.dead_letters()?, self.viewer());
        Some(if viewer.is_operator() { all } else { Arc::new(OwnDeadLetters { all, viewer }) })
    }

    /// Handles a request that a follower forwarded to this node. The receiving side of a
    /// [`Forwarder`](crate::backend::coordinator::Forwarder) calls it.
    ///
    /// See [`ForwardedRequests::handle`](crate::backend::coordinator::ForwardedRequests::handle).
    pub async fn handle_forwarded(&self, request: &[u8]) -> Bytes {
        match self.node.forwarded.get() {
            Some(forwarded) => forwarded.handle(request).await,
            None => {
                frame::answer(Response::Failed(DeliveryError::Unavailable("the node is starting".to_owned())))
            }
        }
    }

    /// The envelope of a message of this mediator.
    fn envelope(&self, headers: &[(String, String)], key: Option<String>) -> Result<Envelope, Invalid> {
        let mut envelope = Envelope::caused_by(self.cause(), headers)?;
        if self.may_name_caller() {
            self.name_caller(&mut envelope, headers)?;
        }
        let mut envelope = envelope.map_or_else(Envelope::first, |envelope| *envelope);
        envelope.set_key(key.map(|key| self.own_key(key)))?;
        Ok(envelope)
    }

    /// The headers that a new message starts with.
    #[inline]
    fn headers(&self) -> Vec<(String, String)> {
        self.headers.as_deref().map_or_else(Vec::new, <[_]>::to_vec)
    }

    /// The tenant that its messages have, or `None` if the app has no tenants.
    pub(crate) fn required_tenant(&self) -> Result<Option<String>, Invalid> {
        let caller = self.own_caller();
        let of_header = |header: &str| self.own_header(header).or_else(|| self.cause()?.headers.get(header));
        let tenant = match &caller {
            Some(caller) => self.tenant_of_caller(caller),
            None => self.node.required_tenant(of_header),
        };
        Ok(tenant?.map(str::to_owned))
    }

    /// The value that [`with_header`](Self::with_header) gave a header.
    fn own_header(&self, header: &str) -> Option<&str> {
        let found = self.headers.as_deref()?.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(header));
        found.map(|(_, value)| value.trim())
    }

    fn cause(&self) -> Option<&MessageCause> {
        self.within.as_ref().map(|within| &within.cause)
    }

    fn deadline(&self, now: Instant, timeout: std::time::Duration) -> Instant {
        let deadline = now.checked_add(timeout).unwrap_or(now + TIMEOUT_MAX);
        self.outer_deadline().map_or(deadline, |outer| deadline.min(outer))
    }

    /// The deadline of the handler this mediator was handed to.
    fn outer_deadline(&self) -> Option<Instant> {
        self.within.as_ref().map(|within| within.deadline)
    }

    /// The handler for a nested call that no other node took because this one is stopping.
    fn draining_server(&self, name: &str) -> Option<EndpointServer> {
        self.within.as_ref().and_then(|_| self.node.draining_server(name))
    }

    fn replay(&self) -> Option<Replayed> {
        self.within.as_ref()?.replay
    }
}

/// Commands of one `send_all` that are on their way at once.
const SEND_ALL_MAX: usize = 64;

/// Commands of one `send_stream` that may be on their way at once.
const SEND_STREAM_MAX: usize = 1024;

impl fmt::Debug for Mediator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mediator").field("node", &self.node()).finish_non_exhaustive()
    }
}
