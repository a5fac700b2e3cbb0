//! Hands the events of a key to code that listens on this node, such as an open HTTP response.
use std::{
    any::Any,
    cell::Cell,
    collections::{HashMap, HashSet},
    marker::PhantomData,
    sync::{Arc, Once},
};

use futures_util::{Stream, StreamExt, stream};
use tokio::sync::broadcast::{self, error::RecvError};
use tracing::warn;

use crate::{
    base::{log_limit::LogLimit, sync::Mutex},
    handler::{Handler, HandlerSpec, Handlers, Options, Sole, registry::Registry},
    message::{
        Event,
        error::{DeliveryError, SendError},
        outcome::{Handled, Never},
    },
    runtime::{context::Context, dispatch::HandlerInfo, mediator::Mediator},
};

/// The most events that a listener may be behind.
const UNREAD_MAX: usize = 256;

/// The service name of the handlers that feed the streams.
const SERVICE: &str = "Live";

tokio::task_local! {
    /// The tenant of the current HTTP request's caller, or of the last stream that the request has opened.
    static STREAM_TENANT: Cell<Option<String>>;
}

type AnyEvent = Arc<dyn Any + Send + Sync>;

/// The listeners of a node.
#[derive(Default)]
pub(crate) struct LiveListeners {
    /// The wire names that [`App::live`](crate::App::live) has subscribed to.
    names: HashSet<&'static str>,
    /// Those whose events all go to the empty key.
    unkeyed: HashSet<&'static str>,
    channels: Mutex<HashMap<Topic, broadcast::Sender<AnyEvent>>>,
    overrun_lines: LogLimit,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Topic {
    event: &'static str,
    tenant: Option<String>,
    key: String,
}

impl LiveListeners {
    /// Returns `false` if the event type was already added.
    pub(crate) fn add_type(&mut self, name: &'static str) -> bool {
        self.names.insert(name)
    }

    pub(crate) fn ignore_keys(&mut self, name: &'static str) {
        self.unkeyed.insert(name);
    }

    /// Returns `true` if the event type has a stream for each key.
    pub(crate) fn is_keyed(&self, name: &str) -> bool {
        self.names.contains(name) && !self.unkeyed.contains(name)
    }
}

/// Names the tenant against whose share of streams the current HTTP response counts.
pub(crate) fn note_stream_tenant(tenant: Option<&str>) {
    let _ = STREAM_TENANT.try_with(|noted| noted.set(tenant.map(str::to_owned))); // there may be no request
}

/// Returns `true` for the handler that [`App::live`](crate::App::live) adds.
pub(crate) fn is_live_handler(info: &HandlerInfo) -> bool {
    info.title.split_once("::") == Some((SERVICE, info.name))
}

impl Mediator {
    /// Returns the events with this key that this node receives from now on, whichever node publishes them.
    ///
    /// Use it to push changes to a client. Register the type with [`App::live`](crate::App::live). In an app with
    /// tenants, the stream has only the events of this mediator's [tenant](Self::with_header).
    ///
    /// Events arrive in order and at least once, and the first ones may be older than the call. To miss nothing, call
    /// this first, then run a `fresh` query, and skip the events that its reply already includes.
    ///
    /// The stream ends if the node is stopping, or if you fall 256 events behind. Start over in both cases.
    ///
    /// # Errors
    /// Returns `Invalid` if the tenant is missing, and `Faulted` if the event type is not registered, or if you pass a
    /// key for a type that is [unkeyed](crate::App::live_unkeyed).
    #[doc(alias = "subscribe", alias = "watch", alias = "server-sent events")]
    pub fn live<E: Event>(
        &self,
        key: &str,
    ) -> Result<impl Stream<Item = E> + Send + Unpin + use<E>, SendError<Never>> {
        if !self.node.live.names.contains(E::NAME) {
            let text = format!("the app does not listen to `{}`: add `.live::<..>()` to the app", E::NAME);
            return Err(DeliveryError::fault(text).into());
        }
        if !key.is_empty() && self.node.live.unkeyed.contains(E::NAME) {
            let text =
                format!("the app streams `{}` with `.live_unkeyed::<..>()`: pass an empty key", E::NAME);
            return Err(DeliveryError::fault(text).into());
        }
        let tenant = self.required_tenant().map_err(SendError::Invalid)?;
        note_stream_tenant(tenant.as_deref());
        let topic = Topic { event: E::NAME, tenant, key: key.to_owned() };
        let mut channels = self.node.live.channels.lock();
        let events = channels.entry(topic.clone()).or_insert_with(|| broadcast::Sender::new(UNREAD_MAX));
        let listener = Listener { mediator: self.clone(), topic, events: Some(events.subscribe()) };
        Ok(stream::unfold(listener, Listener::next::<E>).fuse().boxed())
    }

    /// Runs a future, and also returns the tenant for which it has served a caller or called [`live`](Self::live). The
    /// HTTP server counts the response against that tenant's share of streams.
    #[doc(hidden)]
    pub async fn with_live_tenant<T>(future: impl Future<Output = T>) -> (T, Option<String>) {
        STREAM_TENANT.scope(Cell::default(), async { (future.await, STREAM_TENANT.with(Cell::take)) }).await
    }
}

struct Listener {
    mediator: Mediator,
    topic: Topic,
    /// `None` only while it is dropped.
    events: Option<broadcast::Receiver<AnyEvent>>,
}

impl Listener {
    async fn next<E: Event>(mut self) -> Option<(E, Self)> {
        let received = tokio::select! {
            biased;
            () = self.mediator.stopping() => return None,
            received = self.events.as_mut()?.recv() => received,
        };
        match received {
            Ok(event) => Some((event.downcast_ref::<E>()?.clone(), self)),
            Err(RecvError::Lagged(_)) => {
                if let Some(streams) = self.mediator.node.live.overrun_lines.count() {
                    warn!(event = E::NAME, streams, "a live stream was ended because its reader fell behind");
                }
                None
            }
            Err(RecvError::Closed) => None,
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // The receiver goes first, so that one of two listeners that end together sees that none is left.
        self.events = None;
        let mut channels = self.mediator.node.live.channels.lock();
        if channels.get(&self.topic).is_some_and(|events| events.receiver_count() == 0) {
            channels.remove(&self.topic);
        }
    }
}

/// The handler that [`App::live`](crate::App::live) adds.
pub(crate) struct Live<E> {
    event: PhantomData<fn() -> E>,
    keyless_warning: Once,
}

impl<E> Live<E> {
    pub(crate) fn new() -> Self {
        Self { event: PhantomData, keyless_warning: Once::new() }
    }
}

impl<E: Event> Handlers for Live<E> {
    fn register(self: Arc<Self>, registry: &mut Registry) {
        registry.add::<E, Sole, Self>(self, HandlerSpec::new(SERVICE, E::NAME, Options::DEFAULT));
    }
}

impl<E: Event> Handler<E> for Live<E> {
    async fn handle(&self, event: E, cx: &Context) -> Handled {
        let key = match event.key() {
            _ if cx.node_inner().live.unkeyed.contains(E::NAME) => String::new(),
            Some(key) => key.into_owned(),
            None => {
                let line = || {
                    warn!("an event has no key, so no live stream for a key gets it: give its type a `key`")
                };
                self.keyless_warning.call_once(|| cx.log(line));
                String::new()
            }
        };
        let topic = Topic { event: E::NAME, tenant: cx.tenant_if_any().map(str::to_owned), key };
        if let Some(events) = cx.node_inner().live.channels.lock().get(&topic) {
            let _ = events.send(Arc::new(event)); // the last listener may be leaving
        }
        Ok(())
    }
}
