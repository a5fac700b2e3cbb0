//! The consumers that all members of a group share, and which of the members read them.

use std::pin::pin;

use tokio::sync::{oneshot, watch};

use super::{PartitionAssignment, PartitionRebalancer};
use crate::{base::error::Error, consumer::EventConsumer};

/// Turns a member's reading of a shared consumer on and off. It starts on, so that each member checks the consumer at startup.
pub(super) struct ReaderSwitch(watch::Sender<bool>);

impl ReaderSwitch {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(true))
    }

    pub(super) fn set(&self, on: bool) {
        self.0.send_if_modified(|was_on| std::mem::replace(was_on, on) != on);
    }

    /// Makes the reader attach again, because its consumer may have been retired.
    pub(super) fn restart(&self) {
        self.0.send_modify(|_| {});
    }

    /// Reads whenever the switch is on, until the node leaves or the consumer is refused.
    pub(super) fn run(
        &self,
        consumer: EventConsumer,
        mut attached: oneshot::Sender<Result<(), Error>>,
    ) -> impl Future<Output = ()> + use<> {
        let mut switch = self.0.subscribe();
        async move {
            let leaving = &consumer.server.work.leaving;
            loop {
                let over = leaving.child_token();
                let mut reading =
                    pin!(EventConsumer { over: Some(over.clone()), ..consumer.clone() }.run(attached));
                tokio::select! {
                    () = &mut reading => return,
                    Ok(()) = switch.changed() => over.cancel(),
                }
                reading.await;
                tokio::select! {
                    biased;
                    () = leaving.cancelled() => return,
                    true = async { switch.wait_for(|on| *on).await.is_ok() } => attached = oneshot::channel().0,
                }
            }
        }
    }
}

impl PartitionRebalancer {
    /// Leaves events without a key to members that have all handlers, if there are any. Replays go to the owner of the first
    /// range, which keeps them in order and prefers such a member too.
    pub(super) fn switch_readers(&self, plan: &PartitionAssignment) {
        self.unkeyed.set(self.covers() || !self.view().members.values().any(|takes| *takes));
        self.replays.set(plan.ranges[0].owner.as_ref() == Some(&self.members.me));
    }
}
