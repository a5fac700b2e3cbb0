use std::{future::ready, time::Duration};

use futures_util::TryFutureExt;
use tokio::time::Instant;

use crate::{
    BoxFuture,
    backend::{
        trace::MessageSpan,
        transport::{Outgoing, Receipt},
    },
    message::{
        Event,
        error::{DeliveryError, SendError},
    },
    runtime::mediator::Mediator,
};

/// An event that is published when you await it.
#[must_use = "nothing is published until it is awaited"]
#[derive(Debug)]
pub struct Publish<'a, E> {
    mediator: &'a Mediator,
    event: E,
    timeout: Duration,
    key: Option<String>,
    headers: Vec<(String, String)>,
}

impl<'a, E: Event> Publish<'a, E> {
    pub(super) fn new(mediator: &'a Mediator, event: E) -> Self {
        let timeout = mediator.node.config.request_timeout;
        Self { mediator, event, timeout, key: None, headers: mediator.headers() }
    }

    /// Sets an idempotency key, so that publishing the event again has no effect: 1 to 255 visible ASCII characters.
    ///
    /// Use it for events that you take from a webhook or another stream, with the ID that they have there. The event's ID is
    /// derived from the key, the event's type and the tenant. Payloads are not compared, so the first event wins.
    ///
    /// The broker drops a repeat within its duplicate window, and reports that in [`Receipt::duplicate`]. It stores a later
    /// repeat, which handlers and projections skip for at least `retention`. A view skips it if the first event is among the
    /// last 100,000 with an idempotency key that the view has read.
    #[doc(alias = "deduplicate", alias = "message_id")]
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

    /// Begins before there is a future, so that the one which waits is small.
    fn begin(
        self,
    ) -> Result<
        impl Future<Output = Result<Receipt, SendError<crate::message::outcome::Never>>> + Send + 'a,
        SendError<crate::message::outcome::Never>,
    > {
        let Self { mediator, event, timeout, key, headers } = self;
        if let Some(replay) = mediator.replay() {
            return Err(DeliveryError::fault(replay.may_not("publish")).into());
        }
        let deadline = mediator.deadline(Instant::now(), timeout);
        let mut envelope = mediator.envelope(&headers, key).map_err(SendError::Invalid)?;
        envelope.source = Some(mediator.node().into());
        let mut event = Outgoing::of(event, envelope).map_err(SendError::Invalid)?;
        mediator.node.check_event_tenant(&event).map_err(SendError::Invalid)?;
        event.derive_event_id(mediator.node.tenant_header.as_deref());
        let span = MessageSpan::publish(&*mediator.node.transport, event.name, &mut event.envelope);
        let storing = mediator.node.transport.publish(event, deadline);
        Ok(storing.map_err(move |error| {
            if let Some(span) = span {
                span.fail(|| error.to_string());
            }
            DeliveryError::from(error).into()
        }))
    }
}

impl<'a, E: Event> IntoFuture for Publish<'a, E> {
    type Output = Result<Receipt, SendError<crate::message::outcome::Never>>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        match self.begin() {
            Ok(storing) => Box::pin(storing),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }
}
