//! A request on its way: which node, how often, how long.
use std::{
    borrow::Cow,
    future::poll_fn,
    mem,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::FutureExt;
use opentelemetry::context::FutureExt as _;
use tokio::time::{Instant, timeout_at};
use tracing::{Instrument as _, debug};
use uuid::Uuid;

use super::attempts::{any_ran, response, until_retry};
use crate::{
    BoxFuture,
    backend::{
        trace::MessageSpan,
        transport::{Incoming, Outgoing, Response, Serve},
    },
    base::{backoff::Backoff, telemetry::metrics_enabled},
    message::{
        Invalid, Message,
        envelope::Envelope,
        error::{DeliveryError, Executed, SendError},
    },
    runtime::{
        claim::reply_margin,
        dispatch::{Direct, LocalCall, outcome},
        mediator::Mediator,
        metrics::outcome_of_call,
        node::NodeInner,
    },
};

pub(crate) use crate::runtime::dispatch::Sent;

/// Pauses before repeats: the first ones bridge a rolling restart.
const REPEAT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(30), Duration::from_millis(500));
/// The most repeats after `NoHandler` or `Overloaded`, unless an earlier attempt may have run.
const REPEATS_MAX: u32 = 3;

/// A command or query that is sent when you await it.
#[must_use = "nothing is sent until it is awaited"]
#[derive(Debug)]
pub struct Call<'a, M> {
    mediator: &'a Mediator,
    message: M,
    timeout: Duration,
    key: Option<String>,
    headers: Cow<'a, [(String, String)]>,
    local: bool,
}

/// A result with its metadata. See [`Call::detailed`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replied<T> {
    /// The reply or the error.
    pub value: T,
    /// True if this is the stored result of an earlier request with the same key. A call's own retry of a
    /// slow command does not count.
    pub replayed: bool,
}

impl<'a, M: Message> Call<'a, M> {
    pub(super) fn new(mediator: &'a Mediator, message: M, local: bool) -> Self {
        let timeout = mediator.node.config.request_timeout;
        let headers = Cow::Borrowed(mediator.headers.as_deref().unwrap_or_default());
        Self { mediator, message, timeout, key: None, headers, local }
    }

