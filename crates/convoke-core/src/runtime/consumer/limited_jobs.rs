//! Lets the jobs of other keys and tenants pass a backlog that waits for an exclusive key or for a tenant's rate.
//!
//! The backlog stays unacknowledged and unclaimed, and the transport reads past it up to `waiting_bytes_max`.
use std::sync::Arc;

use super::{ConsumerHandlers, HandlerWork, WorkDone, key_order::KeyTicket};
use crate::runtime::{
    dispatch::EndpointServer,
    limits::SharedLimits,
    node::{WaitCause, WaitingEvents},
};

/// Starts to count the waiting jobs of a handler, if its limits or its retries let others run meanwhile.
pub(super) fn count_waiting(server: &EndpointServer) -> Option<Arc<WaitingEvents>> {
    let (node, endpoint) = (&server.node, &server.endpoint);
    let add = || node.backlogs.add_jobs(endpoint.info.name, &node.config);
    match endpoint.limits().filter(|limits| limits.separates()) {
        Some(limits) => Some(limits.waiting.get_or_init(add).clone()),
        None => endpoint.retries.is_patient.then(add),
    }
}

/// Returns the limits of the work's handler, if its waits for them are counted.
pub(super) fn limits_of(work: &HandlerWork) -> Option<&SharedLimits> {
    work.endpoint().limits().filter(|limits| limits.waiting.get().is_some())
}

/// Handles a job once it has its key's turn and a place in its tenant's lane.
pub(super) async fn handle(
    consumer: &ConsumerHandlers,
    limits: &SharedLimits,
    work: &HandlerWork,
    ticket: &mut KeyTicket,
) -> WorkDone {
    let (node, incoming) = (&consumer.node, &*work.arrived.incoming);
    if let Some(key) = ticket.waits_for() {
        limits.wait_in_line(incoming, || WaitCause::Key(key), ticket.turn()).await;
    }
    // A tenant's jobs without a key all have the same exclusive key.
    let shares_limit = limits.has_tenant_rate() || ticket.key().is_none();
    let lane = shares_limit.then(|| limits.lane(node, node.tenant_of(&incoming.envelope)));
    let _place = match &lane {
        Some(lane) => {
            Some(limits.wait_in_line(incoming, || lane.cause(work.title()), lane.places.acquire()).await)
        }
        None => None,
    };
    if node.is_stopping() {
        return WorkDone::Stopping; // or each job of the backlog would take and release its claim
    }
    consumer.handle(work, ticket.key()).await
}
