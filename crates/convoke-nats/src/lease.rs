//! Who leads a service, by a lease in NATS.
//!
//! # Where
//! One record per service, `<service>__leader` in the bucket `<NAMESPACE>_NODES`, which each node declares anyway:
//! `nats kv get <NAMESPACE>_NODES <service>__leader` shows who leads.
//!
//! # Why one node leads at a time
//! Each change of the record is stored only over the revision it was decided on. The leader renews it, and counts its
//! lease from before it sent what was stored last. The others may take it over when they have not seen it change for a
//! whole lease, each on its own clock. So the leader, which ends an eighth earlier, has ended before another begins, as
//! long as clocks run at about the same speed: no clock is ever compared with another one.
//!
//! # Why terms only grow
//! A term is the place in the stream of the record that began it, or one more than the last term that the new leader
//! knows of, whichever is greater. Places never go back while the stream is there, also when the record was removed.

mod election;
mod record;
mod standing;

use std::{any::Any, fmt, sync::Arc, time::Duration};

use convoke_core::{
    BoxFuture, Error, Fence, Leadership, NotLeader,
    backend::{
        coordinator::{Coordinator, CoordinatorHealth, Tenure},
        sync::Mutex,
        transport::{NodeIdentity, Transport, TransportError},
    },
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{base::subjects::NodeSubjects, base::task::spawn_owned};
use election::LeaseElection;
use standing::LeaseStanding;

const TTL: Duration = Duration::from_secs(4);
/// Below that a busy machine loses its lease, beyond it a service is without a leader for too long.
const TTL_LIMITS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// Elects a service's leader with a lease stored in NATS.
///
/// Use it for singletons and leader handlers without a Raft cluster. Two nodes and one NATS server are
/// enough. It shares the connection of the app's [`Transport`](crate::Transport).
///
/// ```no_run
/// # use convoke_core::{App, SingletonContext};
/// # async fn sweep(_: SingletonContext) {}
/// # async fn start() -> Result<(), Box<dyn std::error::Error>> {
/// let nats = convoke_nats::Transport::connect("nats://127.0.0.1:4222").await?;
/// let app = App::new("shop").transport(nats).cluster(convoke_nats::Lease::new()).singleton("sweep", sweep);
/// let node = app.start().await?;
/// # Ok(())
/// # }
/// ```
///
/// If the leader dies, another node takes over when the lease expires. If the leader shuts down gracefully,
/// another node takes over immediately. There is no leader while NATS is unavailable for longer than the
/// lease. A new service gets its first leader one lease period after it starts.
#[doc(alias = "leader election")]
pub struct Lease {
    ttl: Duration,
    http: Option<String>,
    standing: Arc<LeaseStanding>,
    task: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Default for Lease {
    fn default() -> Self {
        Self::new()
    }
}

impl Lease {
    /// Creates a lease for the app's service.
    pub fn new() -> Self {
        Self { ttl: TTL, http: None, standing: Arc::default(), task: Mutex::default() }
    }

    /// Sets how long leadership lasts after NATS last confirmed it. This is also the failover time if the
    /// leader dies. The value is clamped to between 1 s and 1 min. Default: 4 s.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl.clamp(TTL_LIMITS[0], TTL_LIMITS[1]);
        self
    }

    /// Sets the base URL of this node's HTTP server, such as `http://10.0.0.1:8081`. Callers are redirected
    /// to it while this node is the leader.
    #[must_use]
    pub fn http(mut self, url: impl Into<String>) -> Self {
        self.http = Some(url.into());
        self
    }
}

impl Coordinator for Lease {
    fn start(&self, node: &NodeIdentity, transport: &dyn Transport) -> Result<(), Error> {
        let transport: &dyn Any = transport;
        let Some(transport) = transport.downcast_ref::<crate::transport::Transport>() else {
            return Err(Error::start(
                "the app's cluster is a `nats::Lease`, which needs a `nats::Transport`: give the app one, or another \
                 cluster",
            ));
        };
        let names = NodeSubjects::new(node).map_err(TransportError::from)?;
        let (server, standing) = (transport.server.clone(), Arc::clone(&self.standing));
        let election = LeaseElection::new(server, names, self.ttl, self.http.clone(), standing);
        *self.task.lock() = Some(spawn_owned(election.run()));
        Ok(())
    }

    fn set_candidate(&self, is_candidate: bool) {
        self.standing.is_candidate.send_replace(is_candidate);
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.standing.watch()
    }

    fn confirm(&self, _: Instant) -> BoxFuture<'_, Result<Fence, NotLeader>> {
        Box::pin(std::future::ready(self.standing.confirm()))
    }

    fn enter(&self, term: u64) -> Option<Tenure> {
        self.standing.enter(term)
    }

    fn health(&self) -> CoordinatorHealth {
        self.standing.health()
    }

    /// Gives the lease back when all that ran for the leader has ended. From now on this node only follows.
    fn resign(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.standing.leaving.cancel();
            drop(timeout_at(deadline, self.standing.given_back()).await); // else it runs out
        })
    }

    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.resign(deadline).await;
            drop(self.task.lock().take());
            self.standing.end();
        })
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("ttl", &self.ttl)
            .field("leadership", &*self.standing.watch().borrow())
            .finish_non_exhaustive()
    }
}
