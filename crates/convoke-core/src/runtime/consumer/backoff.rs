//! The wait for a retry, in which a message holds neither a slot nor its claim.
use std::{pin::pin, time::Duration};

use tokio::time::timeout;
use tracing::warn;

use super::{ConsumerHandlers, HandlerWork, Tracking, WorkDone};
use crate::{
    backend::store::{StoreError, VersionedRecord},
    runtime::{circuit::FailureCount, limits::SharedLimits},
    workflow::RetryCopy,
};

/// The transport reads past a requeued job that has waited this long for a slot. A backlog of quick retries stays in its queue.
const PASSED_AFTER: Duration = Duration::from_secs(1);

/// Calls `run`, and again after each delay that it asks for. It never returns [`WorkDone::BacksOff`].
pub(super) async fn until_ended<F: Future<Output = WorkDone>>(
    consumer: &ConsumerHandlers,
    work: &HandlerWork,
    run: impl Fn() -> F,
) -> WorkDone {
    let delay = if consumer.policy.is_job && continues_retries(work) {
        None
    } else {
        match run().await {
            WorkDone::BacksOff(delay) => Some(delay),
            done => return done,
        }
    };
    Box::pin(retry(consumer, work, delay, run)).await
}

/// Takes over the failures of a job that was requeued. Returns `false` for any other job.
fn continues_retries(work: &HandlerWork) -> bool {
    let copy = RetryCopy::of(&work.arrived.incoming.envelope).filter(|_| work.arrived.replay.is_none());
    let Some(copy) = copy else { return false };
    let mut reruns = work.reruns().lock();
    (reruns.failures, reruns.is_count_current) = (copy.failures, true);
    true
}

/// `delay` is `None` for a job that has waited in its queue.
async fn retry<F: Future<Output = WorkDone>>(
    consumer: &ConsumerHandlers,
    work: &HandlerWork,
    mut delay: Option<Duration>,
    run: impl Fn() -> F,
) -> WorkDone {
    let (node, endpoint, mut record) = (&consumer.node, work.endpoint(), None);
    // Such a retry may wait long for its own key or tenant, and must not hold what the retries of others need.
    let has_own_line = endpoint.limits().is_some_and(SharedLimits::separates);
    let share = || endpoint.circuit.retry_slots.acquire_many((!has_own_line).into());
    let done = loop {
        let _share = if let Some(delay) = delay {
            if let Err(error) = store_count(consumer, work, &mut record).await
                && let Some(messages) = node.outage_lines.unrecorded.count()
            {
                work.log(
                    || warn!(messages, %error, "failed to store a message's failures; a restart resets them"),
                );
            }
            let due = async {
                pause(work, delay).await;
                share().await
            };
            consumer.lanes.wait_for_retry(work, due).await
        } else {
            let mut share = pin!(share());
            match timeout(PASSED_AFTER, &mut share).await {
                Ok(share) => share,
                Err(_) => consumer.lanes.wait_for_retry(work, share).await,
            }
        };
        if node.is_stopping() {
            return WorkDone::Stopping;
        }
        // Boxed, so that a waiting message takes little memory.
        match Box::pin(run()).await {
            WorkDone::BacksOff(next) => delay = Some(next),
            WorkDone::Stopping => return WorkDone::Stopping,
            done => break done,
        }
    };
    if let Some(record) = record {
        let _ = node.stores.inbox.remove(record.scope()).await; // otherwise it expires
    }
    done
}

/// Waits for `delay`, unless the node stops or an operator gives the message up.
pub(super) async fn pause(work: &HandlerWork, delay: Duration) {
    tokio::select! {
        biased;
        () = work.server.node.backoff_pause(work.title(), delay) => {}
        () = work.endpoint().circuit.until(|| work.is_given_up()) => {}
    }
}

/// Stores the failures of a message that waits on this node. The first call adds those of its earlier deliveries.
async fn store_count(
    consumer: &ConsumerHandlers,
    work: &HandlerWork,
    record: &mut Option<VersionedRecord<FailureCount>>,
) -> Result<(), StoreError> {
    if work.rerun(|reruns| reruns.failures.attempts) == 0 {
        return Ok(());
    }
    let record = match record {
        Some(record) => record,
        None => {
            record.insert(VersionedRecord::load(&consumer.node.stores.inbox, scope(consumer, work)).await?)
        }
    };
    let failures = {
        let mut reruns = work.reruns().lock();
        if !std::mem::replace(&mut reruns.is_count_current, true) {
            reruns.failures.continue_from(record.value);
        }
        reruns.failures
    };
    record.update(|stored| std::mem::replace(stored, failures) != failures).await
}

fn scope(consumer: &ConsumerHandlers, work: &HandlerWork) -> String {
    let (identity, arrived) = (&consumer.node.identity, &work.arrived);
    let reader = match &consumer.tracking {
        Tracking::Group(group) => group,
        Tracking::Node(_) | Tracking::View => &identity.node,
        Tracking::Jobs => &identity.service,
    };
    identity.failures_scope(reader, work.title(), arrived.incoming.envelope.id(), arrived.replays())
}
