use std::{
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
            Response, ResumePoint, Serve, ServeSpec, Transport, TransportError, TransportHealth,
        },
    },
    dead_letter::{DeadLetter, DeadLetters},
    in_process::InProcess,
    report::{Backlogs, NodeAnswer, NodeInspector, NodeQuestion},
};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Hooked, Hooks};

type Call<'a, T> = BoxFuture<'a, Result<T, TransportError>>;

#[deny(clippy::missing_trait_methods)]
impl<H: Hooks> Transport for Hooked<dyn Transport, H> {
    fn publish(&self, message: Outgoing, deadline: Instant) -> Call<'_, Receipt> {
        Box::pin(self.hooks.publish(&self.inner, message, deadline))
    }
    fn enqueue(&self, message: Outgoing, due: Option<SystemTime>, deadline: Instant) -> Call<'_, Receipt> {
        Box::pin(
            self.hooks.enqueue(Box::pin(async move { self.inner.enqueue(message, due, deadline).await })),
        )
    }
    fn consume(&self, spec: ConsumeSpec, consume: Arc<dyn Consume>) -> Call<'_, ()> {
        let consume = self.hooks.consumer(&spec, consume);
        self.inner.consume(spec, consume)
    }
    fn capability(&self) -> Capability {
        self.inner.capability()
    }
    fn open<'a>(&'a self, node: &'a NodeIdentity) -> Call<'a, ()> {
        self.inner.open(node)
    }
    fn request(&self, message: Outgoing, deadline: Instant) -> Call<'_, Response> {
        self.inner.request(message, deadline)
    }
    fn cancel(&self, id: Uuid, deadline: Instant) -> Call<'_, bool> {
        self.inner.cancel(id, deadline)
    }
    fn dead_letter(&self, letter: DeadLetter, deadline: Instant) -> Call<'_, u64> {
        self.inner.dead_letter(letter, deadline)
    }
    fn bury(&self, letter: DeadLetter, deadline: Instant) -> Call<'_, ()> {
        Box::pin(async move { self.dead_letter(letter, deadline).await.map(drop) })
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
    fn request_node<'a>(&'a self, node: &'a str, message: Outgoing, deadline: Instant) -> Call<'a, Response> {
        self.inner.request_node(node, message, deadline)
    }
    fn serve_node(&self, serve: Arc<dyn Serve>) -> Call<'_, ()> {
        self.inner.serve_node(serve)
    }
    fn inspected_by(&self, inspector: NodeInspector) {
        self.inner.inspected_by(inspector);
    }
    fn ask_nodes(&self, question: NodeQuestion, deadline: Instant) -> BoxFuture<'_, Vec<NodeAnswer>> {
        self.inner.ask_nodes(question, deadline)
    }
    fn backlog(&self, deadline: Instant) -> Call<'_, u64> {
        self.inner.backlog(deadline)
    }
    fn backlogs<'a>(&'a self, node: Option<&'a str>, deadline: Instant) -> Call<'a, Backlogs> {
        self.inner.backlogs(node, deadline)
    }
    fn delayed(&self, after: u64, limit: usize, deadline: Instant) -> Call<'_, DelayedPage> {
        self.inner.delayed(after, limit, deadline)
    }
    fn enqueue_copy(&self, job: u128, message: Outgoing, due: SystemTime, by: Instant) -> Call<'_, Receipt> {
        Box::pin(
            self.hooks.enqueue(Box::pin(async move { self.inner.enqueue_copy(job, message, due, by).await })),
        )
    }
    fn delayed_copies(&self, id: Uuid, by: Instant) -> Call<'_, Vec<DelayedCommand>> {
        self.inner.delayed_copies(id, by)
    }

    fn cancel_copies(&self, id: Uuid, deadline: Instant) -> Call<'_, Cancellation> {
        self.inner.cancel_copies(id, deadline)
    }
    fn broker_time(&self) -> Option<SystemTime> {
        self.inner.broker_time()
    }
    fn prepare_groups<'a>(&'a self, plan: &'a convoke_core::backend::transport::GroupPlan) -> Call<'a, ()> {
        self.inner.prepare_groups(plan)
    }
    fn test_clock(&self) -> Option<&Arc<convoke_core::in_process::TestClock>> {
        self.inner.test_clock()
    }
    fn event_batches(&self, _: usize) -> Option<&dyn convoke_core::backend::transport::EventBatches> {
        None // so that the hooks see each event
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
        deadline: Instant,
    ) -> Call<'a, Vec<Uuid>> {
        self.inner.find_published(events, age, deadline)
    }
    fn find_delayed(&self, id: Uuid, by: Instant) -> Call<'_, Option<DelayedCommand>> {
        self.inner.find_delayed(id, by)
    }
    fn copies(&self) -> Option<&dyn convoke_core::backend::transport::StoredCopies> {
        self.inner.copies()
    }
    fn event_range(&self, deadline: Instant) -> Call<'_, EventRange> {
        self.inner.event_range(deadline)
    }
    fn first_lost(&self, known: ResumePoint, by: Instant) -> Call<'_, Option<u64>> {
        self.inner.first_lost(known, by)
    }
    fn last_event<'a>(&'a self, names: &'a [&'static str], deadline: Instant) -> Call<'a, u64> {
        self.inner.last_event(names, deadline)
    }
    fn next_in_partition(&self, partition: u8, first: u64, deadline: Instant) -> Call<'_, Option<ReadEvent>> {
        self.inner.next_in_partition(partition, first, deadline)
    }
    fn read_events<'a>(
        &'a self,
        names: &'a [&'static str],
        first: u64,
        deadline: Instant,
    ) -> Call<'a, Box<dyn EventReader>> {
        self.inner.read_events(names, first, deadline)
    }
    fn serve(&self, spec: ServeSpec, serve: Arc<dyn Serve>) -> Call<'_, ()> {
        self.inner.serve(spec, serve)
    }
    fn leave(&self, deadline: Instant) -> BoxFuture<'_, LeaveReport> {
        self.inner.leave(deadline)
    }
    fn close(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        self.inner.close(deadline)
    }
    fn abandon(&self) {
        self.inner.abandon();
    }
    fn health(&self) -> TransportHealth {
        self.inner.health()
    }
    fn warnings(&self) -> Vec<String> {
        self.inner.warnings()
    }
    /// With the bus in hand, the node would go around the hooks.
    fn in_process(&self) -> Option<&InProcess> {
        None
    }
}
