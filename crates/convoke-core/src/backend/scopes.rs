//! The names under which records are stored. They are part of the storage format, so none of them may change.
//!
//! A *claim* is in the idempotency store. Unless stated otherwise, it lasts for `retention` after it completes. A *record* is
//! in the inbox store, and can expire 60 days after its last write.
use uuid::Uuid;

use super::{store::ClaimKey, transport::NodeIdentity};

/// Ends the scope of a service's pairing record in an [`InboxStore`](super::store::InboxStore), and no other scope.
///
/// A store that can lose its claims separately from its other records keeps this record with the claims.
pub const SCOPE_SUFFIX: &str = ":@pairing";

/// The [kind of limit](NodeIdentity::limit_scope) that exclusive keys are.
pub(crate) const EXCLUSIVE: &str = "exclusive";

/// The most ranges that a group's partitions are divided into. A group has this many, or a lower power of two.
pub const RANGES: usize = 16;

/// Names one of a group's ranges, in its consumers and in its record of progress.
///
/// Ranges of different sizes never share a name, so no consumer continues at the position of other partitions.
#[must_use]
pub fn range_label(index: usize, of: usize) -> String {
    if of == RANGES { format!("{index:02}") } else { format!("{index}of{of}") }
}

/// The rows of a service's outbox, queues, projections and history. They stay until they are removed.
pub(crate) fn service(namespace: &str, service: &str) -> String {
    format!("{namespace}:{service}")
}

/// The record through which tools reach a service that has no broker.
pub(crate) fn requests(namespace: &str, service: &str) -> String {
    format!("{namespace}:{service}:@requests")
}

/// The record of the processes that share a database queue.
pub(crate) fn processes(service_scope: &str) -> String {
    format!("{service_scope}:@processes")
}

/// The claims of the readers of a database queue. Each lasts for its lease.
pub(crate) fn queue_readers(service_scope: &str) -> String {
    format!("{service_scope}:@queue")
}

/// The claim with the error of a job that was dead-lettered before it had its own claim.
pub(crate) fn dead_job(job: &ClaimKey) -> ClaimKey {
    ClaimKey { scope: format!("{}:dead-job", job.scope), key: job.key.clone() }
}

/// The claim with the steps of a finished workflow.
pub(crate) fn finished_steps(job: ClaimKey) -> ClaimKey {
    ClaimKey { scope: format!("{}:finished-steps", job.scope), ..job }
}

/// The name of a tenant's own record. No other scope has an empty part.
fn of_tenant(mut scope: String, tenant: Option<&str>) -> String {
    if let Some(tenant) = tenant {
        scope.extend(["::", tenant]);
    }
    scope
}

impl NodeIdentity {
    /// See [`service`].
    pub(crate) fn service_scope(&self) -> String {
        service(&self.namespace, &self.service)
    }

    /// The claims of a command. They leave the service out, so that a command can move to another one.
    pub(crate) fn command_scope(&self, command: &str, tenant: Option<&str>) -> String {
        of_tenant([&self.namespace, command].join(":"), tenant)
    }

    /// The claims of a group's handler, by event ID. One that no record of progress covers lasts as long as its event.
    pub(crate) fn group_scope(&self, group: &str, handler: &str) -> String {
        format!("{}:{}:{group}:{handler}", self.namespace, self.service)
    }

    /// The claims of the dead letters that were replayed to one of this node's own handlers, by event ID.
    pub(crate) fn replay_scope(&self, handler: &str) -> String {
        format!("{}:{}:{}:replay:{handler}", self.namespace, self.service, self.node)
    }

    /// The claims of rates, exclusive keys or projections' writers. Each lasts for its lease.
    pub(crate) fn limit_scope(&self, kind: &str) -> String {
        format!("{}:{kind}:{}", self.namespace, self.service)
    }

    /// The record of the events that this node's own handlers have handled.
    pub(crate) fn checkpoint_scope(&self) -> String {
        format!("{}:{}:{}", self.namespace, self.service, self.node)
    }

    /// The record of a group's progress in one [range](range_label), or in the events without a key.
    pub(crate) fn progress_scope(&self, group: &str, part: &str) -> String {
        format!("{}:{}:{group}:progress:{part}", self.namespace, self.service)
    }

