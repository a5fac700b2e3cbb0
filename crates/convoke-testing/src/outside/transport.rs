use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use convoke_core::{
    BoxFuture,
    backend::{
        pairing::BrokerPairing,
        transport::{
            BrokerPauses, Cancellation, Capability, Consume, ConsumeSpec, DelayedCommand, DelayedPage,
            EventRange, EventReader, LeaveReport, NodeIdentity, Outgoing, ParkingStore, ReadEvent, Receipt,
            Response, ResumePoint, Serve, ServeSpec, Subscription, Transport, TransportError,
            TransportHealth,
        },
    },
    dead_letter::{DeadLetter, DeadLetters},
    in_process::InProcess,
    report::{Backlogs, NodeAnswer, NodeInspector, NodeQuestion},
};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Effect, Life, ledger::Stored};
use crate::faults::FaultyDeliveries;

/// A transport whose calls pass through a life, created by `Life::transport`.
pub struct OutsideTransport {
    inner: Arc<dyn Transport>,
    life: Arc<Life>,
}

impl OutsideTransport {
    pub(super) fn new(inner: Arc<dyn Transport>, life: Arc<Life>) -> Self {
        Self { inner, life }
    }

    fn remember_partition(&self, message: &Outgoing) {
        if let Some(plan) = self.life.plan() {
            plan.remember_partition(message.envelope.id(), message.partition);
        }
    }

    async fn publish_outside(&self, message: Outgoing, by: Instant) -> Result<Receipt, TransportError> {
        let stored = Stored::of(&message);
        let receipt = self.inner.publish(message, by).await?;
        self.life.add(Effect::Published(stored));
        Ok(receipt)
    }

    async fn enqueue_outside(
        &self,
        message: Outgoing,
        due: Option<SystemTime>,
        job: Option<u128>,
        by: Instant,
    ) -> Result<Receipt, TransportError> {
        let stored = Stored::of(&message);
        let receipt = match job.zip(due) {
            Some((job, due)) => self.inner.enqueue_copy(job, message, due, by).await?,
            None => self.inner.enqueue(message, due, by).await?,
        };
        self.life.add(Effect::Enqueued(stored));
        Ok(receipt)
    }

    async fn dead_letter_outside(&self, letter: DeadLetter, by: Instant) -> Result<u64, TransportError> {
        let (name, id) = (letter.message.name.to_string(), letter.message.envelope.id());
        let number = self.inner.dead_letter(letter, by).await?;
        self.life.add(Effect::DeadLettered { name, id });
        Ok(number)
    }
}

