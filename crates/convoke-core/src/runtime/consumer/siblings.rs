//! Runs the handlers of one event side by side.
use std::task::Poll;

use futures_util::{
    future::{Either, join_all, ready},
    poll,
};

use super::{ConsumerHandlers, HandlerWork, WorkDone};

impl ConsumerHandlers {
    /// Runs all handlers, and returns `true` if one of them stopped before its end.
    ///
    /// If all of them finish without waiting, none needs its own entry in the checkpoint, because the caller records the
    /// whole event next.
    pub(super) async fn handle_all(&self, works: &[HandlerWork], key: Option<&str>) -> bool {
        let mut runs = Vec::with_capacity(works.len());
        let mut is_done = true;
        for work in works {
            let mut run = Box::pin(self.handle(work, key));
            let first = poll!(&mut run);
            is_done &= matches!(first, Poll::Ready(WorkDone::Handled | WorkDone::DeadLettered));
            runs.push(match first {
                Poll::Ready(done) => Either::Left(ready(done)),
                Poll::Pending => Either::Right(run),
            });
        }
        if is_done {
            return false;
        }
        let recorded = works.iter().zip(runs).map(|(work, run)| async move {
            !matches!(run.await, WorkDone::Stopping) && self.record_done(work).await
        });
        join_all(recorded).await.contains(&false)
    }

    /// Saves that this handler is done, so that it does not run again if the node crashes before its siblings finish.
    /// Returns `false` if the node stopped first.
    async fn record_done(&self, work: &HandlerWork) -> bool {
        match self.checkpoint_of(work) {
            Some((checkpoint, place)) if !checkpoint.contains(place, work.title()) => {
                checkpoint.handler_done(place, work.title());
                Box::pin(checkpoint.save(&self.node)).await
            }
            _ => true,
        }
    }
}
