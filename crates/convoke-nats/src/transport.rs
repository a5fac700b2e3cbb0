mod batches;
mod copies;
mod jobs;
mod joining;
pub(crate) mod node_id;
mod provision;
mod reading;
mod republishing;
mod requests;
mod service_record;
pub(crate) mod supervisor;

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc, MutexGuard, OnceLock, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use async_nats::Subject;
use convoke_core::{
    BoxFuture, MessageKind,
    backend::{
        pairing::BrokerPairing,
        sync::Mutex,
        transport::{
            BrokerPauses, Cancellation, Capability, Consume, ConsumeSpec, DelayedCommand, DelayedPage,
            EventRange, EventReader, LeaveReport, NodeIdentity, Outgoing, ReadEvent, Receipt, Response,
            ResumePoint, Serve, ServeSpec, TransportError, TransportErrorKind, TransportHealth,
        },
    },
    codec::Codec,
    dead_letter::DeadLetter,
    report::{Backlogs, NodeAnswer, NodeInspector, NodeQuestion},
};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::{
    admin::{
        backlog::{BacklogReader, backlog},
        client::{NamespaceClient, gather_answers},
        delayed::delayed,
    },
    base::{
        config::Config,
        error::Error,
        subjects::{NodeSubjects, StreamSource},
        task::spawn_owned,
    },
    connection::{health::ServerStanding, incidents::Counters, stall::StallDetector},
    dead_letters::{DeadLetterWatch, DeadLetters, parking::ServiceParking},
    partitions::GroupMembers,
    server::ServerAccess,
    stores::WeakStores,
    stores::{Stores, StoresConfig},
    transport::{service_record::ServiceRecord, supervisor::TransportSupervisor},
    wire,
};

/// The time for which a start waits for the server before it goes on without.
const START_WAIT: Duration = Duration::from_secs(3);
/// The time for which what was cut off, and what was said last, may take beyond the deadline of leaving.
const CUT_WAIT: Duration = Duration::from_millis(100);

/// A transport that delivers messages over core NATS and JetStream.
///
/// It connects and reconnects in the background until it is dropped.
/// [`health`](convoke_core::backend::transport::Transport::health) reports the connection's state.
#[derive(Debug)]
pub struct Transport {
    config: Config,
    pub(crate) server: ServerAccess,
    stall_detector: Arc<StallDetector>,
    /// Tells this run from others of the node; ordered by time.
    instance: String,
    names: OnceLock<NodeSubjects>,
    /// Subjects of requests, each made once: a program has so many names and no more.
    subjects: RwLock<HashMap<(MessageKind, &'static str), Subject>>,
    /// Answers for this node, once its handlers are known.
    inspector: Arc<OnceLock<NodeInspector>>,
    /// The members of the groups that this node shares, once it has one.
    members: OnceLock<Arc<GroupMembers>>,
    /// The ranges of a new group if the configuration has no number, once the node's groups are known.
    default_ranges: OnceLock<usize>,
    /// The consumers that run, and whether they are of jobs.
    consumers: Mutex<BTreeSet<(bool, String)>>,
    /// The latest stores that share the connection. A startup checks their buckets too.
    stores: Mutex<WeakStores>,
    /// The bytes of the delayed commands that the server has not confirmed yet.
    scheduling_bytes: AtomicU64,
    tasks: Mutex<TransportTasks>,
}

#[derive(Debug, Default)]
struct TransportTasks {
    supervisor: Option<AbortOnDropHandle<()>>,
    members: Option<AbortOnDropHandle<()>>,
    stall_task: Option<AbortOnDropHandle<()>>,
    metrics: Option<AbortOnDropHandle<()>>,
    dead_letters: Option<AbortOnDropHandle<()>>,
    loops: Vec<AbortOnDropHandle<()>>,
}

impl Transport {
    /// Connects with the default configuration to one server URL, or several separated by commas.
    ///
    /// This succeeds even if the server is unreachable, and keeps connecting in the background.
    ///
    /// # Errors
    /// Returns an error if a URL is malformed.
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, Error> {
        Self::connect_with(Config::new(url)).await
    }