    /// Sets how long to wait for the outcome, which also limits the handler's deadline. Default: the
    /// configuration's `request_timeout`.
    ///
    /// Inside a handler, the call never outlives that handler's deadline.
    #[doc(alias = "deadline")]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the idempotency key: 1 to 255 visible ASCII characters. Use the same key when you retry.
    ///
    /// By default the key is the message's ID, so only this call's automatic retries are deduplicated.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Adds a header, which handlers read with `cx.header(name)`.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.to_mut().push((name.into(), value.into()));
        self
    }

    /// Prefers this node if it has the handler. This is the default for queries.
    pub fn local(mut self) -> Self {
        self.local = true;
        self
    }

    /// Load-balances the request through the queue group, even if this node has the handler. This is the
    /// default for commands.
    pub fn remote(mut self) -> Self {
        self.local = false;
        self
    }

    /// Sends the request, and also reports whether the result was stored by an earlier request.
    #[expect(clippy::type_complexity, reason = "a reply or a refusal, each with what is known about it")]
    pub fn detailed(self) -> BoxFuture<'a, Result<Replied<M::Reply>, Replied<SendError<M::Error>>>> {
        self.detailed_with_id(None)
    }

    /// Like [`detailed`](Self::detailed), for a message whose ID the sender must know.
    #[doc(hidden)]
    #[expect(clippy::type_complexity, reason = "a reply or a refusal, each with what is known about it")]
    pub fn detailed_with_id(
        self,
        id: Option<Uuid>,
    ) -> BoxFuture<'a, Result<Replied<M::Reply>, Replied<SendError<M::Error>>>> {
        Box::pin(async move {
            let (outcome, replayed) = self.run(id).await;
            match outcome {
                Ok(value) => Ok(Replied { value, replayed }),
                Err(value) => Err(Replied { value, replayed }),
            }
        })
    }

    fn begin(self) -> StartedCall<'a, M> {
        if let Some((direct, asked)) = self.local_call() {
            return StartedCall::Local(direct(asked, self.message));
        }
        StartedCall::Remote(Box::pin(self.send(false, None).map(|(sent, _replayed)| sent)))
    }

    async fn run(self, id: Option<Uuid>) -> (Sent<M>, bool) {
        match self.local_call() {
            Some((direct, mut asked)) => {
                if let Some(id) = id {
                    asked.envelope.get_or_insert_default().set_id(id);
                }
                (uncancelled(direct(asked, self.message)).await, false)
            }
            None => self.send(true, id).await,
        }
    }

    /// The way in without the transport, when the message stays in this process.
    fn local_call(&self) -> Option<(Direct<M>, LocalCall)> {
        if M::IDEMPOTENT || self.key.is_some() || self.mediator.replay().is_some() {
            return None;
        }
        let node = &self.mediator.node;
        let own = if self.local { node.own_server(M::NAME) } else { None };
        let server = own.or_else(|| node.transport.in_process()?.pick(M::NAME))?;
        let direct = server.endpoint.direct::<M>()?;
        // the long way answers why not
        server.endpoint.admit_request(&server.node).ok()?;
        let (limit, outer) = (self.timeout, self.mediator.outer_deadline());
        if limit.is_zero() || outer.is_some_and(|outer| outer <= Instant::now()) {
            return None;
        }
        let mut envelope = Envelope::caused_by(self.mediator.cause(), &self.headers).ok()?;
        if self.mediator.may_name_caller() {
            self.mediator.name_caller(&mut envelope, &self.headers).ok()?;
        }
        server.node.check_tenant(&server.endpoint.info, envelope.as_deref()).ok()?;
        Some((direct, LocalCall { server, envelope, limit, outer }))
    }

    /// Through the transport, with repeats. `detailed`: the caller wants to know whether the reply is a replay.
    async fn send(self, detailed: bool, id: Option<Uuid>) -> (Sent<M>, bool) {
        let Self { mediator, message, timeout, key, headers, local } = self;
        if let Some(replay) = mediator.replay() {
            return (Err(DeliveryError::fault(replay.may_not("send")).into()), false);
        }
        let mut now = Instant::now();
        let deadline = mediator.deadline(now, timeout);
        let (node, has_key) = (&mediator.node, key.is_some());
        let observed = ObservedCall::begin(node, M::NAME, now);
        let mut message = match outgoing(mediator, message, &headers, key, id) {
            Ok(message) => message,
            Err(invalid) => return observed.end((Err(SendError::Invalid(invalid)), false)),
        };
        if let Some(span) = &observed.span {
            span.inject_into(&mut message.envelope);
        }
        let mut own = if local { node.own_server(M::NAME) } else { None };
        node.budget.deposit();
        let (mut repeats, mut backoff, mut unanswered) = (0, REPEAT_BACKOFF, Vec::new());
        let mut unknown = None; // how an attempt ended that may have run
        loop {
            let mut message = message.clone();
            let mut repeat_withdrawn = false;
            let left = deadline.saturating_duration_since(now);
            message.envelope.expiry = Some(crate::message::envelope::Expiry::after(left));
            let answered = match &own {
                Some(server) => timeout_at(deadline, uncancelled(server.serve(arrived(message))))
                    .await
                    .unwrap_or(Response::Failed(DeliveryError::TimedOut)),
                // The handling node may have died with the request, and an idempotent command may be sent again.
                None if M::IDEMPOTENT && node.config.attempt_timeout < left => {
                    let attempt = node.transport.request(message, deadline);
                    until_retry(node, attempt).await.unwrap_or_else(|attempt| {
                        repeat_withdrawn = true;
                        unanswered.extend(detailed.then_some(attempt));
                        Response::Failed(DeliveryError::TimedOut)
                    })
                }
                None => response(node.transport.request(message, deadline).await),
            };
            let nobody_took_it = own.is_none()
                && matches!(answered, Response::Failed(DeliveryError::NoHandler | DeliveryError::NotReady));
            if nobody_took_it && let Some(server) = mediator.draining_server(M::NAME) {
                (own, now) = (Some(server), Instant::now());
                continue;
            }
            let (outcome, mut replayed) = outcome::<M>(answered, &node.config.limits);
            if replayed && detailed && unknown.is_some() {
                // Without a key, only this call can have run the command.
                replayed = has_key && !Box::pin(any_ran(mem::take(&mut unanswered), deadline)).await;
            }
            let Err(error) = &outcome else { return observed.end((outcome, replayed)) };
            now = Instant::now() + backoff.next_pause();
            let may_repeat = may_repeat::<M>(error, unknown.is_some(), repeats, (deadline - now, left));
            let free = matches!(error, SendError::NotReady); // refused at a look: asking again multiplies no overload
            if !may_repeat || !(free || repeat_withdrawn || node.budget.withdraw()) {
                return observed.end(match unknown {
                    // that the last attempt did not run says nothing of the one before it
                    Some(unknown) if error.executed() == Executed::No => (Err(unknown), false),
                    _ => (outcome, replayed),
                });
            }
            debug!(name = M::NAME, repeats, error = %error_text(error), "sending again");
            if matches!(error, SendError::Overloaded) || (free && node.is_stopping()) {
                own = None; // elsewhere there may be room
            }
            repeats += u32::from(!free);
            if error.executed() == Executed::Unknown {
                unknown = outcome.err();
            }
            tokio::time::sleep_until(now).await;
        }
    }
}

