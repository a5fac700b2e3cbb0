//! An in-process transport and stores, with the same queue groups, fan-out, redelivery, deadlines and limits
//! as over a network.
mod backlog;
mod bus;
mod consumer;
mod copies;
mod dead_letters;
mod delayed;
mod durable;
mod history;
mod jobs;
mod last_node;
mod log;
mod member;
mod partitions;
mod queues;
mod reader;
mod stores;
mod versions;
mod watch;

use std::{
    fmt,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use futures_util::{
    FutureExt,
    future::{join_all, join3},
};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::{
    BoxFuture,
    backend::{
        dead_letter::{DeadLetter, DeadLetters},
        parking::ParkingStore,
        projection::LOCAL_EPOCH,
        report::{Backlogs, NodeAnswer, NodeInspector, NodeQuestion},
        stores::Stores,
        transport::{
            BrokerPauses, Cancellation, Capability, Consume, ConsumeSpec, DelayedCommand, DelayedPage,
            EventRange, EventReader, Incoming, LeaveReport, NodeIdentity, Outgoing, ReadEvent, Receipt,
            Response, Serve, ServeSpec, Settled, Subscription, Transport, TransportError, TransportErrorKind,
            TransportHealth,
        },
    },
    base::sync::Mutex,
    config::Config,
    message::{
        codec::{Codec, CodecError},
        error::DeliveryError,
        payload::Payload,
    },
    runtime::dispatch::EndpointServer,
};
use bus::{BusHub, EnteredRequest, MESSAGE_BYTES_MAX};
use durable::{DurableBus, DurableSettings};
use member::BusMembership;

#[doc(hidden)]
pub use crate::base::test_clock::TestClock;
pub(crate) use durable::{check_waiting_events, prepare_waiting_work, unkept_events};
pub(crate) use stores::stores_of_one_node;
pub use stores::{InProcessStores, stores_in_process};
pub use watch::{Bus, Faults};

/// The time that a stopping node has at least to delete the rows that it has settled.
const LAST_DELETE_MIN: Duration = Duration::from_millis(250);

/// A transport within one process. To put several nodes on one bus, use [`another_node`](Self::another_node).
///
/// A bus that you create keeps its messages in memory. An app without a transport gets one that keeps jobs, the events of groups
/// and dead letters in the app's SQL stores, if it has any.
///
/// ```
/// # use convoke_core::in_process::InProcess;
/// let first = InProcess::new();
/// let second = first.another_node(); // for the second node of this process
/// ```
#[doc(alias = "in-memory")]
pub struct InProcess {
    bus: Arc<BusHub>,
    membership: Mutex<Option<Arc<BusMembership>>>,
    settings: Option<DurableSettings>,
    /// Set by `open` if there are settings. The error says why the table is unusable.
    durable: OnceLock<Result<Arc<DurableBus>, TransportError>>,
}

impl InProcess {
    /// Creates a new bus and returns the transport for its first node.
    pub fn new() -> Self {
        Self::on(Arc::new(BusHub::default()))
    }

    fn on(bus: Arc<BusHub>) -> Self {
        Self { bus, membership: Mutex::new(None), settings: None, durable: OnceLock::new() }
    }

    /// Creates a bus for one node that keeps its waiting work in these stores, if they can hold it.
    #[doc(hidden)]
    pub fn durable(stores: &Stores, config: &Config) -> Self {
        Self { settings: DurableSettings::of(stores, config), ..Self::new() }
    }

    /// Returns `true` if the bus is open and keeps its waiting work in a database.
    #[doc(hidden)]
    pub fn is_durable(&self) -> bool {
        self.table().is_some()
    }

    /// How long a message of the table is remembered as handled. Its row outlasts `retention` if the service is down.
    pub(crate) fn group_retention(&self) -> Option<Duration> {
        self.table().map(|_| Duration::from_hours(7 * 24))
    }

    /// Returns a position between the events that groups have been given and all later ones, if those are rows of the table.
    pub(crate) async fn table_end(&self, by: Instant) -> Option<Result<(u64, u64), TransportError>> {
        Some(self.table()?.next_number(by).await.map(|number| (LOCAL_EPOCH, number)))
    }

    fn table(&self) -> Option<&Arc<DurableBus>> {
        self.durable.get()?.as_ref().ok()
    }

    /// The side that `open` has chosen.
    fn queues(&self) -> &dyn queues::WorkQueues {
        match self.table() {
            Some(table) => table,
            None => &self.bus,
        }
    }

    fn service(&self) -> String {
        self.membership().map(|membership| membership.identity.service.clone()).unwrap_or_default()
    }

    /// Returns a transport for another node on the same bus.
    #[must_use]
    pub fn another_node(&self) -> Self {
        Self::on(self.bus.clone())
    }

    /// Returns a handle for inspecting the bus in tests.
    pub fn bus(&self) -> Bus {
        Bus::of(self.bus.clone())
    }

    /// Returns `true` if everything is encoded, also what stays in this process.
    pub(crate) fn encodes(&self) -> bool {
        self.bus.encodes()
    }

    /// The next member of a queue group, when calls may stay typed.
    #[inline]
    pub(crate) fn pick(&self, name: &str) -> Option<EndpointServer> {
        if self.bus.encodes() { None } else { self.bus.pick(name) }
    }

    fn membership(&self) -> Option<Arc<BusMembership>> {
        self.membership.lock().clone()
    }

    /// The membership of a node that takes work.
    fn open_membership(&self) -> Result<Arc<BusMembership>, TransportError> {
        self.membership().filter(|membership| membership.is_here()).ok_or_else(|| {
            TransportError::new(TransportErrorKind::Refused, "the transport is not open for a node")
        })
    }

    async fn ask(
        &self,
        message: Outgoing,
        node: Option<&str>,
        deadline: Instant,
    ) -> Result<Response, TransportError> {
        if deadline <= Instant::now() {
            return Err(TransportErrorKind::TimedOut.into()); // no work is started for a caller who gave up
        }
        let name = message.name;
        let entered = node.map_or_else(|| self.bus.enter(name), |node| self.bus.enter_node(node));
        let EnteredRequest { membership, serve, underway } = entered.ok_or(TransportErrorKind::NoHandler)?;
        let encodes = self.bus.encodes();
        let incoming = arrival(message, encodes)?;
        if encodes && node.is_none() {
            self.bus.record(name, incoming.payload.clone());
        }
        // A task of its own: a caller who stops waiting does not cancel the handler.
        let handling = tokio::spawn(async move {
            let handled = AssertUnwindSafe(async { serve.serve(incoming).await }).catch_unwind();
            let handled = membership.unless_cut(handled).await;
            if handled.is_some() {
                membership.count(Settled::Done);
            }
            drop(underway);
            handled
        });
        match timeout_at(deadline, handling).await {
            Err(_) => Err(TransportErrorKind::TimedOut.into()),
            Ok(Ok(Some(Ok(answered)))) if encodes => Ok(encoded_answer(answered)),
            Ok(Ok(Some(Ok(answered)))) => Ok(answered),
            Ok(Ok(Some(Err(_)))) => Ok(Response::Failed(DeliveryError::fault("the handler panicked"))),
            // cut off: its node left before it was done
            Ok(Ok(None) | Err(_)) => Err(TransportErrorKind::Disconnected.into()),
        }
    }
}

impl Default for InProcess {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for InProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InProcess")
            .field("node", &self.membership().map(|membership| membership.identity.clone()))
            .finish_non_exhaustive()
    }
}

