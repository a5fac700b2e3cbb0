//! A node joins queue groups and reads from streams.

use std::{sync::Arc, time::Duration};

use convoke_core::backend::transport::{
    Consume, ConsumeSpec, GroupPlan, Serve, ServeSpec, Subscription, TransportError, TransportErrorKind,
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout, timeout_at},
};

use super::{START_WAIT, Transport, no_name};
use crate::{
    base::{
        error::Error,
        subjects::{ConsumerPartitions, NodeSubjects, RANGES, StreamSource},
        task::spawn_owned,
    },
    connection::denied::DeniedSubject,
    consumer::{EventConsumer, Settling},
    dead_letters::max_deliver::MaxDeliverWatch,
    jobs::JobSupervisor,
    partitions::{ConsumerGroups, GroupMembers, PartitionRebalancer, default_ranges},
    responder::{RequestResponder, discovery_responder::DiscoveryResponder},
    stores::NodeRecords,
};

/// The longest time that joining a group may wait for room, and for the server to know.
const JOIN_WAIT: Duration = Duration::from_secs(2);
/// Replayed dead letters in flight per consumer, besides its other messages.
const REPLAYS_IN_FLIGHT_MAX: usize = 16;
/// The consumer of what the server gave up.
const MAX_DELIVER: &str = "max-deliver";

/// Receives the result of a consumer's first attach.
type FirstAttach = oneshot::Receiver<Result<(), Error>>;

impl Transport {
    pub(super) async fn join(&self, spec: ServeSpec, serve: Arc<dyn Serve>) -> Result<(), TransportError> {
        let subject = self.names()?.request(spec.kind, spec.name).ok_or_else(|| no_name(spec.name))?;
        self.begin_serving(self.member(spec.name, subject, None, serve)?).await
    }

    /// Starts the task that answers discovery requests.
    pub(super) async fn answer_discovery(&self, names: &NodeSubjects) -> Result<(), TransportError> {
        let inspector = Arc::clone(&self.inspector);
        let responder = DiscoveryResponder::subscribe(&self.server, names, inspector).await?;
        self.tasks().loops.push(spawn_owned(responder.run()));
        Ok(())
    }

    /// Answers what is sent to this node by its id. It subscribes name by name, so that permissions can keep other
    /// services from listening.
    pub(super) async fn join_by_id(&self, serve: Arc<dyn Serve>) -> Result<(), TransportError> {
        let prefix = self.names()?.forwarded();
        for name in serve.forwarded_names().unwrap_or_else(|| vec![">"]) {
            let subject = format!("{prefix}{name}");
            self.begin_serving(self.member("forward", subject, Some(prefix.len()), Arc::clone(&serve))?)
                .await?;
        }
        Ok(())
    }

    fn member(
        &self,
        name: &str,
        subject: String,
        name_after: Option<usize>,
        serve: Arc<dyn Serve>,
    ) -> Result<RequestResponder, TransportError> {
        Ok(RequestResponder {
            name: name.into(),
            name_after,
            subject,
            group: self.names()?.service.clone(),
            server: self.server.clone(),
            serve,
            stall_detector: Arc::clone(&self.stall_detector),
        })
    }

    async fn begin_serving(&self, member: RequestResponder) -> Result<(), TransportError> {
        let deadline = Instant::now() + JOIN_WAIT;
        let busy =
            || TransportError::new(TransportErrorKind::Unavailable, "the connection's send buffer is full");
        let subscriber = timeout_at(deadline, member.join())
            .await
            .map_err(|_| busy())?
            .map_err(|error| TransportError::new(TransportErrorKind::Refused, error))?;
        self.tasks().loops.push(spawn_owned(member.run(subscriber)));
        if self.server.link.is_connected() {
            // when it fails the link just broke: the group is joined again when it is back
            drop(self.server.requests.barrier(deadline).await);
            // the client tells what was denied in a task of its own, which has run by the second answer
            drop(self.server.requests.barrier(deadline).await);
            self.check_denied(|denied| denied.subscribe)?;
        }
        Ok(())
    }

    /// Checks that the server denied nothing without which the node would wait for ever.
    fn check_denied(&self, needed: fn(&DeniedSubject) -> bool) -> Result<(), TransportError> {
        match self.server.link.denied().into_iter().find(needed) {
            Some(denied) => Err(TransportError::new(TransportErrorKind::Refused, denied.to_string())),
            None => Ok(()),
        }
    }

    /// Holds all consumers back until the groups' starts are known. Without a server, that goes on in the background.
    pub(super) async fn start_groups(&self, plan: &GroupPlan) -> Result<(), TransportError> {
        let groups = ConsumerGroups { names: self.names()?.clone(), server: self.server.clone() };
        let is_up = self.server.link.is_connected() && self.server.health.was_ready();
        if plan.is_trial() {
            // Without an answer in time, the plan is still checked when its starts are fixed.
            if is_up
                && let Ok(Err(error)) = timeout(START_WAIT, groups.fix_starts(plan)).await
                && error.is_permanent()
            {
                return Err(error.into());
            }
            return Ok(());
        }
        self.default_ranges.get_or_init(|| default_ranges(plan));
        self.server.starts.set(None);
        self.server.health.hold_for_start(plan.starts_now());
        let prepared = self.start_task(|done| groups.prepare(plan.clone(), done));
        if !is_up {
            return Ok(());
        }
        match timeout(START_WAIT, prepared).await {
            Ok(Ok(outcome)) => outcome.map_err(TransportError::from),
            _ => self.check_denied(|_| true),
        }
    }

