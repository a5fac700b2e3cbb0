//! Runs a handler that every node has, and records it in the node's checkpoint.
use super::{ConsumerHandlers, HandlerWork, NodeCheckpoint, RecordedIn, WorkDone, retry::RunsEnded};
use crate::{
    backend::transport::StreamMark,
    message::outcome::Fault,
    runtime::{
        claim::{Conflicts, Waiter},
        outbox::CommitError,
        shared::AWAY_PAUSE,
        staging::StagedMessages,
    },
    workflow::EndedSteps,
};

/// One handler's work on an event that the checkpoint records.
pub(super) struct NodeRun<'a> {
    consumer: &'a ConsumerHandlers,
    checkpoint: &'a NodeCheckpoint,
    mark: StreamMark,
    work: &'a HandlerWork,
}

impl<'a> NodeRun<'a> {
    /// Returns `None` if no checkpoint records this work: for replays, groups, views, jobs and events without a position.
    pub(super) fn of(consumer: &'a ConsumerHandlers, work: &'a HandlerWork) -> Option<Self> {
        let checkpoint = consumer.checkpoint().filter(|_| work.arrived.replay.is_none())?;
        Some(Self { consumer, checkpoint, mark: work.arrived.mark()?, work })
    }

    pub(super) fn is_done(&self) -> bool {
        self.checkpoint.contains(self.mark, self.work.title())
    }

    /// Runs the handler, and adds what it staged to the checkpoint.
    pub(super) async fn run(&self) -> WorkDone {
        let Some(slot) = self.consumer.lanes.slot(self.work).await else { return WorkDone::Stopping };
        if self.checkpoint.needs_resume() {
            return WorkDone::Stopping; // the store turned out to have another record while this event waited
        }
        let mut ended = self.consumer.retries.run(self.work, self.record()).await;
        let (staging, steps) = (ended.take_staging(), ended.take_steps());
        let done = if staging.is_empty() {
            drop(slot); // the wait for the checkpoint needs none
            self.consumer.dead_letters.conclude(ended, self.work).await
        } else {
            Box::pin(self.record_staged(ended, staging)).await
        };
        if let (Some(steps), WorkDone::Handled) = (steps, &done) {
            Box::pin(self.forget_steps(steps)).await;
        }
        done
    }

    /// Saves that this handler is done, so that it does not run again if the node crashes before the event's other handlers
    /// finish. Returns `false` if the node stopped first.
    pub(super) async fn save_done(&self) -> bool {
        self.is_done() || Box::pin(self.save()).await
    }

    async fn save(&self) -> bool {
        self.checkpoint.handler_done(self.mark, self.work.title());
        self.checkpoint.save(&self.consumer.node).await
    }

    fn record(&self) -> RecordedIn<'a> {
        RecordedIn::Checkpoint(self.checkpoint.scope())
    }

    /// Removes the handler's steps, once the saved checkpoint says that it is done.
    async fn forget_steps(&self, steps: EndedSteps) {
        if self.save().await {
            steps.forget(&self.consumer.node).await;
        }
    }

    /// Stores what the handler staged with the checkpoint. If another writer was faster, the handler runs again.
    async fn record_staged(&self, mut ended: RunsEnded, mut staging: StagedMessages) -> WorkDone {
        let Self { consumer: ConsumerHandlers { node, retries, dead_letters, .. }, checkpoint, mark, work } =
            *self;
        let mut conflicts = Conflicts::default();
        while !staging.is_empty() {
            work.endpoint().note_staged();
            match checkpoint.add_staged(mark, work.title(), &staging, work.shared, node).await {
                Ok(recorded) => {
                    node.relay_rows(recorded).await;
                    return WorkDone::Handled;
                }
                Err(CommitError::Full) if !node.is_stopping() => {
                    conflicts = Conflicts::default(); // a transaction that found no room is gone, and its next commit a conflict
                    node.pause(AWAY_PAUSE).await;
                    continue;
                }
                Err(CommitError::Conflict(conflict)) => {
                    drop((ended, staging)); // other writers may be waiting for the transaction
                    if let Err(end) = conflicts.back_off(conflict, &work.server, Waiter::Stream).await {
                        ended = RunsEnded::GaveUp { fault: end.into(), attempts: conflicts.count() };
                        break;
                    }
                }
                Err(error @ CommitError::Refused(_)) => {
                    ended = RunsEnded::GaveUp { fault: Fault::new(error), attempts: 1 };
                    break;
                }
                Err(_) => return WorkDone::Stopping,
            }
            if checkpoint.needs_resume() {
                return WorkDone::Stopping; // earlier events of its key may have to be handled again first
            }
            if self.is_done() {
                work.count_repeat();
                return WorkDone::Handled; // by another process of this node, while this one was paused
            }
            ended = retries.run(work, self.record()).await;
            staging = ended.take_staging();
        }
        dead_letters.conclude(ended, work).await
    }
}
