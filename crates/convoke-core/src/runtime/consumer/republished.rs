//! Skips an event that was published again under its idempotency key, after the broker's duplicate window.
//!
//! Groups and projections recognize every event by its ID. A node's own handlers and its views go by positions, and a repeat
//! has a new one.
use std::collections::{HashMap, VecDeque};

use uuid::Uuid;

use super::{ConsumerHandlers, HandlerWork, NodeCheckpoint, WorkDone, claimed_run};
use crate::{backend::transport::Position, base::sync::Mutex};

/// The most events with an idempotency key that a node's views remember. The oldest are forgotten first.
const VIEWED_MAX: usize = 100_000;

/// Returns `true` if the stream may hold this event more than once.
pub(super) fn is_possible(work: &HandlerWork) -> bool {
    work.arrived.incoming.envelope.idempotency_key.is_some() && work.arrived.replay.is_none()
}

/// Runs a node's own handler under a claim on the event's ID. A replay takes the same claim, so only one of them completes.
pub(super) async fn run_on_node(
    consumer: &ConsumerHandlers,
    checkpoint: &NodeCheckpoint,
    work: &HandlerWork,
) -> WorkDone {
    let Some(_slot) = consumer.lanes.slot(work).await else { return WorkDone::Stopping };
    if checkpoint.needs_resume() {
        return WorkDone::Stopping; // earlier events of its key may have to be handled again first
    }
    claimed_run::run_replay(consumer, checkpoint, work).await
}

/// The events with an idempotency key that the views have read. Like the views, it is filled again at every start.
#[derive(Default)]
pub(super) struct ViewedEvents(Mutex<FirstPositions>);

#[derive(Default)]
struct FirstPositions {
    by_id: HashMap<Uuid, Option<Position>>,
    oldest_first: VecDeque<Uuid>,
}

impl ViewedEvents {
    /// Notes the event, and returns `true` if its ID was first read at another position.
    pub(super) fn skips(&self, work: &HandlerWork) -> bool {
        let incoming = &work.arrived.incoming;
        let is_repeat = self.0.lock().first(incoming.envelope.id(), incoming.position) != incoming.position;
        if is_repeat {
            work.count_repeat();
        }
        is_repeat
    }
}

impl FirstPositions {
    fn first(&mut self, id: Uuid, position: Option<Position>) -> Option<Position> {
        if let Some(first) = self.by_id.get(&id) {
            return *first;
        }
        if self.oldest_first.len() == VIEWED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.by_id.remove(&oldest);
        }
        self.oldest_first.push_back(id);
        self.by_id.insert(id, position);
        position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_forget_the_oldest_event_at_their_limit() {
        let at = |sequence| Some(Position { epoch: 1, sequence });
        let (mut viewed, last) = (FirstPositions::default(), VIEWED_MAX as u64);
        for number in 0..=last {
            viewed.first(Uuid::from_u64_pair(0, number), at(number));
        }
        assert_eq!(viewed.first(Uuid::from_u64_pair(0, 1), at(last + 1)), at(1));
        assert_eq!(viewed.first(Uuid::from_u64_pair(0, 0), at(last + 2)), at(last + 2));
        assert_eq!(viewed.by_id.len(), VIEWED_MAX);
    }
}
