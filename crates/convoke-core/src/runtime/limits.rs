//! Limits across nodes: a rate, and one run per key.
//!
//! Both are claims in the idempotency store, so they work on every store and use the store's clock.
mod exclusive;
mod rate;
mod tenant_lanes;

use std::{
    any::Any,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::FutureExt as _;
use jiff::Timestamp;
use tracing::warn;
use uuid::Uuid;

use crate::{
    backend::{
        store::{Claim, ClaimKey},
        transport::Incoming,
    },
    base::sync::Mutex,
    handler::behavior::Delivery,
    message::{MessageKind, error::DeliveryError},
    runtime::{
        claim::{Grant, NoTurn, Turn, Waiter},
        dispatch::HandlerInfo,
        node::{NodeInner, WaitCause, WaitingEvents},
        tenant::tenant_key,
    },
    schedule::{Occurrences, Tick},
};

pub(crate) use exclusive::{ExclusiveKey, ExclusiveKeys};
pub(crate) use rate::INTERVAL_MIN;
use rate::Rate;
pub(crate) use tenant_lanes::TenantLane;
use tenant_lanes::TenantLanes;

/// The size from which a table of keys or tenants is swept.
const SWEEP_FROM: usize = 64;

/// A handler's limits on one node.
pub(crate) struct SharedLimits {
    rate: Option<Rate>,
    exclusive: Option<&'static str>,
    tenants: TenantLanes,
    /// Counts the messages that wait behind their key or tenant. Empty if nothing separates them.
    pub(crate) waiting: OnceLock<Arc<WaitingEvents>>,
    schedule: Option<Occurrences>,
    /// When this node last started a run of the schedule.
    last_tick_run: Mutex<Option<Timestamp>>,
}

/// The result of waiting for an exclusive key.
#[derive(PartialEq)]
pub(crate) enum KeyTurn {
    Run,
    /// The message is a tick, and the next one is already due.
    Replaced,
}

impl SharedLimits {
    pub(crate) fn of(info: &HandlerInfo) -> Option<Self> {
        // A request has one handler, which a later version may rename.
        let subject = match info.kind {
            MessageKind::Event => format!("{} {}", info.name, info.title),
            _ => info.name.to_owned(),
        };
        let rate = info.limits.rate.map(|(runs, period)| Rate::new(&subject, runs, period));
        let exclusive = info.limits.exclusive;
        let schedule =
            exclusive.and(info.options.schedule).and_then(|schedule| Occurrences::of(schedule.times).ok());
        let per_tenant = info.limits.rate_per_tenant;
        (rate.is_some() || per_tenant.is_some() || exclusive.is_some()).then(|| Self {
            rate,
            tenants: TenantLanes::new(subject, per_tenant),
            waiting: OnceLock::new(),
            exclusive,
            schedule,
            last_tick_run: Mutex::default(),
        })
    }

    /// Returns `true` if some of the handler's messages can run while others wait for a limit.
    pub(crate) fn separates(&self) -> bool {
        self.exclusive.is_some() || self.has_tenant_rate()
    }

    pub(crate) fn has_tenant_rate(&self) -> bool {
        self.tenants.rate.is_some()
    }

    pub(crate) fn lane(&self, node: &NodeInner, tenant: Option<&str>) -> Arc<TenantLane> {
        self.tenants.lane(tenant, node.config.in_flight_max)
    }

    /// Waits behind the messages of the same key or tenant. Meanwhile, a job takes no place from the other jobs of its type.
    pub(crate) async fn wait_in_line<T>(
        &self,
        incoming: &Incoming,
        cause: impl FnOnce() -> WaitCause,
        turn: impl Future<Output = T>,
    ) -> T {
        let mut turn = std::pin::pin!(turn);
        if let Some(output) = turn.as_mut().now_or_never() {
            return output;
        }
        match self.waiting.get() {
            Some(waiting) => Box::pin(waiting.wait(incoming, 0, cause(), turn)).await,
            None => turn.await,
        }
    }

    /// Takes the message's exclusive key, and leaves it in the context.
    pub(crate) async fn take_key(
        &self,
        delivery: &Delivery,
        waiter: Waiter,
    ) -> Result<KeyTurn, DeliveryError> {
        let Delivery { body, cx } = delivery;
        // A rerun after a conflict can have the same context.
        let Some(name) = self.exclusive.filter(|_| cx.exclusive.get().is_none()) else {
            return Ok(KeyTurn::Run);
        };
        let asked = self.schedule.is_some().then(|| cx.node_inner().transport.timestamp());
        let key = tenant_key(cx.tenant_if_any(), body.key().unwrap_or_default());
        let key = ExclusiveKey::take(cx, name, &key, waiter).await?;
        if asked.is_some_and(|asked| !self.may_run_tick(delivery, asked)) {
            cx.log(|| {
                warn!("a scheduled run was skipped: the previous run lasted until the next one was due")
            });
            return Ok(KeyTurn::Replaced);
        }
        cx.exclusive.get_or_init(|| Arc::new(key));
        Ok(KeyTurn::Run)
    }

    /// Waits until the rate allows another run.
    pub(crate) async fn pace(&self, node: &NodeInner, waiter: Waiter) -> Result<(), DeliveryError> {
        match &self.rate {
            Some(rate) => rate.wait(node, waiter).await,
            None => Ok(()),
        }
    }

    /// Returns `true` if a run that was admitted `waited` ago has missed its interval.
    pub(crate) fn is_late(&self, waited: Duration) -> bool {
        self.rate.as_ref().is_some_and(|rate| waited > rate.interval)
    }

    /// A tick is skipped once the next one is due, if that happened while it waited for its key or if a run has started
    /// since its own time. A tick that is merely delivered late still runs.
    fn may_run_tick(&self, delivery: &Delivery, asked: Timestamp) -> bool {
        let tick = (&*delivery.body as &dyn Any).downcast_ref::<Tick>();
        let due = tick.and_then(|tick| Timestamp::try_from(tick.due).ok());
        let next = self.schedule.as_ref().zip(due).and_then(|(schedule, due)| schedule.next_after(due));
        let (now, mut last_run) = (delivery.cx.node_inner().transport.timestamp(), self.last_tick_run.lock());
        let is_replaced = next.is_some_and(|next| next <= now && (asked < next || *last_run > due));
        let may_run = !is_replaced || delivery.cx.is_replayed();
        if may_run {
            *last_run = Some(now);
        }
        may_run
    }
}

impl NodeInner {
    /// The claim that stands for a limit of this service. `subject` can be any text.
    pub(crate) fn limit_key(&self, kind: &str, subject: &str) -> ClaimKey {
        let scope = self.identity.limit_scope(kind);
        ClaimKey { scope, key: format!("{:032x}", xxhash_rust::xxh3::xxh3_128(subject.as_bytes())) }
    }

    /// Waits for a limit's claim.
    async fn claim_limit(
        &self,
        key: &ClaimKey,
        lease: Duration,
        waiter: Waiter,
    ) -> Result<Grant, DeliveryError> {
        let claim = Claim { owner: Uuid::nil(), message_id: Uuid::now_v7(), fingerprint: 0, lease };
        match self.claim_turn(key, claim, waiter).await {
            Ok(Turn::Granted(grant)) => Ok(grant),
            Ok(Turn::Done(_) | Turn::Mismatch) => {
                Err(DeliveryError::fault(format!("the record `{}` of a limit is not a lease", key.scope)))
            }
            Err(NoTurn::Interrupted) => Err(DeliveryError::Overloaded),
            Err(NoTurn::StoreFailed(error)) => {
                Err(DeliveryError::Unavailable(format!("{}: {error}", self.stores.idempotency.name())))
            }
        }
    }
}
