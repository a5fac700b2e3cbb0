//! The wait before a run: for a slot, for the rate, and for its exclusive key.
use std::{pin::pin, time::Duration};

use futures_util::FutureExt as _;
use tokio::{
    sync::MutexGuard,
    time::{timeout, timeout_at},
};

use super::{HandlerEndpoint, admission::Permit};
use crate::{
    handler::behavior::Delivery,
    message::error::DeliveryError,
    runtime::{
        claim::Waiter,
        context::Context,
        limits::{INTERVAL_MIN, KeyTurn},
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
        let first_in_line = match waiter {
            Waiter::Stream => Some(self.turnstile.lock().await),
            Waiter::Caller(_) => None,
        };
        let permit = self.wait_for_slot_and_rate(cx, first_in_line).await?;
        let Some(limits) = &self.limits else { return Ok(Some(permit)) };
        let mut key = pin!(limits.take_key(delivery, waiter));
        if let Ok(turn) = timeout(INTERVAL_MIN, &mut key).await {
            return Ok((turn? == KeyTurn::Run).then_some(permit));
        }
        drop(permit);
        match (key.await?, cx.exclusive.get()) {
            (KeyTurn::Run, Some(key)) => key.outlast(self.wait_for_slot_and_rate(cx, None)).await.map(Some),
            _ => Ok(None),
        }
    }

    /// The rate comes second, so that runs start as soon as it allows them.
    async fn wait_for_slot_and_rate(
        &self,
        cx: &Context,
        first_in_line: Option<MutexGuard<'_, ()>>,
    ) -> Result<Permit<'_>, DeliveryError> {
        let permit = self.gate.next_run().await;
        let Some(limits) = &self.limits else { return Ok(permit) };
        let mut paced = pin!(async move {
            let _first_in_line = first_in_line;
            limits.pace(cx.node_inner(), cx.waiter()).await
        });
        if let Some(paced) = paced.as_mut().now_or_never() {
            return paced.map(|()| permit);
        }
        // A cancelled job leaves without using the rate. The check runs during the wait, so a slow store does not hold up the line.
        tokio::try_join!(paced, async { cx.check_not_cancelled().await.map_err(DeliveryError::Faulted) })?;
        Ok(permit)
    }
}

impl Context {
    /// Waits for the handler's rate again if the run was held up for longer than the rate's interval, so that runs
    /// which waited for a connection do not start in a burst.
    #[doc(hidden)]
    pub async fn keep_rate_after(&self, waited: Duration) -> Result<(), DeliveryError> {
        match &self.endpoint().limits {
            Some(limits) if limits.is_late(waited) => {
                Box::pin(limits.pace(self.node_inner(), self.waiter())).await
            }
            _ => Ok(()),
        }
    }

    fn waiter(&self) -> Waiter {
        self.until.caller.map_or(Waiter::Stream, Waiter::Caller)
    }
}
