//! An operator's orders about messages that no single node can reach. They are stored with the service's pauses.
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use super::HandlerCircuit;
use crate::{
    backend::transport::Incoming,
    base::clock::millis,
    message::{envelope::Envelope, payload::MessageBody},
    runtime::node::NodeInner,
};

/// Ends some of one handler's messages. It never applies to a message that is newer than the order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OperatorOrder {
    pub(crate) handler: String,
    /// `None` matches all.
    pub(crate) tenant: Option<String>,
    pub(crate) key: Option<String>,
    /// Dead-letters the messages that first failed before this time, in milliseconds on the broker's clock.
    pub(crate) failing_before: u64,
    /// Cancels the job with the key, if it was queued before this time.
    pub(crate) queued_before: u64,
}

/// The names by which an operator selects a message.
#[derive(Debug)]
pub(crate) struct MessageNames {
    tenant: Option<String>,
    key: Option<String>,
    /// The idempotency key, or else the ID.
    job: String,
}

impl MessageNames {
    pub(crate) fn of(node: &NodeInner, envelope: &Envelope, body: Option<&dyn MessageBody>) -> Self {
        Self {
            tenant: node.tenant_of(envelope).map(str::to_owned),
            key: body.and_then(MessageBody::key),
            job: envelope.idempotency_key.as_deref().map_or_else(|| envelope.id().to_string(), str::to_owned),
        }
    }
}

impl OperatorOrder {
    pub(crate) fn selects(&self, message: &MessageNames) -> bool {
        (self.tenant.is_none() || self.tenant == message.tenant)
            && self.key.as_ref().is_none_or(|key| *key == message.job || self.key == message.key)
    }
}

impl HandlerCircuit {
    pub(crate) fn set_orders(&self, orders: Vec<OperatorOrder>) {
        self.change(|state| state.orders = orders);
        self.changed.notify_waiters();
    }

    /// Counts the failing messages on this node that the order selects.
    pub(crate) fn count_failing(&self, order: &OperatorOrder) -> usize {
        self.state
            .lock()
            .failing
            .values()
            .filter(|one| one.requeued_until.is_none() && order.selects(&one.names))
            .count()
    }

    /// Returns `true` if a message that first failed at this time is to be dead-lettered.
    pub(crate) fn gives_up(&self, first_failed: u64, message: &MessageNames) -> bool {
        self.state
            .lock()
            .orders
            .iter()
            .any(|order| first_failed < order.failing_before && order.selects(message))
    }

    /// Returns `true` if the job was cancelled while it waited in its queue.
    pub(crate) fn cancels(&self, node: &NodeInner, job: &Incoming) -> bool {
        let Some(stored) = job.stored.filter(|_| self.is_engaged()) else { return false };
        let stored = millis(stored.duration_since(UNIX_EPOCH).unwrap_or_default());
        let is_named = |order: &OperatorOrder| order.selects(&MessageNames::of(node, &job.envelope, None));
        self.state.lock().orders.iter().any(|order| stored < order.queued_before && is_named(order))
    }
}