    /// Connects with this configuration. This succeeds even if the server is unreachable.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid, for example a malformed URL or an unreadable file.
    pub async fn connect_with(config: Config) -> Result<Self, Error> {
        Self::connected(config).await
    }

    /// Boxed, so that the way to a server is compiled here, and not once more for each program.
    fn connected(config: Config) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::on_new_connection(config))
    }

    async fn on_new_connection(config: Config) -> Result<Self, Error> {
        let server = ServerAccess::connect(&config).await?;
        Ok(Self {
            config,
            server,
            stall_detector: StallDetector::new(),
            instance: Uuid::now_v7().simple().to_string(),
            names: OnceLock::new(),
            subjects: RwLock::default(),
            inspector: Arc::default(),
            members: OnceLock::new(),
            default_ranges: OnceLock::new(),
            consumers: Mutex::default(),
            stores: Mutex::default(),
            scheduling_bytes: AtomicU64::new(0),
            tasks: Mutex::default(),
        })
    }

    /// Returns the number of requests and publishes that are waiting for a response.
    pub fn calls_waiting(&self) -> usize {
        self.server.requests.waiting()
    }

    /// Returns the incident counts since the transport was created, for a metrics exporter.
    pub fn counters(&self) -> Counters {
        self.server.link.troubles().counters()
    }

    /// Returns a JetStream context on the same connection, for your own buckets and streams.
    ///
    /// Put a timeout around each call, because calls wait while the server is unavailable.
    pub fn jetstream(&self) -> async_nats::jetstream::Context {
        self.server.link.jetstream().clone()
    }

    /// Returns a handle to a namespace's dead letters. It works without starting a node.
    ///
    /// # Errors
    /// Returns an error if the namespace is invalid.
    pub fn dead_letters_of(&self, namespace: &str) -> Result<DeadLetters, Error> {
        DeadLetters::new(namespace, self.server.clone())
    }

    /// Returns a client that calls a namespace's nodes. It works without starting a node.
    ///
    /// # Errors
    /// Returns an error if the namespace is invalid.
    pub fn client_of(&self, namespace: &str) -> Result<NamespaceClient, Error> {
        NamespaceClient::new(namespace, self.server.clone())
    }

    /// Waits until a server is connected. Use it in programs that cannot do anything without one.
    ///
    /// # Errors
    /// Returns an error if the time runs out or the server rejects the credentials.
    pub async fn reach(&self, within: Duration) -> Result<(), Error> {
        crate::admin::check::reach(&self.server.link, &self.config, within).await
    }

    /// Returns stores with the default configuration on the same connection. They stop working when the
    /// transport closes.
    pub fn stores(&self) -> Stores {
        self.stores_with(StoresConfig::default()).expect("the defaults were checked by a test")
    }

    /// Like [`stores`](Self::stores), with a custom configuration.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid.
    pub fn stores_with(&self, stores: StoresConfig) -> Result<Stores, Error> {
        let stores = Stores::on(&self.server.link, &self.server.requests, &self.config, stores)?;
        *self.stores.lock() = stores.downgrade();
        Ok(stores)
    }

    fn names(&self) -> Result<&NodeSubjects, TransportError> {
        self.names
            .get()
            .ok_or_else(|| TransportError::new(TransportErrorKind::Refused, "the transport was not opened"))
    }

    /// Waits for the check of the storage format, unless there is no connection to check it over.
    async fn writable(&self, deadline: Instant) -> Result<(), TransportError> {
        let deadline = if self.server.link.is_connected() { deadline } else { Instant::now() };
        self.server.health.writable(deadline).await
    }

    fn tasks(&self) -> MutexGuard<'_, TransportTasks> {
        self.tasks.lock()
    }

    async fn start(&self, identity: &NodeIdentity) -> Result<(), TransportError> {
        let names = NodeSubjects::new(identity)?;
        let names = self.names.get_or_init(|| names);
        let supervisor = TransportSupervisor {
            server: self.server.clone(),
            config: self.config.clone(),
            names: names.clone(),
            instance: self.instance.clone(),
            buckets: self.stores.lock().buckets(),
        };
        self.server.health.hold_writes(true);
        let mut standing = self.server.health.watch();
        self.answer_discovery(names).await?; // first, so that a missing permission ends the start
        self.tasks().supervisor = Some(spawn_owned(supervisor.run()));
        self.tasks().stall_task =
            Some(spawn_owned(Arc::clone(&self.stall_detector).run(Arc::clone(&self.server.link))));
        self.tasks().metrics = crate::admin::metrics::register_metrics(&self.server, names);
        self.tasks().dead_letters = Some(spawn_owned(DeadLetterWatch::new(&self.server, names).run()));
        self.watch_max_deliver(names)?;
        let settled =
            |standing: &ServerStanding| matches!(standing, ServerStanding::Ready | ServerStanding::Failed(_));
        let first = timeout(START_WAIT, standing.wait_for(settled)).await;
        match first {
            Ok(Ok(standing)) => match &*standing {
                ServerStanding::Failed(why) => {
                    Err(TransportError::new(TransportErrorKind::Refused, why.clone()))
                }
                _ => Ok(()),
            },
            _ => Ok(()), // it goes on in the background, and its health tells
        }
    }

    /// Encodes before there is a future, as [`ask`](Self::ask) does.
    fn store(
        &self,
        message: Outgoing,
        deadline: Instant,
    ) -> Result<impl Future<Output = Result<Receipt, TransportError>> + Send + '_, TransportError> {
        let (codec, payload) = encode(&message)?;
        let subject = self.names()?.stored(StreamSource::Events, message.partition, message.name);
        let subject = Subject::from(subject.ok_or_else(|| no_name(message.name))?);
        let headers = move || wire::event_headers(&message.envelope, codec);
        Ok(self.server.publisher.publish_with(subject, headers, payload, deadline))
    }

    async fn go(&self, deadline: Instant) -> LeaveReport {
        let work = &self.server.work;
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let (finished, handed_back) = (count(&work.finished), count(&work.handed_back));
        work.leaving.cancel();
        let loops = std::mem::take(&mut self.tasks().loops);
        let quiet = async {
            for running in loops {
                drop(running.await); // a panic has been logged already
            }
            work.idle().await;
        };
        drop(timeout_at(deadline, quiet).await); // what is not quiet by then is counted as lost
        let lost = work.running();
        work.cut.cancel();
        drop(timeout(CUT_WAIT, work.idle()).await); // what was cut off gives its events back
        drop(self.server.requests.barrier(Instant::now() + CUT_WAIT).await); // replies are written before we go
        LeaveReport {
            finished: count(&work.finished) - finished,
            handed_back: count(&work.handed_back) - handed_back,
            lost: u64::try_from(lost).unwrap_or(u64::MAX),
            waiting: 0, // the node counts those
        }
    }

    async fn end(&self, deadline: Instant) {
        drop(std::mem::take(&mut *self.tasks()));
        // the order matters: draining closes the connection, whatever is still to be written
        drop(timeout_at(deadline, self.server.link.client().flush()).await);
        drop(timeout_at(deadline, self.server.link.client().drain()).await);
    }
}

