//! Decides when an event may start: first its key's turn, then a slot of each handler.
mod slots;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use tokio::sync::SemaphorePermit;

use self::slots::{HandlerSlots, SlotPools};
use super::{HandlerWork, key_order::KeyTicket, limited_jobs::count_waiting};
use crate::{
    backend::transport::{InFlightWindow, Incoming, Subscription},
    runtime::{
        dispatch::EndpointServer,
        node::{NodeInner, WaitCause, WaitingEvents},
    },
};

/// The most bytes that MessagePack puts before a string or a list in the checkpoint.
const PREFIX_BYTES: usize = 2;

/// The queues in which the events of a subscription wait for their key and for their handlers.
#[derive(Default)]
pub(super) struct EventLanes {
    /// `None` for views, whose events cannot pass each other, and for enqueued commands, which have a queue per type.
    waiting: Option<Arc<WaitingEvents>>,
    /// The waiting jobs, by wire name.
    jobs: HashMap<&'static str, Arc<WaitingEvents>>,
    /// By the handler's place on the node.
    handlers: BTreeMap<usize, HandlerLane>,
    /// True if another handler could use the events behind those that wait for a slot.
    compete: bool,
    has_checkpoint: bool,
}

struct HandlerLane {
    slots: HandlerSlots,
    title: Arc<str>,
    /// The size of the other handlers' names, which the checkpoint lists while this one has not finished the event.
    siblings_bytes: usize,
}

/// A handler's permission to work on an event, until it is dropped.
pub(super) struct HandlerSlot<'a> {
    _permit: Option<SemaphorePermit<'a>>,
}

impl EventLanes {
    pub(super) fn new(
        node: &NodeInner,
        subscription: &Subscription,
        handlers: &HashMap<&'static str, Vec<EndpointServer>>,
    ) -> Self {
        if *subscription == Subscription::Jobs {
            let jobs = handlers.iter().filter_map(|(name, all)| Some((*name, count_waiting(all.first()?)?)));
            return Self { jobs: jobs.collect(), ..Self::default() };
        }
        if *subscription == Subscription::View {
            return Self::default();
        }
        let compete = node.config.in_flight_max > 1 && handlers.values().flatten().count() > 1;
        let (mut pools, mut lanes) = (SlotPools::new(node.config.in_flight_max, compete), BTreeMap::new());
        let name_bytes = |server: &EndpointServer| PREFIX_BYTES + server.endpoint.info.title.len();
        for servers in handlers.values() {
            let names_bytes: usize = servers.iter().map(name_bytes).sum();
            for (index, server) in servers.iter().enumerate() {
                let (slots, title) = (pools.slots(index), Arc::from(&*server.endpoint.info.title));
                let siblings_bytes = names_bytes - name_bytes(server);
                lanes.insert(server.endpoint.place, HandlerLane { slots, title, siblings_bytes });
            }
        }
        let waiting = node.backlogs.add(subscription, &node.config, compete);
        let limits = handlers.values().flatten().filter_map(|server| server.endpoint.limits());
        for limits in limits.filter(|limits| limits.has_tenant_rate()) {
            limits.waiting.get_or_init(|| waiting.clone());
        }
        Self {
            waiting: Some(waiting),
            jobs: HashMap::new(),
            handlers: lanes,
            compete,
            has_checkpoint: *subscription == Subscription::Node,
        }
    }

    pub(super) fn window(&self) -> Option<InFlightWindow> {
        self.waiting.as_deref().map(WaitingEvents::window)
    }

    pub(super) fn job_window(&self, name: &str) -> Option<InFlightWindow> {
        Some(self.jobs.get(name)?.window())
    }

    /// Lets the transport read past a message until its retry is `due`.
    pub(super) async fn wait_for_retry<T>(&self, work: &HandlerWork, due: impl Future<Output = T>) -> T {
        let incoming = &*work.arrived.incoming;
        let waiting = self.waiting.as_ref().or_else(|| self.jobs.get(&*incoming.name));
        let Some(waiting) = waiting.filter(|_| work.arrived.replay.is_none()) else { return due.await };
        let siblings_bytes = self.handlers.get(&work.endpoint().place).map_or(0, |lane| lane.siblings_bytes);
        let checkpoint_bytes = self.checkpoint_bytes(incoming, siblings_bytes);
        waiting.wait(incoming, checkpoint_bytes, WaitCause::Retry(work.title().into()), due).await
    }

    /// Waits until the earlier messages with the same key are finished.
    pub(super) async fn turn(&self, ticket: &mut KeyTicket, incoming: &Incoming) {
        match (&self.waiting, ticket.waits_for()) {
            (Some(waiting), Some(key)) => {
                let checkpoint_bytes = self.checkpoint_bytes(incoming, 0);
                Box::pin(waiting.wait(incoming, checkpoint_bytes, WaitCause::Key(key), ticket.turn())).await;
            }
            _ => ticket.turn().await,
        }
    }

    /// Waits for a slot of the handler. Returns `None` if the node stops first. Replays have a separate limit, and need no slot.
    pub(super) async fn slot(&self, work: &HandlerWork) -> Option<HandlerSlot<'_>> {
        let lane = self.handlers.get(&work.endpoint().place).filter(|_| work.arrived.replay.is_none());
        let Some(lane) = lane else { return Some(HandlerSlot { _permit: None }) };
        let permit = match lane.slots.try_take() {
            Some(permit) => permit,
            None => Box::pin(self.wait_for_slot(lane, work)).await?,
        };
        Some(HandlerSlot { _permit: Some(permit) })
    }

    async fn wait_for_slot<'a>(
        &self,
        lane: &'a HandlerLane,
        work: &HandlerWork,
    ) -> Option<SemaphorePermit<'a>> {
        let (incoming, slot) = (&*work.arrived.incoming, lane.slots.take(work.server.node.stopping()));
        match &self.waiting {
            Some(waiting) if self.compete => {
                let checkpoint_bytes = self.checkpoint_bytes(incoming, lane.siblings_bytes);
                waiting.wait(incoming, checkpoint_bytes, WaitCause::Handler(lane.title.clone()), slot).await
            }
            _ => slot.await,
        }
    }

    /// The most that a waiting event adds to the checkpoint: a range after its gap, and a list of the handlers that are done.
    fn checkpoint_bytes(&self, incoming: &Incoming, names_bytes: usize) -> usize {
        let Some(position) = incoming.position.filter(|_| self.has_checkpoint) else { return 0 };
        let number = if u32::try_from(position.sequence).is_ok() { 5 } else { 9 };
        let partial = if names_bytes == 0 { 0 } else { number + 1 + names_bytes };
        1 + 2 * number + partial
    }
}
