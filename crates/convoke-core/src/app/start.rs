use std::{
    collections::{HashMap, HashSet},
    fmt,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use futures_util::future::try_join_all;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};
use tracing::{debug, info, warn};

use super::read_models;
use crate::{
    BoxFuture,
    backend::{
        format::NewerRecords,
        pairing::PairingSides,
        report::NodeInspector,
        stores::Stores,
        transport::{ConsumeSpec, GroupPlan, NodeIdentity, ServeSpec, Subscription, Transport},
    },
    base::log_limit::OutageLines,
    config::Config,
    handler::{OnDead, behavior::Wrap, description::Description, registry::RegisteredHandler},
    in_process::{InProcessStores, check_waiting_events, prepare_waiting_work},
    message::{MessageKind, start_error::Error},
    runtime::{
        claim::Leases,
        claim_queues::ClaimQueues,
        consumer::{ConsumerHandlers, ConsumerService, ForwardedAnswer},
        dispatch::{EndpointServer, HandlerEndpoint, HandlerInfo},
        fresh::{FreshViews, ViewGaps},
        leading::NodeLeadership,
        lifecycle::Node,
        limits::ExclusiveKeys,
        live::LiveListeners,
        mediator::RetryBudget,
        metrics::CallMetrics,
        node::{
            FailingHandlers, HealthCheck, LastFine, NodeActivity, NodeBacklogs, NodeInner, NodePauses,
            StreamGaps,
        },
        outbox::OutboxRelay,
        pairing::PairingGuard,
        projection::{KeptType, Projections},
        readiness,
        report::{JobMailbox, register_metrics},
        shared::NodeShared,
        singleton::{self, SingletonTask},
    },
    schedule::{self, ScheduledHandler},
    workflow::{QueueWatch, WaitTimers},
};

/// An app that passed the wiring checks and has not connected yet.
pub struct Built {
    pub(super) identity: NodeIdentity,
    pub(super) config: Config,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) stores: Stores,
    pub(super) leading: Option<NodeLeadership>,
    pub(super) singletons: Vec<Box<dyn SingletonTask>>,
    pub(super) health_checks: Vec<HealthCheck>,
    pub(super) registered: Vec<RegisteredHandler>,
    pub(super) scheduled: Vec<ScheduledHandler>,
    pub(super) groups: GroupPlan,
    pub(super) wraps: Vec<Wrap>,
    pub(super) carried: Vec<String>,
    pub(super) caller_rules: crate::runtime::claim::request_mark::CallerRules,
    pub(super) tenant_header: Option<String>,
    pub(super) live: LiveListeners,
    pub(super) awaited: HashSet<&'static str>,
    pub(super) kept: Vec<KeptType>,
    pub(super) views_may_forget: bool,
    /// What to do, when nothing is handled and that looks like a mistake.
    pub(super) forgotten: Option<&'static str>,
    /// Likely mistakes that did not fail the build.
    pub(super) warnings: Vec<String>,
}

impl Built {
    /// Returns one line per handler: its kind, wire name, handler name, the nodes that run it, and its source
    /// location.
    pub fn catalogue(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.registered.iter().map(|h| line(&h.info)).collect();
        lines.sort();
        lines
    }

    /// Returns a description of the service.
    pub fn describe(&self) -> Description {
        let singletons = self.leading.as_ref().map_or_else(Vec::new, |leading| leading.singletons.names());
        let keeps = self.kept.iter().map(|kept| kept.name.to_owned()).collect();
        Description::of(
            &self.identity,
            self.registered.iter().map(|handler| &handler.info),
            singletons,
            keeps,
            self.tenant_header.clone(),
        )
    }

    /// Logs the warnings, and the handlers that were found, because a crate that is not linked is not found.
    fn log_catalogue(&self) {
        let node = &self.identity.node;
        self.warnings.iter().for_each(|warning| warn!(node, "{warning}"));
        match self.forgotten {
            Some(remedy) => return warn!(node, "the node handles nothing: {remedy}"),
            None if self.registered.is_empty() => return info!(node, "the node has no handlers"),
            None => {}
        }
        let mut names: Vec<_> = self.registered.iter().map(|h| h.info.name).collect();
        names.sort_unstable();
        names.dedup();
        info!(node, handlers = self.registered.len(), "the node handles {}", names.join(", "));
        self.catalogue().iter().for_each(|line| debug!(node, "handles {line}"));
    }

