//! Finds out which of a node's commands are enqueued, and starts a reader for each of their queues.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use async_nats::{Subject, Subscriber};
use bytes::Bytes;
use convoke_core::backend::{backoff::shortened, sync::Mutex, transport::ConsumeSpec};
use futures_util::StreamExt;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    JOB_SOURCES, JobQueue, StoredJobs,
    notice::JobNotice,
    queue::consumer_name,
    rivals::REPEAT_EVERY,
    takeover::{self, Takeover},
    window::JobPool,
};
use crate::{
    base::{
        error::Error,
        subjects::{StreamSource, is_word},
        task::spawn_owned,
    },
    connection::fire::post,
    consumer::EventConsumer,
    jetstream::api::{self, ApiError},
    wire::is_inbox,
};

/// The longest interval between two polls. They find the commands that no notice announced.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// The interval at which a stream's consumers are listed although their number is the same.
const LIST_EVERY: Duration = Duration::from_secs(30);
/// Commands in one notice, so that it stays below the server's `max_payload`.
const NOTICE_COMMANDS_MAX: usize = 256;
/// Replayed dead letters in flight for each queue.
const REPLAYS_IN_FLIGHT_MAX: usize = 16;

/// Reads the enqueued commands of a node.
pub(crate) struct JobSupervisor {
    /// Each reader is a copy of it for one queue.
    template: EventConsumer,
    pool: JobPool,
    readers: Mutex<BTreeMap<JobQueue, AbortOnDropHandle<()>>>,
}

/// The consumers of a stream when they were last listed.
struct ConsumerListing {
    count: u64,
    at: Instant,
    /// The services that have a consumer of storage format 2.
    services: Vec<String>,
}

impl JobSupervisor {
    pub(crate) fn new(mut template: EventConsumer) -> Self {
        let commands = std::mem::take(&mut template.spec.names);
        let by_consumer = || commands.into_iter().map(|command| (consumer_name(command), command)).collect();
        template.server.jobs.handled.get_or_init(by_consumer);
        Self { pool: JobPool::new(template.spec.in_flight_max), template, readers: Mutex::default() }
    }

    /// Runs until the node leaves. `started` is told when the first poll has succeeded.
    pub(crate) async fn run(self, started: oneshot::Sender<Result<(), Error>>) {
        tokio::select! {
            () = self.template.server.work.leaving.cancelled() => {}
            () = self.supervise(started) => {}
        }
        let readers = std::mem::take(&mut *self.readers.lock());
        for reader in readers.into_values() {
            drop(reader.await); // a panic has been logged already
        }
    }

    async fn supervise(&self, started: oneshot::Sender<Result<(), Error>>) {
        let EventConsumer { server, names, .. } = &self.template;
        server.health.consumer_waits(&self.template.name, "the node is still starting it");
        // Subscribes before the first poll, so that a command is either found by it or announced after it.
        let notices = server.link.subscribe(&names.job_notices(), POLL_EVERY, POLL_EVERY).await;
        tokio::select! {
            () = self.listen(notices) => {}
            () = self.poll(started) => {}
            never = self.repeat_shared_commands() => match never {},
        }
    }

    async fn poll(&self, started: oneshot::Sender<Result<(), Error>>) {
        let EventConsumer { server, name, .. } = &self.template;
        let (mut started, mut listings, mut takeover) = (Some(started), BTreeMap::new(), Takeover::default());
        let mut breaks = 0;
        while self.template.streams_ready().await {
            let breaks_now = server.link.watch().borrow().breaks;
            if std::mem::replace(&mut breaks, breaks_now) != breaks_now {
                takeover.reset();
            }
            match self.poll_once(&mut listings, &mut takeover).await {
                Ok(()) => {
                    server.health.consumer_runs(name);
                    if let Some(started) = started.take() {
                        let handled = server.jobs.handled.get().into_iter().flat_map(|all| all.values());
                        self.announce_handled(&handled.copied().collect::<Vec<_>>());
                        drop(started.send(Ok(())));
                    }
                }
                Err(error) => {
                    if error.err_code() == api::STREAM_NOT_FOUND {
                        server.health.recheck();
                    }
                    takeover.reset();
                    server.health.consumer_waits(name, format!("failed to look for new commands: {error}"));
                }
            }
            sleep(shortened(POLL_EVERY)).await;
        }
    }

    async fn poll_once(
        &self,
        listings: &mut BTreeMap<StreamSource, ConsumerListing>,
        takeover: &mut Takeover,
    ) -> Result<(), ApiError> {
        let EventConsumer { server, names, .. } = &self.template;
        let mut outcome = Ok(());
        for source in JOB_SOURCES {
            // A stream without a leader must not hide the commands in the others.
            outcome = outcome.and(self.poll_stream(source, listings).await);
        }
        outcome?;
        let services = listings.values().flat_map(|listing| &listing.services);
        let services: BTreeSet<_> = services.map(String::as_str).collect();
        takeover.advance(server, names, services).await
    }

