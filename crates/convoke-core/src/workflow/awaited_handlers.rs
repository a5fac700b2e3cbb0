//! The handlers that [`App::awaits`](crate::App::awaits) adds. They store events and timeouts, and wake the workflows.
use std::{
    borrow::Cow,
    marker::PhantomData,
    sync::{Arc, LazyLock, Once},
};

use serde::{Deserialize, Serialize};
use tracing::warn;
use uuid::Uuid;

use super::{
    awaited::{AwaitedEvents, EventStamp, Waiter},
    continuation::{NO_EVENT_CAME, enqueue},
    steps_record::ANSWER_BYTES_MAX,
};
use crate::{
    base::{clock, log_limit::LogLimit},
    handler::{Handler, HandlerSpec, Handlers, Options, Sole, registry::Registry},
    message::{
        Event, Message,
        codec::{Codec, canonical},
        kind,
        outcome::{Failure, Fault, Handled, Never},
    },
    runtime::context::{Context, derived_id},
};

/// A dead-lettered event fails the workflows that wait for it, so these handlers outlast a long outage of the store.
const ATTEMPTS: u32 = 100;

/// Awaited events that lack a tenant in an app that has tenants.
static WITHOUT_TENANT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// Published when a wait's timeout has passed. It has the awaited key, so it is handled after every awaited event that was
/// stored before it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WaitOver {
    pub(super) event: String,
    pub(super) key: String,
    /// The ID of the workflow's original command.
    pub(super) first_run: Uuid,
    /// The hash that names the wait.
    pub(super) wait: String,
    /// The ID of the command that continues the workflow.
    pub(super) id: Uuid,
}

impl Message for WaitOver {
    const NAME: &'static str = "convoke.wait-over.v1";
    type Kind = kind::Event;
    type Reply = ();
    type Error = Never;

    fn key(&self) -> Option<Cow<'_, str>> {
        Some(Cow::Borrowed(&self.key))
    }
}

/// Stores the events of one type for workflows.
pub(crate) struct Waits<E> {
    event: PhantomData<fn() -> E>,
    keyless_warning: Once,
}

impl<E> Waits<E> {
    pub(crate) fn new() -> Self {
        Self { event: PhantomData, keyless_warning: Once::new() }
    }
}

/// Times out the waits for events of one type.
struct WaitsOver<E>(PhantomData<fn() -> E>);

impl<E: Event> Handlers for Waits<E> {
    fn register(self: Arc<Self>, registry: &mut Registry) {
        let options = Options { group: Some("waits"), attempts: Some(ATTEMPTS), ..Options::DEFAULT };
        registry.add::<E, Sole, Self>(self, HandlerSpec::new("Waits", E::NAME, options));
        let over = Arc::new(WaitsOver::<E>(PhantomData));
        registry.add::<WaitOver, Sole, _>(over, HandlerSpec::new("WaitsOver", E::NAME, options));
    }
}

impl<E: Event> Handler<E> for Waits<E> {
    async fn handle(&self, event: E, cx: &Context) -> Handled {
        let Some(key) = event.key() else {
            // No error, because a manual `Message::key` may leave out the events that nobody waits for.
            let line = || warn!("an awaited event has no key, so it ends no wait: give its type a `key`");
            self.keyless_warning.call_once(|| cx.log(line));
            return Ok(());
        };
        let content = Codec::MessagePack.encode_verified(&event).or_else(|_| canonical(&event))?;
        if content.len() > ANSWER_BYTES_MAX {
            return Err(Failure::poison(format!(
                "an awaited event may have 64 KiB at most, but `{}` of `{key}` has {} bytes: store the data elsewhere \
                 and publish its key",
                E::NAME,
                content.len()
            )));
        }
        Ok(store_and_wake(cx, E::NAME, &key, &content).await?)
    }
}

impl<E: Event> Handler<WaitOver> for WaitsOver<E> {
    async fn handle(&self, over: WaitOver, cx: &Context) -> Handled {
        if over.event == E::NAME { Ok(time_out(cx, &over).await?) } else { Ok(()) }
    }
}

async fn store_and_wake(cx: &Context, event: &str, key: &str, content: &bytes::Bytes) -> Result<(), Fault> {
    let (node, service) = (cx.node_inner(), &cx.node_inner().identity.service);
    let position = cx.incoming().and_then(|incoming| incoming.position).map(|at| (at.epoch, at.sequence));
    let stamp = EventStamp { id: cx.id(), position, received: None };
    let tenant = cx.tenant_if_any();
    if tenant.is_none()
        && node.tenant_header.is_some()
        && let Some(events) = WITHOUT_TENANT.count()
    {
        cx.log(|| warn!(events, "an awaited event has no valid tenant, so it ends no tenant's wait"));
    }
    let mut awaited = AwaitedEvents::load(node, service, tenant, event, key).await.map_err(Fault::new)?;
    awaited.update(|events| events.add(stamp, content, clock::now_ms())).await.map_err(Fault::new)?;
    for waiter in awaited.value.waiting.iter().filter(|waiter| waiter.woken_by == Some(stamp.id)) {
        // A wait can be woken more than once if another wait takes its event. Older nodes expect the waiter's own ID.
        let id = match waiter.entered {
            Some(_) => derived_id(waiter.id, service, &stamp.id.to_string(), 0),
            None => waiter.id,
        };
        enqueue(node, waiter.command(id).map_err(Fault::new)?, None).await.map_err(Fault::new)?;
    }
    Ok(())
}

async fn time_out(cx: &Context, over: &WaitOver) -> Result<(), Fault> {
    let node = cx.node_inner();
    let is_meant = |waiter: &Waiter| {
        waiter.first_run == over.first_run
            && waiter.entered.as_ref().is_none_or(|(wait, _)| *wait == over.wait)
    };
    let awaited =
        AwaitedEvents::load(node, &node.identity.service, cx.tenant_if_any(), &over.event, &over.key).await;
    let mut awaited = awaited.map_err(Fault::new)?;
    let mark = |events: &mut AwaitedEvents| {
        let waiter = events.waiting.iter_mut().find(|waiter| is_meant(waiter));
        waiter.is_some_and(|waiter| !std::mem::replace(&mut waiter.is_over, true))
    };
    awaited.update(mark).await.map_err(Fault::new)?;
    let Some(waiter) =
        awaited.value.waiting.iter().find(|waiter| is_meant(waiter) && waiter.woken_by.is_none())
    else {
        return Ok(()); // an event has woken it
    };
    let mut command = waiter.command(over.id).map_err(Fault::new)?;
    command.envelope.headers.insert(NO_EVENT_CAME, &over.wait).map_err(Fault::new)?;
    enqueue(node, command, None).await.map_err(Fault::new)
}
