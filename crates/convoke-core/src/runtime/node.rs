//! The state that all tasks of a running node share. `health`, `report` and `lifecycle` read it, and it imports none of them.
mod activity;
mod failing_handlers;
mod health_check;
mod pauses;
mod recent_runs;
mod stream_gaps;
mod waiting_events;

use std::{
    collections::{HashMap, HashSet},
    ops::Deref,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use crate::{
    backend::{coordinator::leadership::Fence, forward::ForwardedRequests},
    message::{Invalid, envelope::Envelope},
    runtime::{
        claim::Leases,
        dispatch::{EndpointServer, HandlerEndpoint, HandlerInfo},
        fresh::{FreshViews, ViewGaps},
        leading::NodeLeadership,
        limits::ExclusiveKeys,
        live::LiveListeners,
        mediator::RetryBudget,
        metrics::CallMetrics,
        projection::Projections,
        shared::NodeShared,
    },
    workflow::QueueWatch,
};

pub(crate) use activity::NodeActivity;
pub(crate) use failing_handlers::{EventFate, FailingHandlers};
pub(crate) use health_check::{AWAY_MAX, HealthCheck, LastFine};
pub(crate) use pauses::{NodePauses, StoredPause, why_never_paused};
pub(crate) use stream_gaps::StreamGaps;
pub(crate) use waiting_events::{NodeBacklogs, WaitCause, WaitingEvents};

/// The parts that all tasks of a running node share.
pub(crate) struct NodeInner {
    pub(crate) shared: NodeShared,
    /// True if anything here needs the stores.
    pub(crate) needs_stores: bool,
    /// The checks that the application added.
    pub(crate) health_checks: Vec<HealthCheck>,
    pub(crate) last_fine: LastFine,
    pub(crate) failing: FailingHandlers,
    pub(crate) gaps: StreamGaps,
    pub(crate) backlogs: NodeBacklogs,
    pub(crate) queue_watch: QueueWatch,
    /// Handlers of commands and queries, by wire name.
    pub(crate) endpoints: HashMap<&'static str, Arc<HandlerEndpoint>>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) exclusive_keys: ExclusiveKeys,
    pub(crate) activity: NodeActivity,
    pub(crate) pauses: Arc<NodePauses>,
    pub(crate) budget: RetryBudget,
    pub(crate) callers: CallMetrics,
    /// The names of the headers that are propagated, in lower case.
    pub(crate) carried: Vec<String>,
    pub(crate) caller_rules: super::claim::request_mark::CallerRules,
    pub(crate) live: LiveListeners,
    /// The wire names of the events that workflows wait for.
    pub(crate) awaited: HashSet<&'static str>,
    /// The node's part in its cluster, when it belongs to one.
    pub(crate) leading: Option<NodeLeadership>,
    /// True until the views have handled everything that their stream held at the start.
    pub(crate) replaying: AtomicBool,
    /// Wakes the start, which waits a moment for the replay.
    pub(crate) replayed: Notify,
    /// `None` unless a fresh query waits for the views.
    pub(crate) fresh_views: Option<FreshViews>,
    pub(crate) projections: Projections,
    pub(crate) view_gaps: ViewGaps,
    /// Serves the requests that other nodes forward to this node as their leader.
    pub(crate) forwarded: OnceLock<ForwardedRequests>,
    /// True once the node reports that it is stopping, which can precede the shutdown.
    pub(crate) announced: watch::Sender<bool>,
    /// True once the node no longer waits for running handlers.
    pub(crate) drained: AtomicBool,
}

impl NodeInner {
    /// This node's own handler of a request, unless another node can do it and this one cannot now, or a test wants
    /// everything to travel.
    pub(crate) fn own_server(self: &Arc<Self>, name: &str) -> Option<EndpointServer> {
        let endpoint = self.endpoints.get(name)?;
        let here = !self.encodes_always() && !endpoint.is_unready(self);
        here.then(|| EndpointServer::new(self.clone(), endpoint.clone()))
    }

    /// This node's own handler of a request, while the node has left its queue groups and waits for running handlers.
    pub(crate) fn draining_server(self: &Arc<Self>, name: &str) -> Option<EndpointServer> {
        let endpoint = self.endpoints.get(name)?;
        let is_draining = self.is_stopping() && !self.drained.load(Ordering::Acquire);
        is_draining.then(|| EndpointServer::new(self.clone(), endpoint.clone()))
    }

    /// How long a message of the database's queue is remembered as handled, if the node uses that queue.
    pub(crate) fn table_retention(&self) -> Option<std::time::Duration> {
        self.transport.in_process()?.group_retention()
    }

    /// Returns `true` if the bus wants everything to travel, as a test's does.
    fn encodes_always(&self) -> bool {
        self.transport.in_process().is_some_and(crate::in_process::InProcess::encodes)
    }

    /// Rejects a command or query that needs a tenant and has none. The tick of a schedule belongs to no tenant.
    #[inline]
    pub(crate) fn check_tenant(
        &self,
        handler: &HandlerInfo,
        envelope: Option<&Envelope>,
    ) -> Result<(), Invalid> {
        let needs_tenant = self.tenant_header.is_some() && handler.options.schedule.is_none();
        if needs_tenant { self.check_tenant_of(envelope) } else { Ok(()) }
    }

    fn check_tenant_of(&self, envelope: Option<&Envelope>) -> Result<(), Invalid> {
        let tenant = self.required_tenant(|name| envelope?.headers.get(name))?;
        envelope.map_or(Ok(()), |envelope| envelope.check_caller(tenant))
    }

    /// Returns `true` if this is the wire name of one of this node's schedules.
    pub(crate) fn is_tick(&self, command: &str) -> bool {
        self.endpoints.get(command).is_some_and(|endpoint| endpoint.info.options.schedule.is_some())
    }

    pub(crate) fn views_caught_up(&self) {
        self.replaying.store(false, Ordering::Release);
        self.update_candidacy();
        self.replayed.notify_one();
    }

    /// Returns `true` while the views are being replayed.
    pub(crate) fn is_replaying(&self) -> bool {
        self.replaying.load(Ordering::Acquire)
    }

    pub(super) fn stop(&self) {
        self.announced.send_replace(true);
        self.stopping.send_replace(true);
    }

    /// The fence of this node when it leads now.
    pub(crate) async fn fence(&self, deadline: Instant) -> Option<Fence> {
        let leading = self.leading.as_ref()?;
        let term = leading.watch().borrow().term()?;
        leading.confirm(term, deadline).await.ok()
    }

    /// Returns `true` if this node still leads in the term, as far as it knows.
    pub(crate) fn leads_in(&self, term: u64) -> bool {
        self.leading.as_ref().is_some_and(|leading| leading.leads_in(term))
    }
}

impl Deref for NodeInner {
    type Target = NodeShared;

    fn deref(&self) -> &NodeShared {
        &self.shared
    }
}
