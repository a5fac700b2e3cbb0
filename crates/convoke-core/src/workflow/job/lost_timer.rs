//! Finds that nothing will end a wait, because the broker has lost its timer.
use std::{sync::atomic::Ordering, time::Duration};

use tokio::{sync::Mutex, time::Instant};
use tracing::error;

use super::{JobError, JobWait, UntypedJob, time};
use crate::{
    backend::{report::Backlogs, store::ClaimStatus},
    base::{clock::millis, log_limit::LogLimit},
    runtime::node::NodeInner,
    workflow::{awaited::AwaitedEvents, continuation::TIME_IS_UP},
};

/// How long the broker gets to put a timer that is due into its queue.
const OVERDUE_AFTER: Duration = Duration::from_secs(10);
/// The deadline for reading the queues, and how long the result is used. Many clients poll their jobs during a backlog.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) const LOST: &str = "the timer of its wait is lost, because the broker was emptied or restored. It has no dead \
    letter: enqueue the command again with the same key and payload, and it continues after its finished steps";

/// A node's last look at its queues, which has no result if it failed.
#[derive(Default)]
pub(crate) struct QueueWatch {
    last: Mutex<Option<(Instant, Option<Backlogs>)>>,
    log: LogLimit,
}

impl QueueWatch {
    /// Returns `true` if the broker is known to hold no job of this command that is due.
    async fn is_empty(&self, node: &NodeInner, command: &str) -> bool {
        let mut last = self.last.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() > LOOK_EVERY) {
            let read = node.transport.backlogs(Some(&node.identity.node), Instant::now() + LOOK_EVERY).await;
            *last = Some((Instant::now(), read.ok()));
        }
        matches!(&*last, Some((_, Some(backlogs))) if !backlogs.has_jobs(command))
    }
}

impl UntypedJob {
    /// Returns `true` if the timer of an overdue wait is not in the queue, and has not run either.
    pub(super) async fn has_lost_timer(&self, waits: &[JobWait]) -> Result<bool, JobError> {
        let node = self.node();
        let overdue = node.transport.now_ms().saturating_sub(millis(OVERDUE_AFTER));
        let sees_queue = node.transport.capability().networked
            && node.endpoints.contains_key(&*self.command)
            && !node.is_moving.load(Ordering::SeqCst);
        if !sees_queue
            || waits.iter().all(|wait| wait.until >= time(overdue))
            || !node.queue_watch.is_empty(node, &self.command).await
        {
            return Ok(false);
        }
        // These reads come second, because a timer leaves the queue after its run has rewritten the waiter.
        let (_, ClaimStatus::Free { message_id, .. }) = self.look().await? else { return Ok(false) };
        let (job, tenant) = (self.record(message_id).await?.value, self.tenant()?);
        let Some(wait) = job.waits.iter().find(|wait| wait.until < overdue) else { return Ok(false) };
        let awaited =
            AwaitedEvents::load(node, &job.service, tenant.as_deref(), &wait.event, &wait.key).await;
        let awaited = awaited.map_err(JobError::of_store)?.value;
        let Some(waiter) = awaited.waiter(wait.waiter_id) else { return Ok(false) };
        let headers = waiter.command(waiter.id).map_err(JobError::of_store)?.envelope.headers;
        let is_lost = waiter
            .entered
            .as_ref()
            .is_some_and(|(hash, at)| *at < wait.until && headers.get(TIME_IS_UP) != Some(hash));
        if is_lost && let Some(lookups) = node.queue_watch.log.count() {
            error!(command = self.command, id = %message_id, lookups, error = LOST, "a workflow cannot time out");
        }
        Ok(is_lost)
    }
}