/// A call that is traced and measured, where somebody does. Its drop is its end: a caller may have gone away before.
struct ObservedCall<'a> {
    node: &'a NodeInner,
    message: &'static str,
    outcome: &'static str,
    span: Option<MessageSpan>,
    since: Instant,
}

impl<'a> ObservedCall<'a> {
    fn begin(node: &'a NodeInner, message: &'static str, since: Instant) -> Self {
        Self {
            node,
            message,
            outcome: "cancelled",
            span: MessageSpan::send(&*node.transport, message),
            since,
        }
    }

    fn end<T, E>(mut self, sent: (Result<T, SendError<E>>, bool)) -> (Result<T, SendError<E>>, bool) {
        self.outcome = outcome_of_call(&sent.0);
        sent
    }
}

impl Drop for ObservedCall<'_> {
    fn drop(&mut self) {
        let Self { node, message, outcome, span, since } = self;
        if metrics_enabled() {
            node.callers.sent(&node.identity.node, message, outcome, since.elapsed());
        }
        // What the handler or the message's own rules refuse is an answer.
        if let Some(span) = span.as_ref().filter(|_| !["ok", "rejected", "invalid"].contains(outcome)) {
            span.fail(|| (*outcome).to_owned());
        }
    }
}

impl<'a, M: Message> IntoFuture for Call<'a, M> {
    type Output = Sent<M>;
    type IntoFuture = Sending<'a, M>;

    fn into_future(self) -> Self::IntoFuture {
        Sending(CallStage::Waiting(self))
    }
}

/// The future of a [`Call`]. The request is sent, and its timeout starts, when the future is first polled.
#[must_use = "nothing is sent until it is awaited"]
pub struct Sending<'a, M: Message>(CallStage<'a, M>);

