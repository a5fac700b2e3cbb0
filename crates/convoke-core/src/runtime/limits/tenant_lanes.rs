//! Gives each tenant its own line for a handler, so that its backlog waits only behind itself.
use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::{
    sync::{self, OwnedMutexGuard, Semaphore},
    time::Instant,
};

use super::{SWEEP_FROM, rate::Rate};
use crate::{
    base::sync::Mutex,
    message::error::DeliveryError,
    runtime::{claim::Waiter, context::Context, node::WaitCause, tenant::tenant_key},
};

/// The lanes of one handler on one node.
pub(super) struct TenantLanes {
    /// Names the handler in the claims of the rates.
    subject: String,
    pub(super) rate: Option<(u32, Duration)>,
    table: Mutex<LaneTable>,
}

#[derive(Default)]
struct LaneTable {
    lanes: HashMap<Arc<str>, Arc<TenantLane>>,
    /// The number of lanes that were in use at the last sweep.
    in_use: usize,
}

/// The line of one tenant. Messages without a tenant share one.
pub(crate) struct TenantLane {
    tenant: Arc<str>,
    /// A job or event takes a place before its claim, so that the rest of a backlog costs the store nothing.
    pub(crate) places: Semaphore,
    /// Stored messages pass this one at a time, so that a request does not wait behind a backlog.
    turnstile: sync::Mutex<()>,
    /// A run holds this until it starts, so that the runs which the rate has allowed do not pile up and start in a burst.
    turn: Arc<sync::Mutex<()>>,
    rate: Option<Rate>,
    /// Each request that waits for the rate holds a clone.
    requests: Arc<()>,
}

impl TenantLanes {
    pub(super) fn new(subject: String, rate: Option<(u32, Duration)>) -> Self {
        Self { subject, rate, table: Mutex::default() }
    }

    pub(super) fn lane(&self, tenant: Option<&str>, places: usize) -> Arc<TenantLane> {
        let (tenant, LaneTable { lanes, in_use }) = (tenant.unwrap_or_default(), &mut *self.table.lock());
        if let Some(lane) = lanes.get(tenant) {
            return lane.clone();
        }
        if lanes.len() >= SWEEP_FROM.max(2 * *in_use) {
            lanes.retain(|_, lane| {
                Arc::strong_count(lane) > 1 || lane.rate.as_ref().is_some_and(Rate::is_held)
            });
            *in_use = lanes.len();
        }
        let subject = tenant_key(Some(tenant), self.subject.clone());
        let lane = Arc::new(TenantLane {
            tenant: tenant.into(),
            places: Semaphore::new(places.clamp(1, Semaphore::MAX_PERMITS)),
            turnstile: sync::Mutex::default(),
            turn: Arc::default(),
            requests: Arc::default(),
            rate: self.rate.map(|(runs, period)| Rate::new(&subject, runs, period)),
        });
        lanes.insert(lane.tenant.clone(), lane.clone());
        lane
    }
}

impl TenantLane {
    /// What health names if too many of the lane's jobs wait for this handler.
    pub(crate) fn cause(&self, handler: &str) -> WaitCause {
        if self.tenant.is_empty() {
            WaitCause::Handler(handler.into())
        } else {
            WaitCause::Tenant(self.tenant.clone())
        }
    }

    /// Counts a request as waiting until the result is dropped, or rejects it if its turn would come after `by`.
    ///
    /// A tenant may have only as many waiting requests as the handler's queue has `room` left, so it never fills that queue.
    pub(crate) fn admit_request(&self, by: Instant, room: u64) -> Result<Arc<()>, DeliveryError> {
        let request = self.requests.clone();
        let ahead = u32::try_from(Arc::strong_count(&request) - 2).unwrap_or(u32::MAX);
        let wait = self.rate.as_ref().map_or(Duration::ZERO, |rate| rate.least_wait(ahead));
        let is_late = wait > by.saturating_duration_since(Instant::now());
        if is_late || u64::from(ahead) > room { Err(DeliveryError::Overloaded) } else { Ok(request) }
    }

    /// Waits until the run is the tenant's next one. A run that `queues` waits behind the tenant's stored messages.
    pub(crate) async fn turn(&self, cx: &Context, queues: bool) -> OwnedMutexGuard<()> {
        let cause = || self.cause(&cx.endpoint().info.title);
        let _first_in_line =
            if queues { Some(cx.wait_in_line(cause, self.turnstile.lock()).await) } else { None };
        self.turn.clone().lock_owned().await
    }

    /// Returns `true` if a run that was admitted `waited` ago has missed its interval.
    pub(crate) fn is_late(&self, waited: Duration) -> bool {
        self.rate.as_ref().is_some_and(|rate| waited > rate.interval)
    }

    /// Waits until the tenant's rate allows another run.
    pub(crate) async fn pace(&self, cx: &Context, waiter: Waiter) -> Result<(), DeliveryError> {
        match &self.rate {
            Some(rate) => rate.wait(cx.node_inner(), waiter).await,
            None => Ok(()),
        }
    }
}