#[deny(clippy::missing_trait_methods)]
impl Transport for OutsideTransport {
    fn capability(&self) -> Capability {
        self.inner.capability()
    }
    fn open<'a>(&'a self, node: &'a NodeIdentity) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(self.life.call("open", self.inner.open(node)))
    }
    fn request(&self, message: Outgoing, by: Instant) -> BoxFuture<'_, Result<Response, TransportError>> {
        let name = format!("request {}", message.name);
        Box::pin(self.life.try_call(name, Some(by), self.inner.request(message, by)))
    }
    fn publish(&self, message: Outgoing, by: Instant) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        self.remember_partition(&message);
        let name = format!("publish {}", message.name);
        Box::pin(self.life.try_call(name, Some(by), self.publish_outside(message, by)))
    }
    fn enqueue(
        &self,
        message: Outgoing,
        due: Option<SystemTime>,
        by: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        self.remember_partition(&message);
        let name = format!("enqueue {}", message.name);
        Box::pin(self.life.try_call(name, Some(by), self.enqueue_outside(message, due, None, by)))
    }
    fn cancel(&self, id: Uuid, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        Box::pin(self.life.try_call("cancel", Some(by), self.inner.cancel(id, by)))
    }
    fn dead_letter(&self, letter: DeadLetter, by: Instant) -> BoxFuture<'_, Result<u64, TransportError>> {
        let name = format!("dead-letter {}", letter.message.name);
        Box::pin(self.life.try_call(name, Some(by), self.dead_letter_outside(letter, by)))
    }
    fn bury(&self, letter: DeadLetter, by: Instant) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move { self.dead_letter(letter, by).await.map(drop) })
    }
    fn dead_letters(&self) -> Option<Arc<dyn DeadLetters>> {
        self.inner.dead_letters()
    }
    fn parking(&self) -> Option<Arc<dyn ParkingStore>> {
        self.inner.parking()
    }
    fn pairing(&self, namespace: &str, service: &str) -> Option<BrokerPairing> {
        self.inner.pairing(namespace, service)
    }
    fn pauses(&self) -> Option<BrokerPauses> {
        self.inner.pauses()
    }
    fn request_node<'a>(
        &'a self,
        node: &'a str,
        message: Outgoing,
        by: Instant,
    ) -> BoxFuture<'a, Result<Response, TransportError>> {
        let name = format!("ask {node} {}", message.name);
        Box::pin(self.life.try_call(name, Some(by), self.inner.request_node(node, message, by)))
    }
    fn inspected_by(&self, inspector: NodeInspector) {
        self.inner.inspected_by(inspector);
    }
    fn ask_nodes(&self, question: NodeQuestion, by: Instant) -> BoxFuture<'_, Vec<NodeAnswer>> {
        self.inner.ask_nodes(question, by)
    }
    fn backlog(&self, by: Instant) -> BoxFuture<'_, Result<u64, TransportError>> {
        self.inner.backlog(by)
    }
    fn backlogs<'a>(
        &'a self,
        node: Option<&'a str>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Backlogs, TransportError>> {
        self.inner.backlogs(node, deadline)
    }
    fn delayed(
        &self,
        after: u64,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<DelayedPage, TransportError>> {
        self.inner.delayed(after, limit, deadline)
    }
    fn enqueue_copy(
        &self,
        job: u128,
        message: Outgoing,
        due: SystemTime,
        by: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        self.remember_partition(&message);
        let name = format!("enqueue {}", message.name);
        Box::pin(self.life.try_call(name, Some(by), self.enqueue_outside(message, Some(due), Some(job), by)))
    }
    fn delayed_copies(
        &self,
        id: Uuid,
        by: Instant,
    ) -> BoxFuture<'_, Result<Vec<DelayedCommand>, TransportError>> {
        self.inner.delayed_copies(id, by)
    }

    fn cancel_copies(&self, id: Uuid, by: Instant) -> BoxFuture<'_, Result<Cancellation, TransportError>> {
        Box::pin(self.life.try_call("cancel", Some(by), self.inner.cancel_copies(id, by)))
    }
    fn broker_time(&self) -> Option<SystemTime> {
        self.inner.broker_time()
    }
    fn prepare_groups<'a>(
        &'a self,
        plan: &'a convoke_core::backend::transport::GroupPlan,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        self.inner.prepare_groups(plan)
    }
    fn test_clock(&self) -> Option<&Arc<convoke_core::in_process::TestClock>> {
        self.inner.test_clock()
    }
    fn event_batches(&self, _: usize) -> Option<&dyn convoke_core::backend::transport::EventBatches> {
        None // so that each event can fail by itself
    }
    fn event_stream_size(&self) -> Option<u64> {
        self.inner.event_stream_size()
    }
    fn event_retention(&self) -> Option<Duration> {
        self.inner.event_retention()
    }
    fn find_published<'a>(
        &'a self,
        events: &'a [Outgoing],
        age: Duration,
        by: Instant,
    ) -> BoxFuture<'a, Result<Vec<Uuid>, TransportError>> {
        self.inner.find_published(events, age, by)
    }
    fn find_delayed(
        &self,
        id: Uuid,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<DelayedCommand>, TransportError>> {
        self.inner.find_delayed(id, by)
    }
    fn copies(&self) -> Option<&dyn convoke_core::backend::transport::StoredCopies> {
        self.inner.copies()
    }
    fn event_range(&self, by: Instant) -> BoxFuture<'_, Result<EventRange, TransportError>> {
        Box::pin(self.life.try_call("event range", Some(by), self.inner.event_range(by)))
    }
    fn first_lost(
        &self,
        known: ResumePoint,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<u64>, TransportError>> {
        Box::pin(self.life.try_call("compare events", Some(by), self.inner.first_lost(known, by)))
    }
    fn last_event<'a>(
        &'a self,
        names: &'a [&'static str],
        by: Instant,
    ) -> BoxFuture<'a, Result<u64, TransportError>> {
        Box::pin(self.life.try_call("last event", Some(by), self.inner.last_event(names, by)))
    }
    fn next_in_partition(
        &self,
        partition: u8,
        first: u64,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<ReadEvent>, TransportError>> {
        Box::pin(self.life.try_call(
            "search events",
            Some(by),
            self.inner.next_in_partition(partition, first, by),
        ))
    }
    fn read_events<'a>(
        &'a self,
        names: &'a [&'static str],
        first: u64,
        by: Instant,
    ) -> BoxFuture<'a, Result<Box<dyn EventReader>, TransportError>> {
        Box::pin(self.life.try_call("read events", Some(by), self.inner.read_events(names, first, by)))
    }
    fn serve_node(&self, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(self.life.call("serve by id", self.inner.serve_node(serve)))
    }
    fn serve(&self, spec: ServeSpec, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>> {
        let name = format!("serve {}", spec.name);
        Box::pin(self.life.call(name, self.inner.serve(spec, serve)))
    }
    fn consume(
        &self,
        spec: ConsumeSpec,
        consume: Arc<dyn Consume>,
    ) -> BoxFuture<'_, Result<(), TransportError>> {
        let name = format!("consume as {:?}", spec.subscription);
        let consume: Arc<dyn Consume> = match self.life.plan() {
            Some(plan) => Arc::new(FaultyDeliveries::new(
                consume,
                plan.clone(),
                spec.subscription == Subscription::View,
            )),
            None => consume,
        };
        Box::pin(self.life.call(name, self.inner.consume(spec, consume)))
    }
    fn leave(&self, by: Instant) -> BoxFuture<'_, LeaveReport> {
        Box::pin(self.life.call("leave", self.inner.leave(by)))
    }
    fn close(&self, by: Instant) -> BoxFuture<'_, ()> {
        Box::pin(self.life.call("close", self.inner.close(by)))
    }
    /// The broker sees the connection end, however the node went.
    fn abandon(&self) {
        self.inner.abandon();
    }
    fn health(&self) -> TransportHealth {
        self.inner.health()
    }
    fn warnings(&self) -> Vec<String> {
        self.inner.warnings()
    }
    fn in_process(&self) -> Option<&InProcess> {
        self.inner.in_process()
    }
}

impl fmt::Debug for OutsideTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OutsideTransport").field("inner", &self.inner.capability()).finish_non_exhaustive()
    }
}
