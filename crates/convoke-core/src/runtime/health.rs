use std::{collections::HashMap, fmt, time::Duration};

use futures_util::future::{join, join_all};
use tokio::time::{Instant, timeout};

use super::NodeInner;
use crate::{
    BoxError, BoxFuture,
    backend::{
        coordinator::{CoordinatorHealth, leadership::Leadership},
        store::StoreErrorKind,
        transport::TransportHealth,
    },
    base::sync::Mutex,
    runtime::{
        leading::NodeLeadership,
        outbox::{OutboxLag, OutboxRelay},
        singleton_state::SingletonHealth,
    },
};

/// The longest time that a dependency may take to answer before it counts as away.
const PING_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest time that after it was last fine a dependency may be away before the node is not ready. A connection
/// that broke is made again, and servers choose another leader, while requests wait: a balancer that took the nodes out
/// would fail them.
const AWAY_MAX: Duration = Duration::from_secs(3);

/// The health of a node and its dependencies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The node's id.
    pub node: String,
    /// The service's name.
    pub service: String,
    /// True if the node is shutting down.
    pub stopping: bool,
    /// One entry per dependency, with all of its problems.
    pub dependencies: Vec<Dependency>,
    /// The node's cluster status, or `None` if the app has no cluster.
    pub cluster: Option<ClusterHealth>,
    /// The outbox lag that this node last observed, or `None` if its stores have no outbox.
    pub outbox: Option<OutboxLag>,
}

/// A node's cluster status.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterHealth {
    /// The leader, as this node knows it.
    pub leadership: Leadership,
    /// The state of each singleton on this node.
    pub singletons: Vec<SingletonHealth>,
}

/// A dependency of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dependency {
    /// The name of the dependency, such as `nats`.
    pub name: String,
    /// True if a problem with this dependency makes the node not ready.
    pub needed: bool,
    /// A description of the problem and its fix, or `None` if the dependency is healthy.
    pub problem: Option<String>,
    /// True if the problem is permanent and needs an operator.
    pub failed: bool,
    /// True if the problem is an incident that is over, such as a gap in the event stream. The one-line summary that
    /// [`Health`] displays leaves it out.
    pub past: bool,
}

impl Dependency {
    pub(crate) fn new(name: impl Into<String>, needed: bool, problem: Option<String>) -> Self {
        Self { name: name.into(), needed, problem, failed: false, past: false }
    }

    /// Adds what another part of the node says of the same thing.
    fn join(&mut self, other: Self) {
        self.needed = match (&self.problem, &other.problem) {
            (Some(_), None) => self.needed,
            (None, Some(_)) => other.needed,
            _ => self.needed || other.needed,
        };
        self.failed |= other.failed;
        self.past &= other.past;
        self.problem = match (self.problem.take(), other.problem) {
            (Some(one), Some(another)) if one != another => Some(format!("{one}; {another}")),
            (one, another) => one.or(another),
        };
    }

    async fn asked<E: Into<BoxError>>(
        name: &str,
        needed: bool,
        within: Duration,
        ping: impl Future<Output = Result<(), E>>,
    ) -> Self {
        let problem = match timeout(within, ping).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(Into::<BoxError>::into(error).to_string()),
            Err(_) => Some(format!("no response within {} ms", within.as_millis())),
        };
        Self::new(name, needed, problem)
    }
}

/// Asks after something that only the application knows.
pub(crate) struct HealthCheck {
    name: String,
    check: Box<dyn Fn() -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>,
}

impl HealthCheck {
    pub(crate) fn new<C, F, E>(name: impl Into<String>, check: C) -> Self
    where
        C: Fn() -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<BoxError>,
    {
        let check = move || -> BoxFuture<'static, Result<(), BoxError>> {
            let asked = check();
            Box::pin(async move { asked.await.map_err(Into::into) })
        };
        Self { name: name.into(), check: Box::new(check) }
    }
}

/// The times at which dependencies were last seen to be fine, by their places: names are the application's to choose.
#[derive(Debug, Default)]
pub(crate) struct LastFine(Mutex<HashMap<usize, Instant>>);

impl LastFine {
    /// The store follows the transport.
    const STORE_PLACE: usize = 1;

    /// Ends the store's grace period. A store that responds with a rejection is not about to come back.
    fn forget_store(&self) {
        self.0.lock().remove(&Self::STORE_PLACE);
    }

    /// The node can do for a moment without what was fine just now.
    fn excuse(&self, place: usize, dependency: &mut Dependency) {
        let mut last_fine = self.0.lock();
        if dependency.problem.is_none() {
            last_fine.insert(place, Instant::now());
        } else if !dependency.failed {
            let lately = last_fine.get(&place).is_some_and(|at| at.elapsed() < AWAY_MAX);
            dependency.needed &= !lately;
        }
    }
}

impl Health {
    /// Returns `true` if all required dependencies are healthy and the node is not stopping.
    pub fn is_ready(&self) -> bool {
        !self.stopping && self.dependencies.iter().all(|d| !d.needed || d.problem.is_none())
    }

