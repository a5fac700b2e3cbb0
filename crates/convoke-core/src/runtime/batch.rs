//! What projections and groups share for handlers that take a slice of events.
use std::{
    any::Any,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    backend::transport::Incoming,
    handler::behavior::{Delivered, Delivery},
    message::{
        Message,
        caller::{CALLER_HEADER, Caller},
        envelope::Envelope,
        error::DeliveryError,
        outcome::Fault,
        payload::MessageBody,
    },
    runtime::{
        context::{CarriedEnvelope, Context},
        dispatch::HandlerEndpoint,
        node::NodeInner,
    },
};

/// The most events in one call of a handler.
const EVENTS_MAX: usize = 256;

/// The metadata of the events that a batch handler receives. Take `&BatchContext` where other handlers take `&Context`.
///
/// Each iterator has one item per event, in the order of the handler's slice. A batch handler cannot stage messages or run
/// workflow steps, because its events may be batched differently when they are retried.
pub struct BatchContext {
    node: Arc<NodeInner>,
    /// Never empty.
    envelopes: Vec<Envelope>,
}

/// An event of a batch, and its decoded payload.
pub(crate) type BatchedEvent = (Arc<Incoming>, Arc<dyn MessageBody>);

impl BatchContext {
    /// Returns the tenant of all events in the batch.
    ///
    /// # Errors
    /// The same as [`Context::tenant`].
    pub fn tenant(&self) -> Result<&str, Fault> {
        self.node.handler_tenant(|name| self.envelopes[0].headers.get(name))
    }

    /// Returns the ID of each event.
    pub fn ids(&self) -> impl Iterator<Item = Uuid> {
        self.envelopes.iter().map(Envelope::id)
    }

    /// Returns the caller of each event. They can differ, unless the app has [row security](crate::App::row_security).
    pub fn callers(&self) -> impl Iterator<Item = Option<Caller>> {
        self.envelopes.iter().map(|envelope| envelope.caller().ok()?)
    }

    /// Returns each event's value of a header. Names are case-insensitive.
    pub fn headers(&self, name: &str) -> impl Iterator<Item = Option<&str>> {
        self.envelopes.iter().map(move |envelope| envelope.headers.get(name))
    }

    /// Returns the arguments of a batch handler. `first` is the only event, unless the context carries a batch.
    #[doc(hidden)]
    pub fn arguments<M: Message>(first: M, cx: &Context) -> (Vec<M>, Self) {
        let own = |body: &dyn Any| body.downcast_ref::<M>().expect("the handler's endpoint read it").clone();
        let (events, envelopes) = match &cx.carried {
            CarriedEnvelope::Batch(events) => {
                events.iter().map(|(incoming, body)| (own(&**body), incoming.envelope.clone())).unzip()
            }
            _ => (vec![first], vec![cx.envelope().cloned().unwrap_or_else(|| Envelope::with_id(cx.id()))]),
        };
        (events, Self { node: cx.at.node.clone(), envelopes })
    }
}

impl fmt::Debug for BatchContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchContext").field("events", &self.envelopes.len()).finish_non_exhaustive()
    }
}

/// What all events of a batch have in common, because the handler's transaction and extractors see only the first one.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct BatchKey {
    name: &'static str,
    pub(crate) tenant: Option<String>,
    /// `None` without row security.
    caller: Option<String>,
}

impl BatchKey {
    pub(crate) fn of(node: &NodeInner, endpoint: &HandlerEndpoint, event: &Incoming) -> Self {
        let header = |name: &str| event.envelope.headers.get(name).map(str::to_owned);
        Self {
            name: endpoint.info.name,
            tenant: node.tenant_header.as_deref().and_then(header),
            caller: node.caller_rules.row_security.then_some(CALLER_HEADER).and_then(header),
        }
    }
}

/// The most events that a handler's next call may get. It keeps a slow handler's calls within their timeout.
pub(crate) struct BatchLimit(AtomicUsize);

impl BatchLimit {
    pub(crate) fn new() -> Self {
        Self(EVENTS_MAX.into())
    }

    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Allows half the size of a call that was slow or failed.
    pub(crate) fn halve(&self, events: usize) {
        self.0.fetch_min(events.div_ceil(2), Ordering::Relaxed);
    }

    /// Allows twice the size of a call that succeeded in time.
    pub(crate) fn grow(&self, events: usize) {
        self.0.fetch_max((2 * events).min(EVENTS_MAX), Ordering::Relaxed);
    }
}

impl HandlerEndpoint {
    /// Runs the handler on a batch, and adjusts its limit. The call should take less than `budget`, and less than half of the
    /// handler's timeout, so that one of twice the size would still finish.
    pub(crate) async fn run_batch(&self, delivery: Delivery, events: usize, budget: Duration) -> Delivered {
        let (cx, started) = (delivery.cx.clone(), Instant::now());
        let delivered = self.run(cx.node_inner(), delivery).await;
        let is_slow = started.elapsed() >= budget.min(self.timeout / 2);
        if is_slow || matches!(delivered, Err(DeliveryError::TimedOut)) {
            self.batch_limit.halve(events);
        } else if delivered.is_ok() {
            self.batch_limit.grow(events);
        }
        delivered
    }
}