    pub(super) async fn attach(
        &self,
        spec: ConsumeSpec,
        consume: Arc<dyn Consume>,
    ) -> Result<(), TransportError> {
        let names = self.names()?;
        if let Some(bad) =
            spec.names.iter().find(|name| names.stored_in_all(StreamSource::Events, name).is_none())
        {
            return Err(no_name(bad));
        }
        if spec.names.is_empty() {
            return Err(TransportError::new(
                TransportErrorKind::Refused,
                "a consumer needs at least one message name",
            ));
        }
        let name = names.consumer(&spec.subscription, &self.instance)?;
        let running = (spec.subscription == Subscription::Jobs, name.clone());
        if !self.consumers.lock().insert(running) {
            let text =
                format!("the consumer {name} is already running: give one specification with all names");
            return Err(TransportError::new(TransportErrorKind::Refused, text));
        }
        let attached = self.start_consumers(spec, consume, &name)?;
        if !self.server.link.is_connected() {
            return Ok(());
        }
        let deadline = Instant::now() + START_WAIT;
        for first in attached {
            match timeout_at(deadline, first).await {
                Ok(Ok(outcome)) => outcome.map_err(TransportError::from)?,
                // it goes on in the background, and its health tells; but not when it never can
                _ => self.check_denied(|_| true)?,
            }
        }
        Ok(())
    }

    /// Starts the task that makes dead letters of what the server gives up; one node of all does it.
    pub(super) fn watch_max_deliver(&self, names: &NodeSubjects) -> Result<(), TransportError> {
        let (server, node) = (self.server.clone(), Arc::clone(&self.inspector));
        let watch = Arc::new(MaxDeliverWatch { names: names.clone(), server, node });
        let subscription = Subscription::Group(MAX_DELIVER.to_owned());
        let spec = ConsumeSpec { subscription, names: Vec::new(), in_flight_max: REPLAYS_IN_FLIGHT_MAX };
        let consumer = self.consumer(StreamSource::MaxDeliver, spec, watch, MAX_DELIVER)?;
        drop(self.start_task(|attached| consumer.run(attached)));
        Ok(())
    }

    /// Starts the consumers of a subscription.
    fn start_consumers(
        &self,
        spec: ConsumeSpec,
        consume: Arc<dyn Consume>,
        name: &str,
    ) -> Result<Vec<FirstAttach>, TransportError> {
        let events = self.consumer(StreamSource::Events, spec.clone(), Arc::clone(&consume), name)?;
        let replays = || {
            let bounded =
                ConsumeSpec { in_flight_max: spec.in_flight_max.min(REPLAYS_IN_FLIGHT_MAX), ..spec.clone() };
            let name = self.names()?.replay_consumer(&spec.subscription);
            self.consumer(StreamSource::Replays, bounded, consume, &name)
        };
        Ok(match &spec.subscription {
            Subscription::Jobs => {
                let jobs = JobSupervisor::new(EventConsumer { source: StreamSource::Jobs, ..events });
                vec![self.start_task(|attached| jobs.run(attached))]
            }
            Subscription::View => vec![self.start_task(|attached| events.run(attached))],
            Subscription::Node => {
                [replays()?, events].map(|consumer| self.start_task(|attached| consumer.run(attached))).into()
            }
            Subscription::Group(group) => {
                let (rebalancer, replays) = (self.rebalancer(events, group.clone())?, replays()?);
                vec![self.start_task(|attached| rebalancer.run(replays, attached))]
            }
        })
    }

    fn start_task<F>(&self, run: impl FnOnce(oneshot::Sender<Result<(), Error>>) -> F) -> FirstAttach
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (attached, first) = oneshot::channel();
        self.tasks().loops.push(spawn_owned(run(attached)));
        first
    }

    fn consumer(
        &self,
        source: StreamSource,
        spec: ConsumeSpec,
        consume: Arc<dyn Consume>,
        name: &str,
    ) -> Result<EventConsumer, TransportError> {
        Ok(EventConsumer {
            server: self.server.clone(),
            names: self.names()?.clone(),
            config: self.config.clone(),
            settling: Settling::new(&spec, source, &consume, &self.server.work),
            spec,
            consume,
            source,
            name: name.to_owned(),
            partitions: ConsumerPartitions::All,
            over: None,
        })
    }

    /// A group's partitions are divided over its nodes.
    fn rebalancer(
        &self,
        consumer: EventConsumer,
        group: String,
    ) -> Result<PartitionRebalancer, TransportError> {
        let names = self.names()?;
        let shared = EventConsumer { partitions: ConsumerPartitions::Unkeyed, ..consumer };
        let members = self.members.get_or_init(|| GroupMembers::new(names, &self.instance));
        let tasks = &mut *self.tasks();
        tasks.members.get_or_insert_with(|| members.listen(Arc::clone(&self.server.link)));
        let records = NodeRecords::new(&self.server.link, &self.server.requests, &names.nodes_bucket());
        let ranges = self.config.group_ranges.or(self.default_ranges.get().copied()).unwrap_or(RANGES);
        Ok(PartitionRebalancer::new(shared, Arc::clone(members), records, group, ranges))
    }
}