    /// Connects, declares streams and starts handling messages.
    ///
    /// If the broker is unreachable, the node still starts. It becomes ready once it has connected.
    ///
    /// # Errors
    /// Returns an error for a permanent problem, such as rejected credentials.
    pub async fn start(self) -> Result<Node, Error> {
        self.start_after(Box::pin(async { Ok(()) })).await
    }

    /// Like [`start`](Self::start), and runs `preparation` after the pairing was checked and before any handler.
    // Boxed, so that a start is compiled here, and not once more for each program.
    #[doc(hidden)]
    pub fn start_after(self, preparation: Preparation) -> BoxFuture<'static, Result<Node, Error>> {
        Box::pin(self.start_here(preparation))
    }

    async fn start_here(self, preparation: Preparation) -> Result<Node, Error> {
        self.log_catalogue();
        let Self { identity, config, transport, stores, leading, health_checks, registered, .. } = self;
        transport.open(&identity).await?;
        nowhere_to_park(&registered, &*transport)?;
        let mut shared = shared(identity, config, transport, stores, self.tenant_header.clone());
        let writes = shared.relay.as_ref().is_some_and(OutboxRelay::takes_writes);
        let (id, config, wraps) = (&shared.identity.node, &shared.config, &self.wraps);
        let endpoint =
            |(place, handler)| Arc::new(HandlerEndpoint::new(id, place, handler, wraps, config, writes));
        let endpoints: Vec<_> = registered.into_iter().enumerate().map(endpoint).collect();
        let activity = NodeActivity::of(endpoints.clone());
        let projections = Projections::new(&shared, &endpoints, self.kept, self.tenant_header.clone());
        let fresh_views = fresh_views(&endpoints);
        let needs_one_store = endpoints.iter().any(|endpoint| endpoint.info.needs_one_store());
        let (events, requests): (Vec<_>, Vec<_>) =
            endpoints.into_iter().partition(|endpoint| endpoint.info.kind == MessageKind::Event);
        let consumers = consumers(&requests, events);
        let needs_stores = records_work(&consumers, &requests) || projections.iter().next().is_some();
        shared.pairing = pairing(&shared, needs_stores, needs_one_store, &consumers);
        let inner = Arc::new(NodeInner {
            replaying: AtomicBool::new(consumers.iter().any(|one| one.0 == Subscription::View)),
            endpoints: requests.iter().map(|endpoint| (endpoint.info.name, endpoint.clone())).collect(),
            replayed: Notify::new(),
            pauses: NodePauses::new(&shared, &activity.handlers),
            activity,
            budget: RetryBudget::new(),
            callers: CallMetrics::default(),
            carried: self.carried,
            caller_rules: self.caller_rules,
            live: self.live,
            awaited: self.awaited,
            view_gaps: ViewGaps::new(shared.config.edition, self.views_may_forget),
            announced: watch::Sender::new(false),
            drained: AtomicBool::new(false),
            forwarded: OnceLock::new(),
            leases: Leases::new(shared.stores.idempotency.clone(), shared.config.lease),
            exclusive_keys: ExclusiveKeys::default(),
            failing: FailingHandlers(shared.problems.clone()),
            gaps: StreamGaps(shared.problems.clone()),
            shared,
            fresh_views,
            projections,
            leading,
            needs_stores,
            health_checks,
            last_fine: LastFine::default(),
            backlogs: NodeBacklogs::default(),
            queue_watch: QueueWatch::default(),
        });
        let prepared = prepare_stores(&inner, &self.groups, preparation).await;
        let mut pairing = prepared.inspect_err(|_| inner.transport.abandon())?;
        let watching = readiness::watch(&inner).await;
        register_metrics(&inner);
        inner.transport.inspected_by(NodeInspector::new(&inner));
        JobMailbox::serve_without_broker(&inner, &mut pairing);
        let forwarded = inner.forwarded.get_or_init(|| ForwardedAnswer::requests(&inner));
        // From here on a failure drops the node, and with it whatever was joined so far.
        let mut node = Node::new(inner.clone(), pairing, watching);
        consume_all(&inner, consumers, &self.groups).await?;
        serve(&inner, requests).await?;
        if let Some(leading) = &inner.leading {
            inner.transport.serve_node(Arc::new(ForwardedAnswer(inner.clone()))).await?;
            leading.start(&inner.shared, forwarded.clone())?;
            node.singletons = singleton::start(&inner, self.singletons);
        }
        node.schedules = schedule::send_ticks(&inner, self.scheduled);
        readiness::wait_for_short_replay(&inner).await;
        Ok(node)
    }
}

