//! Runs a handler that every node has, and records it in the node's checkpoint.
use super::{ConsumerHandlers, HandlerWork, WorkDone, checkpoint::NodeCheckpoint, retry::RunsEnded};
use crate::{
    backend::transport::StreamMark,
    message::outcome::Fault,
    runtime::{claim::Conflicts, outbox::CommitError, shared::AWAY_PAUSE, staging::StagedMessages},
    workflow::EndedSteps,
};

impl ConsumerHandlers {
    /// A handler of every node: its checkpoint, and with the checkpoint what it staged.
    pub(super) async fn handle_on_node(
        &self,
        marked: (&NodeCheckpoint, StreamMark),
        work: &HandlerWork,
    ) -> WorkDone {
        let Some(slot) = self.lanes.slot(work).await else { return WorkDone::Stopping };
        if marked.0.needs_resume() {
            return WorkDone::Stopping; // the store turned out to have another record while this event waited
        }
        let mut ended = self.attempts(work, None).await;
        let (staging, steps) = (ended.take_staging(), ended.take_steps());
        let done = if staging.is_empty() {
            drop(slot); // the wait for the checkpoint needs none
            self.conclude(ended, work).await
        } else {
            Box::pin(self.record_staged(marked, work, ended, staging)).await
        };
        if let (Some(steps), WorkDone::Handled) = (steps, &done) {
            Box::pin(self.forget_steps_on_node(marked, work, steps)).await;
        }
        done
    }

    /// Removes the steps of a node's own handler, once its checkpoint says that it is done.
    async fn forget_steps_on_node(
        &self,
        (checkpoint, mark): (&NodeCheckpoint, StreamMark),
        work: &HandlerWork,
        steps: EndedSteps,
    ) {
        checkpoint.handler_done(mark, work.title());
        if checkpoint.save(&self.node).await {
            steps.forget(&self.node).await;
        }
    }

    /// Stores what the handler staged with its checkpoint, and runs it again when another writer was faster.
    async fn record_staged(
        &self,
        (checkpoint, mark): (&NodeCheckpoint, StreamMark),
        work: &HandlerWork,
        mut ended: RunsEnded,
        mut staging: StagedMessages,
    ) -> WorkDone {
        let mut conflicts = Conflicts::default();
        while !staging.is_empty() {
            work.endpoint().note_staged();
            match checkpoint.add_staged(mark, work.title(), &staging, work.shared, &self.node).await {
                Ok(recorded) => {
                    self.node.relay_rows(recorded).await;
                    return WorkDone::Handled;
                }
                Err(CommitError::Full) if !self.node.is_stopping() => {
                    conflicts = Conflicts::default(); // a transaction that found no room is gone, and its next commit a conflict
                    self.node.pause(AWAY_PAUSE).await;
                    continue;
                }
                Err(CommitError::Conflict) if conflicts.allow_rerun() => {}
                Err(error @ (CommitError::Conflict | CommitError::Refused(_))) => {
                    ended = RunsEnded::GaveUp { fault: Fault::new(error), attempts: conflicts.runs() };
                    break;
                }
                Err(_) => return WorkDone::Stopping,
            }
            if checkpoint.needs_resume() {
                return WorkDone::Stopping; // earlier events of its key may have to be handled again first
            }
            if checkpoint.contains(mark, work.title()) {
                work.count_repeat();
                return WorkDone::Handled; // by another process of this node, while this one stood still
            }
            ended = self.attempts(work, None).await;
            staging = ended.take_staging();
        }
        self.conclude(ended, work).await
    }
}
