//! All projections of a node.
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{Handlers, HistoryWriter, KeptType, Projection, Sink, follows_a_stream};
use crate::{
    backend::projection::{KEEPER, ProjectionAdmin, ProjectionKey},
    base::sync::Mutex,
    message::start_error::Error,
    runtime::{
        dispatch::HandlerEndpoint, fresh::Barrier, mediator::Mediator, node::NodeInner, problems::Dependency,
        shared::NodeShared,
    },
};

/// How long a starting node waits for the records. If the store is slower, they are checked when it responds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a failed wait for a projection is repeated.
const SETTLE_PAUSE: Duration = Duration::from_millis(20);

/// The projections of a node, including those that keep events.
#[derive(Default)]
pub(crate) struct Projections {
    all: Vec<Arc<Projection>>,
    history: Option<Arc<HistoryWriter>>,
}

impl Projections {
    /// `App::build` has checked that the stores support projections if there are any.
    pub(crate) fn new(
        node: &NodeShared,
        endpoints: &[Arc<HandlerEndpoint>],
        kept: Vec<KeptType>,
        tenant_header: Option<String>,
    ) -> Self {
        let mut handlers: BTreeMap<String, Handlers> = BTreeMap::new();
        for endpoint in endpoints {
            if let Some(name) = endpoint.info.read.projection {
                let by_event = handlers.entry(name.to_owned()).or_default();
                by_event.entry(endpoint.info.name).or_default().push(endpoint.clone());
            }
        }
        let store = node.stores.outbox.as_ref().and_then(|outbox| outbox.projections());
        let Some(store) = store.filter(|_| !handlers.is_empty() || !kept.is_empty()) else {
            return Self::default();
        };
        let scope = node.identity.service_scope();
        let is_local = node.transport.in_process().is_some();
        // Without a broker, the bus writes the history.
        let keepers: Vec<_> = kept.iter().filter(|_| !is_local).map(|kept| kept.name).collect();
        let projected = handlers.values().flat_map(|by_event| by_event.keys().copied());
        let settings = (node.config.limits, tenant_header);
        let history = Arc::new(HistoryWriter::new(store.clone(), scope.clone(), projected, kept, settings));
        let projection = |name: String, mut names: Vec<_>, sink| {
            names.sort_unstable();
            Arc::new(Projection {
                is_read: endpoints.iter().any(|endpoint| endpoint.info.read.reads == Some(&name)),
                key: ProjectionKey::new(&scope, name),
                store: store.clone(),
                barrier: Barrier::new(&names),
                names,
                sink,
                is_local,
                known: watch::Sender::default(),
                changed: Mutex::new(Instant::now()),
                has_caught_up: false.into(),
                is_strict: node.config.edition.is_2027(),
                is_readable: false.into(),
                wanted: Notify::new(),
                outage: Mutex::default(),
                failure: OnceLock::new(),
            })
        };
        let own = handlers.into_iter().map(|(name, by_event)| {
            projection(name, by_event.keys().copied().collect(), Sink::Handlers(by_event))
        });
        let keeper = |name| projection(format!("{KEEPER}{name}"), vec![name], Sink::History(history.clone()));
        Self { all: own.chain(keepers.into_iter().map(keeper)).collect(), history: Some(history) }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Projection> {
        self.iter().find(|projection| projection.name() == name)
    }

    /// Returns `true` if one of the app's projections handles this event.
    pub(crate) fn apply(&self, event: &str) -> bool {
        self.iter().any(|one| matches!(&one.sink, Sink::Handlers(handlers) if handlers.contains_key(event)))
    }

    pub(crate) fn is_being_built(&self, name: &str) -> bool {
        self.get(name).is_some_and(|projection| !projection.has_caught_up())
    }

    /// Returns `true` while the projection is being built, or lacks events and must be accepted first.
    pub(crate) fn holds_queries(&self, name: &str) -> bool {
        self.get(name).is_some_and(|projection| !projection.is_readable.load(Ordering::Acquire))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Projection> {
        self.all.iter().map(|projection| &**projection)
    }

    /// Checks the stored records, and makes the in-process bus write the history. It must precede the first publish.
    pub(crate) async fn prepare(&self, node: &NodeShared) -> Result<(), Error> {
        let Some(history) = &self.history else { return Ok(()) };
        let _ = timeout(CHECK_TIMEOUT, join_all(self.iter().map(Projection::load))).await; // the runners load again
        if let Some(failure) = self.failure() {
            return Err(Error::start(failure));
        }
        let Some(bus) = node.transport.in_process() else { return Ok(()) };
        if let Ok(Some(projection)) = timeout(CHECK_TIMEOUT, history.projection_on_a_stream()).await {
            return Err(Error::start(follows_a_stream(&projection)));
        }
        Ok(bus.write_history(history.clone()).await?)
    }

    /// Starts one task per projection. They end when the node stops.
    pub(crate) fn start(node: &Arc<NodeInner>) -> JoinSet<()> {
        node.projections.all.iter().map(|projection| projection.clone().run(node.clone())).collect()
    }

    /// The problem that must stop the node.
    pub(crate) fn failure(&self) -> Option<String> {
        self.iter().find_map(|projection| projection.failure.get().cloned())
    }

    pub(crate) fn dependencies(&self) -> impl Iterator<Item = Dependency> {
        self.iter().flat_map(Projection::dependencies)
    }
}

impl Mediator {
    /// Returns a handle for listing and repairing the service's projections, or `None` if its stores support none.
    ///
    /// All tenants share a projection, so each call of the handle is `Refused` if the mediator has a tenant or a caller.
    pub fn projections(&self) -> Option<ProjectionAdmin> {
        let (store, identity) = (self.node.stores.outbox.as_ref()?.projections()?, &self.node.identity);
        let admin = ProjectionAdmin::new(store, &identity.namespace, &identity.service);
        Some(admin.allowed(self.viewer().check_operator("list or repair projections")))
    }

    /// Waits until each of this node's projections has every event that was committed before the call. It is meant for
    /// tests. In a service, use `#[handler(fresh)]`.
    ///
    /// # Errors
    /// At the deadline, returns a text that names a projection which is behind, and its error if it has stopped.
    pub async fn projections_settled(&self, deadline: Instant) -> Result<(), String> {
        for projection in &self.node.projections.all {
            let settled = async {
                while projection.wait_until_fresh(&self.node, deadline).await.is_err() {
                    sleep(SETTLE_PAUSE).await;
                }
            };
            if timeout_at(deadline, settled).await.is_err() {
                let problems: Vec<_> =
                    projection.dependencies().into_iter().filter_map(|one| one.problem).collect();
                let reason =
                    if problems.is_empty() { "events are waiting".to_owned() } else { problems.join("; ") };
                return Err(format!("the projection `{}` is behind: {reason}", projection.name()));
            }
        }
        Ok(())
    }
}
