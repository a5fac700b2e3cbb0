//! Assembles a node's health from its state and its table of problems.
use std::{fmt, sync::atomic::Ordering, time::Duration};

use futures_util::future::{join, join_all};
use tokio::time::{Instant, timeout};

use crate::{
    BoxError,
    backend::{
        coordinator::{CoordinatorHealth, leadership::Leadership},
        store::StoreErrorKind,
        transport::TransportHealth,
    },
    runtime::{
        circuit::handler_problems,
        leading::NodeLeadership,
        mediator::Mediator,
        node::{AWAY_MAX, NodeInner},
        outbox::{OutboxLag, OutboxRelay},
        problems::{Dependency, ProblemCode, Subject},
        singleton_state::SingletonHealth,
    },
};

/// The longest time that a dependency may take to respond before health lists it. Slower ones are checked again
/// in the background, and make the node unready only if they fail there too.
pub(super) const PING_TIMEOUT: Duration = Duration::from_millis(500);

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

impl Health {
    /// Returns `true` if all required dependencies are healthy and the node is not stopping.
    pub fn is_ready(&self) -> bool {
        !self.stopping && !self.lacks_dependency()
    }

    pub(crate) fn lacks_dependency(&self) -> bool {
        self.dependencies.iter().any(is_lacking)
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

impl Mediator {
    /// Checks the health of this node and its dependencies. It takes at most 500 ms.
    pub async fn health(&self) -> Health {
        self.node.health().await
    }
}

impl NodeLeadership {
    fn health(&self) -> ClusterHealth {
        ClusterHealth { leadership: self.watch().borrow().clone(), singletons: self.singletons.health() }
    }

    /// The cluster as a dependency. Only a node with leader-only handlers or singletons needs it.
    fn dependency(&self) -> Dependency {
        match self.coordinator.health() {
            CoordinatorHealth::Up => Subject::Cluster.healthy(),
            CoordinatorHealth::Degraded(text) => Subject::Cluster.problem(ProblemCode::ClusterDegraded, text),
            CoordinatorHealth::Down(text) => {
                Subject::Cluster.problem(ProblemCode::ClusterUnavailable, text).needed_if(self.needed)
            }
        }
    }
}

impl NodeInner {
    pub(crate) async fn health(&self) -> Health {
        self.health_within(PING_TIMEOUT).await
    }

    /// Checks the health, and gives each dependency this long to respond.
    pub(crate) async fn health_within(&self, within: Duration) -> Health {
        let claims = &self.stores.idempotency;
        let (broker, store) =
            (Subject::Broker(self.transport.capability().name), Subject::Store(claims.name()));
        let (asked, mut found) = (Instant::now(), vec![self.broker_dependency(broker.clone())]);
        found.extend(self.pinged_dependencies(&store, within).await);
        found.iter_mut().for_each(|one| self.last_fine.excuse(one, asked));
        let is_server = |one: &&Dependency| one.subject == broker || one.subject == store;
        let is_explained = found.iter().filter(is_server).any(is_lacking);

        // The pairing reports a change before it counts as paired, so read it before the table.
        let pairing = self.pairing.as_ref().and_then(|one| one.dependency(self.needs_stores, is_explained));
        let mut recent = self.problems.shown(|subject, (code, text)| subject.clone().problem(*code, text));
        // A current problem of the pairing hides a past one.
        let past = recent.extract_if(.., |one| one.subject == Subject::Pairing).next();
        found.extend(pairing.or(past));
        let warning = |text| broker.clone().problem(ProblemCode::BrokerWarning, text);
        found.extend(self.transport.warnings().into_iter().map(warning));
        found.extend(claims.warning().map(|text| store.problem(ProblemCode::StoreWarning, text)));
        if self.is_replaying() {
            let text = "the views are being replayed";
            found.push(Subject::Views.problem(ProblemCode::ViewsReplaying, text).needed_if(true));
        }
        found.extend(self.view_gaps.dependencies());
        let newer = |text| Subject::Upgrade.problem(ProblemCode::NewerFormat, text);
        found.extend(self.newer_records.problems().into_iter().map(newer));
        found.extend(self.projections.dependencies());
        found.extend(recent.extract_if(.., |one| matches!(one.subject, Subject::Gap { .. })));
        found.extend(self.backlogs.dependencies());
        found.extend(handler_problems(self));
        found.extend(recent);
        found.extend(self.leading.as_ref().map(NodeLeadership::dependency));
        self.pauses.add_to_health(&mut found);
        found.extend(self.relay.as_ref().and_then(OutboxRelay::problem));
        let health = Health {
            cluster: self.leading.as_ref().map(NodeLeadership::health),
            outbox: self.relay.as_ref().map(OutboxRelay::lag),
            node: self.identity.node.clone(),
            service: self.identity.service.clone(),
            stopping: *self.announced.borrow(),
            dependencies: each_once(found),
        };
        // A node that reports itself ready takes requests from that moment.
        if !health.lacks_dependency() {
            self.activity.handlers.iter().for_each(|handler| handler.yields.store(false, Ordering::Relaxed));
        }
        health
    }

    /// Gives the dependencies their whole grace period to respond, and notes those that are healthy.
    pub(crate) async fn check_patiently(&self) {
        let store = Subject::Store(self.stores.idempotency.name());
        let mut found = self.pinged_dependencies(&store, AWAY_MAX).await;
        found.push(self.broker_dependency(Subject::Broker(self.transport.capability().name)));
        for healthy in found.iter_mut().filter(|one| one.problem.is_none()) {
            self.last_fine.excuse(healthy, Instant::now());
        }
    }

    /// Checks the store and the application's dependencies, which mean something before the node has consumers and a cluster.
    pub(crate) async fn fails_own_checks(&self, within: Duration) -> bool {
        let store = Subject::Store(self.stores.idempotency.name());
        self.pinged_dependencies(&store, within).await.iter().any(is_lacking)
    }

    pub(crate) fn lacks_projection(&self) -> bool {
        self.projections.dependencies().into_iter().any(|one| is_lacking(&one))
    }

    fn broker_dependency(&self, broker: Subject) -> Dependency {
        let (code, text, needed) = match self.transport.health() {
            TransportHealth::Up => return broker.healthy().needed_if(true),
            TransportHealth::Degraded(text) => (ProblemCode::BrokerDegraded, text, self.relay.is_none()),
            TransportHealth::Down(text) => (ProblemCode::BrokerUnavailable, text, true),
            TransportHealth::Failed(text) => (ProblemCode::BrokerFailed, text, true),
        };
        broker.problem(code, text).needed_if(needed)
    }

    /// The store, and then the application's checks.
    async fn pinged_dependencies(&self, store: &Subject, within: Duration) -> Vec<Dependency> {
        let checks = self.health_checks.iter().enumerate().map(|(place, own)| {
            pinged(Subject::Check(place, own.name.clone()), ProblemCode::CheckFailed, within, (own.check)())
        });
        let ping = async {
            let result = self.stores.idempotency.ping().await;
            if result.as_ref().is_err_and(|error| error.kind() == StoreErrorKind::Refused) {
                self.last_fine.forget(store); // a store that responds with a rejection is not about to recover
            }
            result
        };
        let (store, checks) =
            join(pinged(store.clone(), ProblemCode::StoreUnavailable, within, ping), join_all(checks)).await;
        let checks = checks.into_iter().map(|check| check.needed_if(true));
        [store.needed_if(self.needs_stores)].into_iter().chain(checks).collect()
    }
}

fn is_lacking(dependency: &Dependency) -> bool {
    dependency.needed && dependency.problem.is_some()
}

async fn pinged<E: Into<BoxError>>(
    subject: Subject,
    code: ProblemCode,
    within: Duration,
    ping: impl Future<Output = Result<(), E>>,
) -> Dependency {
    match timeout(within, ping).await {
        Ok(Ok(())) => subject.healthy(),
        Ok(Err(error)) => subject.problem(code, Into::<BoxError>::into(error).to_string()),
        Err(_) => subject.problem(code, format!("no response within {} ms", within.as_millis())),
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
    fn entries_with_one_name_are_merged_with_all_their_problems() {
        let entry = |name, needed, problem: Option<&str>| {
            let healthy = Subject::Store(name).healthy();
            Dependency { needed, problem: problem.map(str::to_owned), ..healthy }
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

    #[test]
    fn a_merged_entry_has_each_of_its_codes_once() {
        let merged = each_once(vec![
            Subject::Broker("nats").healthy(),
            Subject::Broker("nats").problem(ProblemCode::BrokerWarning, "the stream is full"),
            Subject::Store("nats").problem(ProblemCode::StoreUnavailable, "no response"),
            Subject::Broker("nats").problem(ProblemCode::BrokerWarning, "a message was dropped"),
            Subject::Cluster.healthy(),
        ]);
        let codes: Vec<_> = merged.into_iter().map(|one| one.codes).collect();
        assert_eq!(codes, [vec!["broker_warning", "store_unavailable"], vec![]]);
    }
}