impl Transport for InProcess {
    fn capability(&self) -> Capability {
        Capability { name: "in-process", networked: false }
    }

    fn open<'a>(&'a self, node: &'a NodeIdentity) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(async move {
            let Some(membership) = self.bus.join(node) else {
                let text =
                    format!("a node `{}` is on this bus already: give each node its own id", node.node);
                return Err(TransportError::new(TransportErrorKind::Refused, text));
            };
            *self.membership.lock() = Some(membership);
            if let Some(settings) = &self.settings {
                let _ = self.durable.set(DurableBus::open(settings.clone(), node).await); // a node opens its transport once
            }
            Ok(())
        })
    }

    fn request(
        &self,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Response, TransportError>> {
        Box::pin(self.ask(message, None, deadline))
    }

    fn request_node<'a>(
        &'a self,
        node: &'a str,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Response, TransportError>> {
        Box::pin(self.ask(message, Some(node), deadline))
    }

    fn serve_node(&self, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            self.bus.serve_node(self.open_membership()?, serve);
            Ok(())
        })
    }

    fn inspected_by(&self, inspector: NodeInspector) {
        if let Some(membership) = self.membership() {
            let _ = membership.inspector.set(inspector); // a node opens its transport once
        }
    }

    fn ask_nodes(&self, question: NodeQuestion, deadline: Instant) -> BoxFuture<'_, Vec<NodeAnswer>> {
        Box::pin(async move {
            let Some(membership) = self.membership() else { return Vec::new() };
            let others = self.bus.inspectors(&membership.identity);
            let asked = others.iter().map(|other| timeout_at(deadline, other.answer(question)));
            join_all(asked).await.into_iter().filter_map(|answer| answer.ok().flatten()).collect()
        })
    }

    fn backlog(&self, by: Instant) -> BoxFuture<'_, Result<u64, TransportError>> {
        let membership = self.membership();
        let backlog = membership.map_or(0, |membership| self.bus.backlog(&membership.identity.service));
        let Some(table) = self.table() else { return Box::pin(std::future::ready(Ok(backlog))) };
        let in_memory = backlog.saturating_sub(table.in_flight.count() as u64);
        Box::pin(async move { Ok(in_memory + table.add_backlogs(&mut Backlogs::default(), by).await?) })
    }

    fn backlogs<'a>(
        &'a self,
        _: Option<&'a str>,
        by: Instant,
    ) -> BoxFuture<'a, Result<Backlogs, TransportError>> {
        let backlogs = self.membership().map(|membership| self.bus.backlogs(&membership.identity.service));
        Box::pin(async move {
            let mut backlogs = backlogs.unwrap_or_default();
            if let Some(table) = self.table() {
                table.add_backlogs(&mut backlogs, by).await?;
            }
            Ok(backlogs)
        })
    }

    fn delayed(
        &self,
        after: u64,
        limit: usize,
        by: Instant,
    ) -> BoxFuture<'_, Result<DelayedPage, TransportError>> {
        self.queues().delayed(after, limit, by)
    }

    fn find_delayed(
        &self,
        id: Uuid,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<DelayedCommand>, TransportError>> {
        self.queues().find_delayed(id, by)
    }

    fn enqueue_copy(
        &self,
        job: u128,
        message: Outgoing,
        due: SystemTime,
        by: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        self.queues().enqueue_copy(job, message, due, by)
    }

    fn delayed_copies(
        &self,
        id: Uuid,
        by: Instant,
    ) -> BoxFuture<'_, Result<Vec<DelayedCommand>, TransportError>> {
        self.queues().delayed_copies(id, by)
    }

    fn cancel_copies(&self, id: Uuid, by: Instant) -> BoxFuture<'_, Result<Cancellation, TransportError>> {
        self.queues().cancel_copies(id, by)
    }

    fn publish(
        &self,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        if self.bus.has_history() || self.is_durable() {
            return Box::pin(self.publish_durably(message, deadline));
        }
        Box::pin(async move { self.bus.publish(message) })
    }

    fn event_range(&self, _: Instant) -> BoxFuture<'_, Result<EventRange, TransportError>> {
        Box::pin(async move {
            Ok(EventRange::new(self.bus.epoch.0, self.bus.events.first(), self.bus.events.last()))
        })
    }

    fn last_event<'a>(
        &'a self,
        names: &'a [&'static str],
        _: Instant,
    ) -> BoxFuture<'a, Result<u64, TransportError>> {
        Box::pin(async move { Ok(self.bus.events.last_of(names)) })
    }

    fn read_events<'a>(
        &'a self,
        names: &'a [&'static str],
        first: u64,
        _: Instant,
    ) -> BoxFuture<'a, Result<Box<dyn EventReader>, TransportError>> {
        let reader = reader::LogReader { bus: self.bus.clone(), names: names.to_vec(), next: first };
        Box::pin(std::future::ready(Ok(Box::new(reader) as _)))
    }

    fn next_in_partition(
        &self,
        partition: u8,
        first: u64,
        _: Instant,
    ) -> BoxFuture<'_, Result<Option<ReadEvent>, TransportError>> {
        Box::pin(async move { Ok(reader::next_in_partition(&self.bus, partition, first)) })
    }

    fn enqueue(
        &self,
        message: Outgoing,
        due: Option<SystemTime>,
        by: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        self.queues().enqueue(message, due, by)
    }

    fn cancel(&self, id: Uuid, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        self.queues().cancel(id, by)
    }

    fn dead_letter(&self, letter: DeadLetter, by: Instant) -> BoxFuture<'_, Result<u64, TransportError>> {
        self.queues().dead_letter(self.service(), letter, by)
    }

    fn dead_letters(&self) -> Option<Arc<dyn DeadLetters>> {
        Some(self.queues().dead_letters())
    }

    fn pauses(&self) -> Option<BrokerPauses> {
        let new = || BrokerPauses {
            changes: Some(tokio::sync::watch::Sender::default()),
            ..BrokerPauses::new(InProcessStores::default())
        };
        Some(self.bus.pauses.get_or_init(new).clone())
    }

    fn copies(&self) -> Option<&dyn crate::backend::transport::StoredCopies> {
        Some(self)
    }

    fn parking(&self) -> Option<Arc<dyn ParkingStore>> {
        Some(self.queues().parking(self.service()))
    }

    fn serve(&self, spec: ServeSpec, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            self.bus.serve(spec.name, self.open_membership()?, serve);
            Ok(())
        })
    }

    fn prepare_groups<'a>(
        &'a self,
        plan: &'a crate::backend::transport::GroupPlan,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        // The relay starts before the consumers, and its events must find their groups.
        if let Some(table) = self.table() {
            plan.groups().for_each(|(group, _, names)| table.add_group(group, &names));
            return Box::pin(std::future::ready(Ok(())));
        }
        Box::pin(async move { consumer::prepare_groups(&self.bus, &self.open_membership()?.identity, plan) })
    }

    fn consume(
        &self,
        spec: ConsumeSpec,
        consume: Arc<dyn Consume>,
    ) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            let membership = self.open_membership()?;
            let table = self.table().inspect(|table| table.consume(&membership, &spec, &consume));
            if table.is_none() || matches!(spec.subscription, Subscription::Node | Subscription::View) {
                consumer::start(&self.bus, &membership, spec, consume);
            }
            Ok(())
        })
    }

    fn leave(&self, deadline: Instant) -> BoxFuture<'_, LeaveReport> {
        Box::pin(async move {
            let Some(membership) = self.membership() else { return LeaveReport::default() };
            let report = self.bus.leave(&membership, deadline).await;
            if let Some(table) = self.table() {
                // A row that stays is delivered again, and finds its claim completed.
                let _ = timeout_at(
                    deadline.max(Instant::now() + LAST_DELETE_MIN),
                    join3(table.tasks.rest(), table.write_deferred(), table.unlist()),
                )
                .await;
            }
            report
        })
    }

    fn close(&self, by: Instant) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Local calls outlast `leave`.
            if let Some(table) = self.table()
                && !matches!(timeout_at(by, table.write_deferred()).await, Ok(Ok(())))
            {
                tracing::warn!(
                    "failed to store what handlers enqueued or published during their transactions"
                );
            }
        })
    }

    fn abandon(&self) {
        if let Some(membership) = self.membership() {
            self.bus.remove(&membership);
        }
    }

    fn health(&self) -> TransportHealth {
        self.table().map_or(TransportHealth::Up, |table| table.health())
    }

    fn warnings(&self) -> Vec<String> {
        self.table().map(|table| table.warnings()).unwrap_or_default()
    }

    fn broker_time(&self) -> Option<SystemTime> {
        self.bus.time_after_skips()
    }

    fn test_clock(&self) -> Option<&Arc<TestClock>> {
        self.bus.clock.get()
    }

    fn in_process(&self) -> Option<&InProcess> {
        Some(self)
    }
}