fn shared(
    identity: NodeIdentity,
    config: Config,
    transport: Arc<dyn Transport>,
    stores: Stores,
    tenant_header: Option<String>,
) -> NodeShared {
    NodeShared {
        relay: stores.outbox.clone().map(|outbox| OutboxRelay::new(outbox, &identity, &config)),
        identity,
        config,
        transport,
        stores,
        pairing: None,
        tenant_header,
        outage_lines: OutageLines::default(),
        newer_records: NewerRecords::default(),
        claim_queues: ClaimQueues::default(),
        problems: Arc::default(),
        is_moving: AtomicBool::new(false),
        stopping: watch::Sender::new(false),
    }
}

/// Returns `true` if a handler needs a checkpoint or a claim.
fn records_work(consumers: &[(Subscription, ByName)], requests: &[Arc<HandlerEndpoint>]) -> bool {
    consumers.iter().any(|(subscription, _)| *subscription != Subscription::View)
        || requests.iter().any(|endpoint| endpoint.info.idempotent)
}

/// A store needs no pairing if it ends with the process, or if the node keeps nothing in it.
fn pairing(
    node: &NodeShared,
    needs_stores: bool,
    needs_one_store: bool,
    consumers: &[(Subscription, ByName)],
) -> Option<Arc<PairingGuard>> {
    if node.stores.idempotency.name() == InProcessStores::NAME || !needs_stores && node.relay.is_none() {
        return None;
    }
    let shares_work = needs_one_store
        || consumers.iter().any(|one| matches!(one.0, Subscription::Jobs | Subscription::Group(_)));
    let mut sides = PairingSides::new(&node.identity, &node.stores, &*node.transport, shares_work)?;
    sides.needs_one_store = needs_one_store;
    let jobs = consumers.iter().filter(|one| one.0 == Subscription::Jobs);
    let commands = jobs.flat_map(|one| one.1.keys().copied()).collect();
    let timers = WaitTimers { transport: node.transport.clone(), commands };
    Some(PairingGuard::new(sides, timers, node.problems.clone()))
}

type Preparation = BoxFuture<'static, Result<(), Error>>;

/// Returns the tasks that keep the pairing and follow the pauses. The pairing follows the other checks, so that a node which
/// fails them changes none.
async fn prepare_stores(
    inner: &Arc<NodeInner>,
    plan: &GroupPlan,
    preparation: Preparation,
) -> Result<JoinSet<()>, Error> {
    if !plan.groups.is_empty() {
        inner.transport.prepare_groups(&GroupPlan { is_trial: true, ..plan.clone() }).await?;
    }
    let is_responsive = check_waiting_events(inner, plan).await?;
    read_models::prepare(inner).await?;
    let mut pairing = match &inner.pairing {
        Some(pairing) => pairing.start().await?,
        None => JoinSet::new(),
    };
    preparation.await?;
    prepare_waiting_work(inner, plan, is_responsive, &mut pairing).await?;
    inner.pauses.start(inner, &mut pairing).await;
    Ok(pairing)
}

/// The views' progress is tracked only if a query waits for it.
fn fresh_views(endpoints: &[Arc<HandlerEndpoint>]) -> Option<FreshViews> {
    let infos = || endpoints.iter().map(|endpoint| &endpoint.info);
    let names: HashSet<_> = infos().filter(|info| info.options.view).map(|info| info.name).collect();
    infos()
        .any(|info| info.read.is_fresh && info.read.reads.is_none())
        .then(|| FreshViews::new(names.into_iter().collect()))
}

/// Starts the node's consumers, unless a group must choose its start first.
async fn consume_all(
    inner: &Arc<NodeInner>,
    consumers: Vec<(Subscription, ByName)>,
    plan: &GroupPlan,
) -> Result<(), Error> {
    if !plan.groups.is_empty() {
        inner.transport.prepare_groups(plan).await?;
    }
    for (subscription, handlers) in consumers {
        let (names, in_flight_max) = (handlers.keys().copied().collect(), inner.config.in_flight_max);
        let spec = ConsumeSpec { subscription: subscription.clone(), names, in_flight_max };
        let consumer = Arc::new(ConsumerHandlers::new(inner.clone(), subscription, handlers));
        inner.transport.consume(spec, Arc::new(ConsumerService(consumer))).await?;
    }
    Ok(())
}

