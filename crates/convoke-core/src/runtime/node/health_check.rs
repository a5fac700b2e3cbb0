//! The state behind a node's health checks.
use std::{collections::HashMap, time::Duration};

use tokio::{sync::Notify, time::Instant};

use crate::{
    BoxError, BoxFuture,
    base::sync::Mutex,
    runtime::problems::{Dependency, Subject},
};

/// How long a dependency may go without passing a check before the node is not ready. Requests wait while a
/// client reconnects or servers elect a leader. They would fail if a load balancer removed the nodes.
pub(crate) const AWAY_MAX: Duration = Duration::from_secs(3);

/// A check that the application added.
pub(crate) struct HealthCheck {
    pub(crate) name: String,
    pub(crate) check: Box<dyn Fn() -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>,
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

/// How the broker, the store and each check have fared.
#[derive(Debug, Default)]
pub(crate) struct LastFine {
    standings: Mutex<HashMap<Subject, Standing>>,
    /// Wakes the task that checks again until the problems are over.
    pub(crate) troubled: Notify,
}

#[derive(Debug, Default)]
struct Standing {
    has_grace: bool,
    /// The start of the first check that failed since the dependency was last healthy.
    failing_since: Option<Instant>,
}

impl LastFine {
    /// Ends a dependency's grace period.
    pub(crate) fn forget(&self, subject: &Subject) {
        self.standings.lock().entry(subject.clone()).or_default().has_grace = false;
    }

    pub(crate) fn is_any_failing(&self) -> bool {
        self.standings.lock().values().any(|standing| standing.failing_since.is_some())
    }

    /// Notes the result of a check that began at `asked`, and keeps the node ready if the problem is recent.
    pub(crate) fn excuse(&self, dependency: &mut Dependency, asked: Instant) {
        let mut standings = self.standings.lock();
        let standing = standings.entry(dependency.subject.clone()).or_default();
        if dependency.problem.is_none() {
            *standing = Standing { has_grace: true, failing_since: None };
            return;
        }
        self.troubled.notify_one();
        let is_recent = standing.failing_since.get_or_insert(asked).elapsed() < AWAY_MAX;
        dependency.needed &= dependency.failed || !(standing.has_grace && is_recent);
    }
}