fn encode(message: &Outgoing) -> Result<(Codec, bytes::Bytes), TransportError> {
    let refused = |error| TransportError::new(TransportErrorKind::Refused, error);
    message.payload.encoded(Codec::default()).map_err(refused)
}

fn no_name(name: &str) -> TransportError {
    let text = format!(
        "{name:?} is not a valid wire name: use words of letters, digits, `-` and `_` with dots between them"
    );
    TransportError::new(TransportErrorKind::Refused, text)
}

impl convoke_core::backend::transport::Transport for Transport {
    fn capability(&self) -> Capability {
        Capability { name: "nats", networked: true }
    }
    fn open<'a>(&'a self, node: &'a NodeIdentity) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(self.start(node))
    }
    fn request(
        &self,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Response, TransportError>> {
        if self.server.link.moves().is_moving() {
            return Box::pin(self.ask_after_move(None, message, deadline));
        }
        match self.ask(&message, deadline) {
            Ok(asking) => Box::pin(asking),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }
    fn request_node<'a>(
        &'a self,
        node: &'a str,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Response, TransportError>> {
        if self.server.link.moves().is_moving() {
            return Box::pin(self.ask_after_move(Some(node), message, deadline));
        }
        match self.ask_node(node, &message, deadline) {
            Ok(asking) => Box::pin(asking),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }
    fn serve_node(&self, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(self.join_by_id(serve))
    }
    fn inspected_by(&self, inspector: NodeInspector) {
        drop(self.inspector.set(inspector)); // a transport belongs to one node
    }
    fn ask_nodes(&self, question: NodeQuestion, deadline: Instant) -> BoxFuture<'_, Vec<NodeAnswer>> {
        Box::pin(async move {
            let Some(names) = self.names.get() else { return Vec::new() };
            let subject = names.question(Some(&names.service));
            gather_answers(&self.server.link, subject, question, deadline).await.unwrap_or_default()
        })
    }
    fn backlog(&self, deadline: Instant) -> BoxFuture<'_, Result<u64, TransportError>> {
        Box::pin(async move {
            let backlog = backlog(&self.server, self.names()?);
            timeout_at(deadline, backlog).await.map_err(|_| TransportErrorKind::TimedOut)?
        })
    }
    fn backlogs<'a>(
        &'a self,
        node: Option<&'a str>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Backlogs, TransportError>> {
        Box::pin(
            async move { BacklogReader::of_node(&self.server, self.names()?, node, deadline).read().await },
        )
    }
    fn delayed(
        &self,
        after: u64,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<DelayedPage, TransportError>> {
        Box::pin(async move { delayed(&self.server, self.names()?, after, limit, deadline).await })
    }
    fn publish(
        &self,
        message: Outgoing,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        match self.store(message, deadline) {
            Ok(storing) => Box::pin(storing),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }
    fn enqueue(
        &self,
        message: Outgoing,
        due: Option<SystemTime>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        Box::pin(self.store_job(message, due, None, deadline))
    }
    fn cancel(&self, id: Uuid, deadline: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        Box::pin(self.cancel_job(id, deadline))
    }
    fn find_delayed(
        &self,
        id: Uuid,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<DelayedCommand>, TransportError>> {
        Box::pin(self.find_job(id, by))
    }
    fn enqueue_copy(
        &self,
        job: u128,
        message: Outgoing,
        due: SystemTime,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Receipt, TransportError>> {
        Box::pin(self.store_job(message, Some(due), Some(job), deadline))
    }
    fn delayed_copies(
        &self,
        id: Uuid,
        by: Instant,
    ) -> BoxFuture<'_, Result<Vec<DelayedCommand>, TransportError>> {
        Box::pin(self.find_job_copies(id, by))
    }
    fn cancel_copies(
        &self,
        id: Uuid,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Cancellation, TransportError>> {
        Box::pin(self.cancel_job_copies(id, deadline))
    }
    fn broker_time(&self) -> Option<SystemTime> {
        self.server.clock.now()
    }
    fn dead_letter(
        &self,
        letter: DeadLetter,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<u64, TransportError>> {
        Box::pin(async move {
            let subject = self.names()?.dead(&letter.message.name);
            self.server.publisher.dead_letter(&subject, &letter, deadline).await
        })
    }
    fn dead_letters(&self) -> Option<Arc<dyn convoke_core::dead_letter::DeadLetters>> {
        let letters = self.dead_letters_of(&self.names.get()?.namespace);
        Some(Arc::new(letters.expect("the namespace was checked when it was opened")))
    }
    fn copies(&self) -> Option<&dyn convoke_core::backend::transport::StoredCopies> {
        Some(self)
    }
    fn event_batches(&self, count: usize) -> Option<&dyn convoke_core::backend::transport::EventBatches> {
        self.takes_batch_of(count).then_some(self)
    }
    fn parking(&self) -> Option<Arc<dyn convoke_core::backend::transport::ParkingStore>> {
        Some(Arc::new(ServiceParking { names: self.names.get()?.clone(), server: self.server.clone() }))
    }
    fn pairing(&self, namespace: &str, service: &str) -> Option<BrokerPairing> {
        let names = NodeSubjects::of_service(namespace, service).ok()?;
        let record =
            ServiceRecord::new(&self.server, &names, names.pairing_record(), self.names.get().is_some());
        Some(BrokerPairing::new(record, self.config.profile))
    }
    fn pauses(&self) -> Option<BrokerPauses> {
        let names = self.names.get()?;
        Some(BrokerPauses::new(ServiceRecord::new(&self.server, names, names.pause_record(), true)))
    }
    fn event_stream_size(&self) -> Option<u64> {
        Some(self.config.events_size())
    }
    fn event_retention(&self) -> Option<Duration> {
        Some(self.server.limits.event_age(&self.config))
    }
    fn find_published<'a>(
        &'a self,
        events: &'a [Outgoing],
        age: Duration,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<Uuid>, TransportError>> {
        Box::pin(async move {
            timeout_at(deadline, self.find_stored(events, age))
                .await
                .map_err(|_| TransportErrorKind::TimedOut)?
        })
    }
    fn event_range(&self, deadline: Instant) -> BoxFuture<'_, Result<EventRange, TransportError>> {
        Box::pin(self.confirmed_range(deadline))
    }
    fn first_lost(
        &self,
        known: ResumePoint,
        by: Instant,
    ) -> BoxFuture<'_, Result<Option<u64>, TransportError>> {
        Box::pin(self.lost_from(known, by))
    }
    fn last_event<'a>(
        &'a self,
        names: &'a [&'static str],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<u64, TransportError>> {
        Box::pin(self.last_of(names, deadline))
    }
    fn next_in_partition(
        &self,
        partition: u8,
        first: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<ReadEvent>, TransportError>> {
        Box::pin(self.next_event_in(partition, first, deadline))
    }
    fn read_events<'a>(
        &'a self,
        names: &'a [&'static str],
        first: u64,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Box<dyn EventReader>, TransportError>> {
        Box::pin(async move {
            self.writable(deadline).await?; // a reader is a consumer
            self.open_reader(names, first, deadline).await
        })
    }
    fn serve(&self, spec: ServeSpec, serve: Arc<dyn Serve>) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(self.join(spec, serve))
    }
    fn prepare_groups<'a>(
        &'a self,
        plan: &'a convoke_core::backend::transport::GroupPlan,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(self.start_groups(plan))
    }
    fn consume(
        &self,
        spec: ConsumeSpec,
        consume: Arc<dyn Consume>,
    ) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(self.attach(spec, consume))
    }
    fn leave(&self, deadline: Instant) -> BoxFuture<'_, LeaveReport> {
        Box::pin(self.go(deadline))
    }
    fn close(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(self.end(deadline))
    }
    fn abandon(&self) {
        self.server.work.leaving.cancel();
        self.server.work.cut.cancel();
        drop(std::mem::take(&mut *self.tasks())); // ends the loops, which unsubscribes
    }
    fn health(&self) -> TransportHealth {
        self.server.health.health(&self.server.link)
    }
    fn warnings(&self) -> Vec<String> {
        let denied = self.server.link.denied().into_iter().filter(|denied| !denied.subscribe);
        let denied = denied.map(|denied| denied.to_string());
        self.server
            .link
            .troubles()
            .lately()
            .into_iter()
            .chain(denied)
            .chain(self.server.publisher.room.warning())
            .chain(self.server.health.warnings())
            .chain(self.server.jobs.warnings())
            .chain(self.server.clock.finding().map(|finding| finding.to_string()))
            .collect()
    }
}