/// Joins the queue groups of commands and queries. All are joined at once: each waits for the server to answer.
async fn serve(inner: &Arc<NodeInner>, requests: Vec<Arc<HandlerEndpoint>>) -> Result<(), Error> {
    let joining = requests.into_iter().map(|endpoint| {
        let spec = ServeSpec {
            name: endpoint.info.name,
            kind: endpoint.info.kind,
            queue_max: inner.config.queue_max.saturating_add(inner.config.concurrency),
        };
        let server = EndpointServer::new(inner.clone(), endpoint);
        inner.transport.serve(spec, Arc::new(server))
    });
    try_join_all(joining).await?;
    Ok(())
}

/// A handler that parks needs a transport that keeps what is parked.
fn nowhere_to_park(registered: &[RegisteredHandler], transport: &dyn Transport) -> Result<(), Error> {
    let parks = registered.iter().find(|handler| handler.info.options.on_dead == OnDead::Park);
    let Some(RegisteredHandler { info, .. }) = parks.filter(|_| transport.parking().is_none()) else {
        return Ok(());
    };
    let (title, at, name) = (&info.title, info.at, transport.capability().name);
    Err(Error::start(format!(
        "`{title}` at {at} sets `on_dead = \"park\"`, but the transport `{name}` does not support parking"
    )))
}

type ByName = HashMap<&'static str, Vec<Arc<HandlerEndpoint>>>;

/// The node's consumers, in the order in which they start.
fn consumers(
    requests: &[Arc<HandlerEndpoint>],
    events: Vec<Arc<HandlerEndpoint>>,
) -> Vec<(Subscription, ByName)> {
    let mut consumers = Vec::from_iter(jobs(requests));
    consumers.extend(by_subscription(events));
    // A node's first start begins at the end of the stream. Fix that point before any other handler can publish.
    consumers.sort_by_key(|(subscription, _)| *subscription != Subscription::Node);
    consumers
}

/// In the order of the handlers: two starts of one app make the same calls.
fn by_subscription(events: Vec<Arc<HandlerEndpoint>>) -> Vec<(Subscription, ByName)> {
    let mut consumers: Vec<(Subscription, ByName)> = Vec::new();
    // A projection reads the stream by itself.
    for endpoint in events.into_iter().filter(|endpoint| endpoint.info.read.projection.is_none()) {
        let subscription = subscription(&endpoint.info);
        let known = consumers.iter().position(|(known, _)| *known == subscription);
        let place = known.unwrap_or_else(|| {
            consumers.push((subscription, ByName::new()));
            consumers.len() - 1
        });
        consumers[place].1.entry(endpoint.info.name).or_default().push(endpoint);
    }
    consumers
}

/// The consumer of enqueued commands: every command can be enqueued.
fn jobs(requests: &[Arc<HandlerEndpoint>]) -> Option<(Subscription, ByName)> {
    let commands = requests.iter().filter(|endpoint| endpoint.info.kind == MessageKind::Command);
    let by_name: ByName = commands.map(|endpoint| (endpoint.info.name, vec![endpoint.clone()])).collect();
    (!by_name.is_empty()).then_some((Subscription::Jobs, by_name))
}

fn subscription(info: &HandlerInfo) -> Subscription {
    match (info.options.view, info.options.group) {
        (true, _) => Subscription::View,
        (false, Some(group)) => Subscription::Group(group.to_owned()),
        (false, None) => Subscription::Node,
    }
}

fn line(info: &HandlerInfo) -> String {
    let who = match (info.kind, subscription(info)) {
        _ if let Some(name) = info.read.projection => format!("in the projection `{name}`"),
        (MessageKind::Event, Subscription::Node) => "on every node".to_owned(),
        (MessageKind::Event, Subscription::View) => "as a view of every node".to_owned(),
        (MessageKind::Event, Subscription::Group(group)) => format!("on one node of `{group}`"),
        _ if info.options.leader.is_some() && info.idempotent => "on the leader, once per key".to_owned(),
        _ if info.options.leader.is_some() => "on the leader".to_owned(),
        _ if info.idempotent => "on one node, once per key".to_owned(),
        _ => "on one node".to_owned(),
    };
    format!("{} {} by {} {who} ({}, {})", info.kind.word(), info.name, info.title, info.message_name, info.at)
}

impl fmt::Debug for Built {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Built").field("identity", &self.identity).finish_non_exhaustive()
    }
}
