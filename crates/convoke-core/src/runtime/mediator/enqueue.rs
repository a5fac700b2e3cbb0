use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    BoxFuture,
    backend::{trace::MessageSpan, transport::Outgoing},
    message::{
        Command, Invalid,
        error::{DeliveryError, SendError},
        outcome::Never,
    },
    runtime::mediator::Mediator,
    workflow::KeyUse,
};

/// A command that is enqueued when you await it.
#[must_use = "nothing is enqueued until it is awaited"]
#[derive(Debug)]
pub struct Enqueue<'a, C> {
    mediator: &'a Mediator,
    command: C,
    /// `Err` when the delay reaches beyond what a clock can say.
    due: Result<Option<SystemTime>, Duration>,
    timeout: Duration,
    key: Option<String>,
    headers: Vec<(String, String)>,
}

/// A stored job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Enqueued {
    /// The job's ID. Pass it to [`Mediator::cancel`] to cancel a job that is not due yet.
    pub id: Uuid,
    /// True if the job already exists: its ID was already stored, or a job with its idempotency key is delayed, has started
    /// or has finished.
    pub duplicate: bool,
}

impl<'a, C: Command> Enqueue<'a, C> {
    pub(super) fn new(mediator: &'a Mediator, command: C) -> Self {
        let timeout = mediator.node.config.request_timeout;
        Self { mediator, command, due: Ok(None), timeout, key: None, headers: mediator.headers() }
    }

    /// Delays the command.
    #[doc(alias = "delay")]
    pub fn after(mut self, delay: Duration) -> Self {
        self.due = self.mediator.node.transport.now().checked_add(delay).map(Some).ok_or(delay);
        self
    }

    /// Runs the command at this time, by the broker's clock. If the time has passed, the command runs
    /// immediately.
    pub fn at(mut self, time: SystemTime) -> Self {
        self.due = Ok(Some(time));
        self
    }

    /// Sets the idempotency key: 1 to 255 visible ASCII characters. Default: the command's ID.
    ///
    /// Sent and enqueued commands share their keys.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets how long to wait for the broker to store the message. Default: the configuration's
    /// `request_timeout`.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Adds a header, which handlers read with `cx.header(name)`.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    async fn run(self) -> Result<Enqueued, SendError<Never>> {
        let Self { mediator, command, due, timeout, key, headers } = self;
        if let Some(replay) = mediator.replay() {
            return Err(DeliveryError::fault(replay.may_not("enqueue")).into());
        }
        let too_far = |delay| Invalid::field("delay", format!("a delay of {delay:?} is too long"));
        let due = due.map_err(|delay| SendError::Invalid(too_far(delay)))?;
        let deadline = mediator.deadline(Instant::now(), timeout);
        let mut envelope = mediator.envelope(&headers, key).map_err(SendError::Invalid)?;
        mediator.node.required_tenant(|name| envelope.headers.get(name)).map_err(SendError::Invalid)?;
        mediator.node.check_callers_tenant(&envelope).map_err(SendError::Invalid)?;
        envelope.source = Some(mediator.node().into());
        let id = envelope.id();
        let mut command = Outgoing::of(command, envelope).map_err(SendError::Invalid)?;
        let key_use = mediator.node.key_use(&command, due, deadline).await;
        if key_use == KeyUse::OtherPayload {
            return Err(SendError::KeyReused);
        }
        if command.envelope.idempotency_key.is_none()
            && let Some(caller) = mediator.own_caller()
        {
            // Its ID then finds the job for this caller alone.
            command.envelope.idempotency_key = Some(caller.own_key(id.to_string()).into());
        }
        let span = MessageSpan::publish(&*mediator.node.transport, command.name, &mut command.envelope);
        let stored = mediator.node.store_job(command, due, deadline).await;
        if let (Some(span), Err(error)) = (span, &stored) {
            span.fail(|| error.to_string());
        }
        stored
            .map(|receipt| Enqueued { id, duplicate: receipt.duplicate || key_use == KeyUse::Started })
            .map_err(|error| DeliveryError::from(error).into())
    }
}

impl<'a, C: Command> IntoFuture for Enqueue<'a, C> {
    type Output = Result<Enqueued, SendError<Never>>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