enum CallStage<'a, M: Message> {
    Waiting(Call<'a, M>),
    /// Polled before, and not ready: through the transport, or as a task in this process.
    Polled(BoxFuture<'a, Sent<M>>),
    Ended,
}

enum StartedCall<'a, M: Message> {
    /// In this process: one box, which holds the handler's future.
    Local(BoxFuture<'static, Sent<M>>),
    /// Through the transport.
    Remote(BoxFuture<'a, Sent<M>>),
}

// Nothing in it is pinned in place: futures are boxed, and a message is moved out before anything runs.
impl<M: Message> Unpin for Sending<'_, M> {}

impl<M: Message> Future for Sending<'_, M> {
    type Output = Sent<M>;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Sent<M>> {
        let mut running = match std::mem::replace(&mut self.0, CallStage::Ended) {
            CallStage::Waiting(call) => match call.begin() {
                // as a rule it is ready, and was never kept
                StartedCall::Local(mut local) => match local.as_mut().poll(task) {
                    Poll::Ready(sent) => return Poll::Ready(sent),
                    Poll::Pending => Box::pin(in_a_task(local)),
                },
                StartedCall::Remote(remote) => remote,
            },
            CallStage::Polled(running) => running,
            CallStage::Ended => panic!("polled after it ended"),
        };
        let polled = running.as_mut().poll(task);
        if polled.is_pending() {
            self.0 = CallStage::Polled(running);
        }
        polled
    }
}

impl<M: Message> std::fmt::Debug for Sending<'_, M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sending").field("name", &M::NAME).finish_non_exhaustive()
    }
}

fn outgoing<M: Message>(
    mediator: &Mediator,
    message: M,
    headers: &[(String, String)],
    key: Option<String>,
    id: Option<Uuid>,
) -> Result<Outgoing, Invalid> {
    let mut envelope = mediator.envelope(headers, key)?;
    envelope.set_id(id.unwrap_or_else(Uuid::now_v7)); // made now, so that repeats carry the same
    Outgoing::of(message, envelope)
}

/// `unknown`: whether an earlier attempt may have run. Its outcome is asked for until the deadline.
/// A repeat would have the time `left`, and the last attempt `had` more.
fn may_repeat<M: Message>(
    error: &SendError<M::Error>,
    unknown: bool,
    repeats: u32,
    (left, had): (Duration, Duration),
) -> bool {
    match error {
        _ if left.is_zero() => false,
        // After a refusal just before the deadline, a repeat's reply would be late, and hide that nothing ran.
        SendError::Overloaded if !unknown && left <= reply_margin(had) => false,
        SendError::NoHandler | SendError::Overloaded | SendError::Unavailable(_) if unknown => true,
        SendError::NotReady => true, // another node answers, or this one as soon as its views are whole
        SendError::NoHandler | SendError::Overloaded => repeats < REPEATS_MAX,
        SendError::Disconnected | SendError::Interrupted(_) | SendError::TimedOut => {
            M::IDEMPOTENT && error.executed() == Executed::Unknown
        }
        _ => false,
    }
}

fn error_text<E: std::fmt::Display>(error: &SendError<E>) -> String {
    error.to_string()
}

/// A message that did not leave the node.
fn arrived(message: Outgoing) -> Incoming {
    Incoming {
        name: message.name.into(),
        payload: message.payload,
        envelope: message.envelope,
        received: Instant::now(),
        position: None,
        stored: None,
    }
}

/// Polls once in place; what is not ready goes on as a task, so that a caller who stops waiting does not cancel
/// the handler: on another node it would not either.
async fn uncancelled<T: Send + 'static>(mut call: BoxFuture<'static, T>) -> T {
    if let Some(output) = poll_fn(|task| match call.as_mut().poll(task) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
    {
        return output;
    }
    in_a_task(call).await
}

/// Goes on as a task.
async fn in_a_task<T: Send + 'static>(call: BoxFuture<'static, T>) -> T {
    // The task goes on in the caller's trace, and its log lines have the caller's fields.
    match tokio::spawn(call.with_current_context().in_current_span()).await {
        Ok(output) => output,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => std::future::pending().await, // the runtime is shutting down, and this task with it
        },
    }
}
