//! The state behind a node's health checks.
use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;

use crate::{
    BoxError, BoxFuture,
    base::sync::Mutex,
    runtime::problems::{Dependency, Subject},
};

/// How long after it was last healthy a dependency may be unavailable before the node is not ready. Requests wait while a
/// client reconnects or servers elect a leader. They would fail if a load balancer removed the nodes.
const AWAY_MAX: Duration = Duration::from_secs(3);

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

/// When the broker, the store and each check were last healthy.
#[derive(Debug, Default)]
pub(crate) struct LastFine(Mutex<HashMap<Subject, Instant>>);

impl LastFine {
    /// Ends a dependency's grace period.
    pub(crate) fn forget(&self, subject: &Subject) {
        self.0.lock().remove(subject);
    }

    /// Keeps the node ready if the dependency was healthy a moment ago.
    pub(crate) fn excuse(&self, dependency: &mut Dependency) {
        let mut last_fine = self.0.lock();
        if dependency.problem.is_none() {
            last_fine.insert(dependency.subject.clone(), Instant::now());
        } else if !dependency.failed {
            let lately = last_fine.get(&dependency.subject).is_some_and(|at| at.elapsed() < AWAY_MAX);
            dependency.needed &= !lately;
        }
    }
}
