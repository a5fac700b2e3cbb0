//! The wait before a run: for a slot, for the rate, and for its exclusive key.
use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::time::{timeout, timeout_at};

use super::{HandlerEndpoint, admission::Permit};
use crate::{
    handler::behavior::Delivery,
    message::error::DeliveryError,
    runtime::{
        claim::Waiter,
        context::Context,
        limits::{INTERVAL_MIN, KeyTurn, SharedLimits, TenantLane},
        node::WaitCause,
    },
};

impl HandlerEndpoint {
    /// Waits until the handler may start. Returns `None` for a tick that a later one has replaced.
    ///
    /// A caller gets `Overloaded` at its deadline. A stored message waits until the node stops.
    pub(super) async fn wait_for_admission(
        &self,
        delivery: &Delivery,
    ) -> Result<Option<Permit<'_>>, DeliveryError> {
        let waiter = delivery.cx.waiter();
        let admitted = async {
            let permit = self.admit_in_order(delivery, waiter).await?;
            // The handler may have been paused meanwhile. A stored message then goes back to its circuit.
            match (self.circuit.admit_request(&self.info.title), waiter) {
                (Err(_), Waiter::Stream) => Err(DeliveryError::Overloaded),
                (admitted, _) => admitted.map(|()| permit),
            }
        };
        match waiter.reply_by() {
            Some(by) => timeout_at(by, admitted).await.unwrap_or(Err(DeliveryError::Overloaded)),
            None => tokio::select! {
                biased;
                () = delivery.cx.node_inner().stopping() => Err(DeliveryError::Overloaded),
                admitted = admitted => admitted,
            },
        }
    }

    /// A backlog must not hold keys that other handlers need, and a busy key must not hold a slot. So the key is
    /// taken last. If it is busy, the run gives up its slot, waits for the key, and then goes ahead of the backlog.
    async fn admit_in_order(
        &self,
        delivery: &Delivery,
        waiter: Waiter,
    ) -> Result<Option<Permit<'_>>, DeliveryError> {
        let cx = &*delivery.cx;
        let permit = self.wait_for_slot_and_rate(cx, matches!(waiter, Waiter::Stream)).await?;
        let Some(limits) = &self.limits else { return Ok(Some(permit)) };
        let mut key = pin!(limits.take_key(delivery, waiter));
        if let Ok(turn) = timeout(INTERVAL_MIN, &mut key).await {
            return Ok((turn? == KeyTurn::Run).then_some(permit));
        }
        drop(permit);
        match (key.await?, cx.exclusive.get()) {
            (KeyTurn::Run, Some(key)) => key.outlast(self.wait_for_slot_and_rate(cx, false)).await.map(Some),
            _ => Ok(None),
        }
    }

    /// The handler's rate comes after the slot, so that runs start as soon as it allows them. A tenant's rate comes first,
    /// so that its backlog holds nothing that other tenants need. A run that `queues` waits behind the stored messages.
    async fn wait_for_slot_and_rate(&self, cx: &Context, queues: bool) -> Result<Permit<'_>, DeliveryError> {
        let (lane, mut _tenant_turn) = (cx.paced_lane(), None);
        if let Some(lane) = &lane {
            let paced = async {
                let _request =
                    cx.waiter().reply_by().map(|by| lane.admit_request(by, self.gate.room())).transpose()?;
                let turn = lane.turn(cx, queues).await;
                unless_cancelled(cx, lane.pace(cx, cx.waiter())).await.map(|()| turn)
            };
            _tenant_turn = Some(Box::pin(paced).await?);
        }
        let first_in_line = if queues { Some(self.turnstile.lock().await) } else { None };
        let permit = self.gate.next_run().await;
        let Some(limits) = &self.limits else { return Ok(permit) };
        let paced = async move {
            let _first_in_line = first_in_line;
            limits.pace(cx.node_inner(), cx.waiter()).await
        };
        unless_cancelled(cx, paced).await.map(|()| permit)
    }

    pub(crate) fn limits(&self) -> Option<&SharedLimits> {
        self.limits.as_deref()
    }
}

/// A cancelled job leaves without using a rate. The check runs during the wait, so a slow store does not hold up the line.
async fn unless_cancelled(
    cx: &Context,
    paced: impl Future<Output = Result<(), DeliveryError>>,
) -> Result<(), DeliveryError> {
    let mut paced = pin!(paced);
    if let Some(paced) = paced.as_mut().now_or_never() {
        return paced;
    }
    tokio::try_join!(paced, async { cx.check_not_cancelled().await.map_err(DeliveryError::Faulted) })
        .map(drop)
}

impl Context {
    /// Waits for the handler's rates again if the run was held up for longer than their intervals, so that runs
    /// which waited for a connection do not start in a burst.
    #[doc(hidden)]
    pub async fn keep_rate_after(&self, waited: Duration) -> Result<(), DeliveryError> {
        let Some(limits) = &self.endpoint().limits else { return Ok(()) };
        if let Some(lane) = self.paced_lane().filter(|lane| lane.is_late(waited)) {
            Box::pin(lane.pace(self, self.waiter())).await?;
        }
        if limits.is_late(waited) {
            Box::pin(limits.pace(self.node_inner(), self.waiter())).await?;
        }
        Ok(())
    }

    /// Waits behind the messages of the same key or tenant, as [`SharedLimits::wait_in_line`] does.
    pub(crate) async fn wait_in_line<T>(
        &self,
        cause: impl FnOnce() -> WaitCause,
        turn: impl Future<Output = T>,
    ) -> T {
        match self.endpoint().limits().zip(self.incoming()) {
            Some((limits, incoming)) => limits.wait_in_line(incoming, cause, turn).await,
            None => turn.await,
        }
    }

    /// The lane of the message's tenant, if the handler has a rate per tenant.
    fn paced_lane(&self) -> Option<Arc<TenantLane>> {
        let limits = self.endpoint().limits().filter(|limits| limits.has_tenant_rate())?;
        Some(limits.lane(self.node_inner(), self.tenant_if_any()))
    }

    fn waiter(&self) -> Waiter {
        self.until.caller.map_or(Waiter::Stream, Waiter::Caller)
    }
}