fn unencodable(error: CodecError) -> TransportError {
    TransportError::new(TransportErrorKind::Refused, error)
}

/// A message as the other side gets it.
fn arrival(message: Outgoing, encodes: bool) -> Result<Incoming, TransportError> {
    let payload = if encodes {
        let (codec, bytes) = message.payload.encoded(Codec::default()).map_err(unencodable)?;
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(TransportErrorKind::TooLarge.into());
        }
        Payload::Bytes { codec, bytes }
    } else {
        message.payload
    };
    let name = message.name.into();
    Ok(Incoming {
        name,
        payload,
        envelope: message.envelope,
        received: Instant::now(),
        position: None,
        stored: None,
    })
}

/// An answer as the caller gets it, after a journey over a wire. The handler ran, so what cannot travel is a fault.
fn encoded_answer(answered: Response) -> Response {
    let encode = |payload: Payload| {
        let (codec, bytes) = payload.encoded(Codec::default()).map_err(DeliveryError::fault)?;
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(DeliveryError::fault(format!(
                "the reply has {} bytes, more than the bus carries",
                bytes.len()
            )));
        }
        Ok(Payload::Bytes { codec, bytes })
    };
    let encoded = match answered {
        Response::Replied { payload, replayed } => {
            encode(payload).map(|payload| Response::Replied { payload, replayed })
        }
        Response::Rejected { payload, replayed } => {
            encode(payload).map(|payload| Response::Rejected { payload, replayed })
        }
        Response::Failed(failed) => Err(DeliveryError::from_wire(failed.to_wire())),
    };
    encoded.unwrap_or_else(Response::Failed)
}