    /// The record of the pairing, in the store and in the broker.
    pub(crate) fn pairing_scope(&self) -> String {
        self.service_scope() + SCOPE_SUFFIX
    }

    /// The record of the paused handlers. It is in the broker, if there is one.
    pub(crate) fn pauses_scope(&self) -> String {
        self.service_scope() + ":@pauses"
    }

    /// The record of a schedule's ticks.
    pub(crate) fn schedule_scope(&self, handler: &str) -> String {
        format!("{}:{}:schedule:{handler}", self.namespace, self.service)
    }

    /// The record of a suspended, dead-lettered or cancelled job, until the job is done.
    pub(crate) fn job_scope(&self, command: &str, message_id: Uuid) -> String {
        format!("{}:job:{command}:{message_id}", self.namespace)
    }

    /// The record of a message's failures while it waits on a node. `reader` is its group, its node or, for a job, the service.
    pub(crate) fn failures_scope(&self, reader: &str, handler: &str, id: Uuid, replays: u32) -> String {
        format!("{}:{}:{reader}:failures:{handler}:{id}:{replays}", self.namespace, self.service)
    }

    /// The record of a workflow's steps, until the workflow is done.
    pub(crate) fn steps_scope(&self, service: &str, owner: &str, message_id: Uuid) -> String {
        format!("{}:{service}:steps:{owner}:{message_id}", self.namespace)
    }

    /// The record of the events of one type and key, and of the waits for them. It is in the store of awaited events.
    pub(crate) fn awaited_scope(
        &self,
        service: &str,
        tenant: Option<&str>,
        event: &str,
        key_hash: u128,
    ) -> String {
        of_tenant(format!("{}:{service}:waits:{event}:{key_hash:032x}", self.namespace), tenant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_the_one_that_earlier_releases_stored() {
        let node = NodeIdentity { namespace: "ns".into(), service: "shop".into(), node: "n1".into() };
        let (id, job) = (Uuid::from_u128(10), ClaimKey { scope: "ns:pay.v1".into(), key: "k".into() });
        for (name, stored) in [
            (node.service_scope(), "ns:shop"),
            (requests("ns", "shop"), "ns:shop:@requests"),
            (processes("ns:shop"), "ns:shop:@processes"),
            (queue_readers("ns:shop"), "ns:shop:@queue"),
            (dead_job(&job).scope, "ns:pay.v1:dead-job"),
            (finished_steps(job).scope, "ns:pay.v1:finished-steps"),
            (node.command_scope("pay.v1", None), "ns:pay.v1"),
            (node.command_scope("pay.v1", Some("acme")), "ns:pay.v1::acme"),
            (node.group_scope("mail", "Mailer::send"), "ns:shop:mail:Mailer::send"),
            (node.replay_scope("see"), "ns:shop:n1:replay:see"),
            (node.limit_scope(EXCLUSIVE), "ns:exclusive:shop"),
            (
                node.failures_scope("n1", "see", id, 2),
                "ns:shop:n1:failures:see:00000000-0000-0000-0000-00000000000a:2",
            ),
            (node.checkpoint_scope(), "ns:shop:n1"),
            (node.progress_scope("mail", &range_label(3, 16)), "ns:shop:mail:progress:03"),
            (node.progress_scope("mail", &range_label(3, 4)), "ns:shop:mail:progress:3of4"),
            (node.pairing_scope(), "ns:shop:@pairing"),
            (
                node.failures_scope("mail", "send", id, 0),
                "ns:shop:mail:failures:send:00000000-0000-0000-0000-00000000000a:0",
            ),
            (node.pauses_scope(), "ns:shop:@pauses"),
            (node.schedule_scope("sweep"), "ns:shop:schedule:sweep"),
            (node.job_scope("pay.v1", id), "ns:job:pay.v1:00000000-0000-0000-0000-00000000000a"),
            (
                node.steps_scope("bank", "pay.v1", id),
                "ns:bank:steps:pay.v1:00000000-0000-0000-0000-00000000000a",
            ),
            (
                node.awaited_scope("bank", Some("acme"), "paid.v1", 10),
                "ns:bank:waits:paid.v1:0000000000000000000000000000000a::acme",
            ),
        ] {
            assert_eq!(name, stored);
        }
    }
}