    async fn poll_stream(
        &self,
        source: StreamSource,
        listings: &mut BTreeMap<StreamSource, ConsumerListing>,
    ) -> Result<(), ApiError> {
        let EventConsumer { server, names, .. } = &self.template;
        let StoredJobs { queues, consumers: count } =
            StoredJobs::of(&server.requests, names, source, &server.jobs.pattern()).await?;
        queues.into_keys().for_each(|queue| self.read(queue));
        if listings.get(&source).is_some_and(|last| last.count == count && last.at.elapsed() < LIST_EVERY) {
            return Ok(());
        }
        // A queue that other nodes keep empty shows only by its consumer.
        let consumers = server.requests.consumer_names(&names.stream(source)).await?;
        consumers.iter().filter_map(|name| self.queue_of(source, name)).for_each(|queue| self.read(queue));
        let services = consumers.iter().filter_map(|name| takeover::service_of(name)).map(str::to_owned);
        listings.insert(source, ConsumerListing { count, at: Instant::now(), services: services.collect() });
        Ok(())
    }

    /// Returns the queue of a consumer, if this node handles its command.
    fn queue_of(&self, source: StreamSource, consumer: &str) -> Option<JobQueue> {
        let jobs = &self.template.server.jobs;
        if source != StreamSource::Replays {
            return Some(JobQueue::new(source, jobs.command_of(consumer)?));
        }
        let (consumer, service) = consumer.split_once('=').filter(|(_, service)| is_word(service))?;
        Some(JobQueue::of_replays(service, jobs.command_of(consumer)?))
    }

    fn handled(&self, command: &str) -> Option<&'static str> {
        self.template.server.jobs.command_of(&consumer_name(command)).filter(|own| *own == command)
    }

    /// Starts the reader of a queue, if this node handles its command and has none yet.
    fn read(&self, queue: JobQueue) {
        let Some(command) = self.handled(&queue.command) else { return };
        self.readers.lock().entry(queue).or_insert_with_key(|queue| {
            let mut spec = ConsumeSpec { names: vec![command], ..self.template.spec.clone() };
            if queue.source == StreamSource::Replays {
                spec.in_flight_max = spec.in_flight_max.min(REPLAYS_IN_FLIGHT_MAX);
            }
            let window = self.pool.window(spec.in_flight_max);
            let reader =
                EventConsumer { spec, source: queue.source, name: queue.consumer(), ..self.template.clone() };
            spawn_owned(reader.read_jobs(queue.clone(), window))
        });
    }

    async fn listen(&self, mut notices: Subscriber) {
        while let Some(message) = notices.next().await {
            match serde_json::from_slice(&message.payload) {
                Ok(JobNotice::Enqueued { command, delayed }) => {
                    let source = if delayed { StreamSource::Due } else { StreamSource::Jobs };
                    self.read(JobQueue::new(source, &command));
                }
                Ok(JobNotice::Replaying { command, service }) => {
                    self.expect_replay(&service, &command, message.reply);
                }
                Ok(JobNotice::Handles { service, commands }) => self.note_rival(&service, &commands),
                Err(error) => tracing::debug!(%error, "ignored a notice that could not be decoded"),
            }
        }
    }

    fn expect_replay(&self, service: &str, command: &str, reply: Option<Subject>) {
        if self.handled(command).is_none() || !is_word(service) {
            return;
        }
        self.read(JobQueue::of_replays(service, command));
        if let Some(reply) = reply.filter(is_inbox) {
            drop(post(self.template.server.link.client(), &reply, None, Bytes::new())); // else the dead letter stays longer
        }
    }

    fn note_rival(&self, service: &str, commands: &[String]) {
        let EventConsumer { server, names, .. } = &self.template;
        if service == names.service || !is_word(service) {
            return;
        }
        let Some(command) = commands.iter().find_map(|command| self.handled(command)) else { return };
        if server.jobs.rivals.lock().heard(service, command) {
            tracing::warn!(
                service,
                command,
                "another service also handles a command; both receive it when it is sent"
            );
            self.announce_handled(&[command]);
        }
    }

    async fn repeat_shared_commands(&self) -> Infallible {
        loop {
            sleep(REPEAT_EVERY).await;
            let shared = self.template.server.jobs.rivals.lock().commands();
            self.announce_handled(&shared);
        }
    }

    fn announce_handled(&self, commands: &[&str]) {
        let EventConsumer { server, names, .. } = &self.template;
        for commands in commands.chunks(NOTICE_COMMANDS_MAX) {
            let commands = commands.iter().map(|command| (*command).to_owned()).collect();
            JobNotice::Handles { service: names.service.clone(), commands }.post(&server.link, names);
        }
    }
}