    /// Returns the permanent problem, if there is one.
    pub fn failed(&self) -> Option<&str> {
        self.dependencies.iter().find(|d| d.failed).and_then(|d| d.problem.as_deref())
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.stopping {
            return f.write_str("stopping");
        }
        let mut problems = self
            .dependencies
            .iter()
            .filter(|d| !d.past)
            .filter_map(|d| Some((&d.name, d.problem.as_ref()?)))
            .peekable();
        if problems.peek().is_none() {
            return f.write_str("ready");
        }
        for (n, (name, problem)) in problems.enumerate() {
            write!(f, "{}{name}: {problem}", if n == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

impl NodeLeadership {
    /// This node's place in the cluster.
    fn health(&self) -> ClusterHealth {
        ClusterHealth { leadership: self.watch().borrow().clone(), singletons: self.singletons.health() }
    }

    /// The cluster as a dependency. Only a node that has something for the leader is not ready without one.
    fn dependency(&self) -> Dependency {
        let (problem, down) = match self.coordinator.health() {
            CoordinatorHealth::Up => (None, false),
            CoordinatorHealth::Degraded(sentence) => (Some(sentence), false),
            CoordinatorHealth::Down(sentence) => (Some(sentence), true),
        };
        Dependency {
            name: "cluster".to_owned(),
            needed: self.needed && down,
            problem,
            failed: false,
            past: false,
        }
    }
}

impl NodeInner {
    fn transport_dependency(&self) -> Dependency {
        let (needed, problem, failed) = match self.transport.health() {
            TransportHealth::Up => (true, None, false),
            TransportHealth::Degraded(sentence) => (self.relay.is_none(), Some(sentence), false),
            TransportHealth::Down(sentence) => (true, Some(sentence), false),
            TransportHealth::Failed(sentence) => (true, Some(sentence), true),
        };
        Dependency { name: self.transport.capability().name.to_owned(), needed, problem, failed, past: false }
    }

    /// The store, and what the application named.
    async fn asked_dependencies(&self, within: Duration) -> Vec<Dependency> {
        let claims = &self.stores.idempotency;
        let own =
            self.health_checks.iter().map(|own| Dependency::asked(&own.name, true, within, (own.check)()));
        let ping = async {
            let pinged = claims.ping().await;
            if pinged.as_ref().is_err_and(|error| error.kind() == StoreErrorKind::Refused) {
                self.last_fine.forget_store();
            }
            pinged
        };
        let (store, own) =
            join(Dependency::asked(claims.name(), self.needs_stores, within, ping), join_all(own)).await;
        [store].into_iter().chain(own).collect()
    }

    pub(crate) async fn health(&self) -> Health {
        self.health_within(PING_TIMEOUT).await
    }

    /// The health, for which each dependency may take so long to answer.
    pub(crate) async fn health_within(&self, within: Duration) -> Health {
        let mut dependencies = vec![self.transport_dependency()];
        dependencies.extend(self.asked_dependencies(within).await);
        for (place, dependency) in dependencies.iter_mut().enumerate() {
            self.last_fine.excuse(place, dependency);
        }
        let is_explained =
            dependencies[..=LastFine::STORE_PLACE].iter().any(|one| one.needed && one.problem.is_some());
        dependencies
            .extend(self.pairing.as_ref().and_then(|one| one.dependency(self.needs_stores, is_explained)));
        let warning = |sentence| Dependency::new(self.transport.capability().name, false, Some(sentence));
        dependencies.extend(self.transport.warnings().into_iter().map(warning));
        let claims = &self.stores.idempotency;
        let warning = claims.warning().map(|sentence| Dependency::new(claims.name(), false, Some(sentence)));
        dependencies.extend(warning);
        if self.is_replaying() {
            let problem = "the views are being replayed".to_owned();
            dependencies.push(Dependency::new("views", true, Some(problem)));
        }
        if let Some(oldest) = self.views_begin.get() {
            let problem =
                format!("events published before {oldest} are missing: the stream keeps no older events");
            dependencies.push(Dependency::new("views", false, Some(problem)));
        }
        let newer = |problem| Dependency::new("upgrade", false, Some(problem));
        dependencies.extend(self.newer_records.problems().into_iter().map(newer));
        dependencies.extend(self.projections.dependencies());
        dependencies.extend(self.gaps.dependencies());
        dependencies.extend(self.backlogs.dependencies());
        dependencies.extend(self.failing.dependencies());
        dependencies.extend(self.leading.as_ref().map(NodeLeadership::dependency));
        let outbox = self.relay.as_ref().map(OutboxRelay::lag);
        if let Some(problem) = self.relay.as_ref().and_then(OutboxRelay::problem) {
            dependencies.push(Dependency::new("outbox", false, Some(problem)));
        }
        Health {
            cluster: self.leading.as_ref().map(NodeLeadership::health),
            outbox,
            node: self.identity.node.clone(),
            service: self.identity.service.clone(),
            stopping: *self.announced.borrow(),
            dependencies: each_once(dependencies),
        }
    }
}

/// One entry for each name: several parts of a node may use one server.
fn each_once(dependencies: Vec<Dependency>) -> Vec<Dependency> {
    let mut once: Vec<Dependency> = Vec::new();
    for dependency in dependencies {
        match once.iter_mut().find(|known| known.name == dependency.name) {
            Some(known) => known.join(dependency),
            None => once.push(dependency),
        }
    }
    once
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_several_parts_use_is_named_once_with_all_that_is_wrong() {
        let entry = |name: &str, needed, problem: Option<&str>| {
            Dependency::new(name, needed, problem.map(str::to_owned))
        };
        let told = vec![
            entry("nats", true, None),
            entry("redis", true, Some("away")),
            entry("nats", false, Some("the stream is full")),
            entry("redis", true, Some("away")),
            entry("nats", false, Some("a message was dropped")),
            entry("redis", false, Some("no rights")),
        ];
        let expected = [
            entry("nats", false, Some("the stream is full; a message was dropped")), // and the node is ready
            entry("redis", true, Some("away; no rights")),
        ];
        assert_eq!(each_once(told), expected);
    }
}
