//! Handled events wait for the node's checkpoint together, and are acknowledged together.

use std::{mem, sync::Arc};

use convoke_core::backend::{sync::Mutex, transport::Consume};
use futures_util::FutureExt;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::ack::EventSettlement;
use crate::base::{inline::caught, work_in_flight::WorkInFlight};

/// The events that are handled and wait for the next checkpoint. They share one save, because a task for each costs as much
/// as the rest of its delivery. They count as in flight, so the in-flight limit bounds a batch.
pub(crate) struct CheckpointBatch {
    consume: Arc<dyn Consume>,
    work: Arc<WorkInFlight>,
    events: Mutex<Vec<(EventSettlement, TaskTrackerToken)>>,
}

impl CheckpointBatch {
    pub(super) fn new(consume: Arc<dyn Consume>, work: Arc<WorkInFlight>) -> Arc<Self> {
        Arc::new(Self { consume, work, events: Mutex::default() })
    }

    /// Adds a handled event. The caller calls [`start_save`](Self::start_save) when it has no more to add.
    pub(super) fn add(&self, event: EventSettlement) {
        self.events.lock().push((event, self.work.begin()));
    }

    /// Adds an event that was handled in a task. The first such event starts a task that saves, and others join until it runs.
    pub(super) fn add_and_spawn_save(self: &Arc<Self>, event: EventSettlement) {
        let mut events = self.events.lock();
        events.push((event, self.work.begin()));
        if events.len() == 1 {
            drop(events);
            tokio::spawn(Arc::clone(self).save_and_settle());
        }
    }

    /// Saves the checkpoint and then acknowledges the events. It starts a task only if the checkpoint has to be waited for: a task
    /// wakes another thread.
    pub(super) fn start_save(self: &Arc<Self>) {
        let mut saving = Box::pin(Arc::clone(self).save_and_settle());
        if (&mut saving).now_or_never().is_none() {
            tokio::spawn(saving);
        }
    }

    async fn save_and_settle(self: Arc<Self>) {
        // The events are taken before saving: the checkpoint may miss events that are handled later.
        let events = mem::take(&mut *self.events.lock());
        if events.is_empty() {
            return;
        }
        let saved = self.work.cut.run_until_cancelled(caught(self.consume.save_checkpoint())).await;
        for (event, _running) in events {
            match &saved {
                Some(Ok(settled)) => event.done(*settled),
                Some(Err(panic)) => event.failed(panic),
                None => event.cut(),
            }
        }
    }
}
