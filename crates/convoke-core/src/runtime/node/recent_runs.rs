use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use uuid::Uuid;

use crate::{
    backend::report::{MessageChain, MessageRun, RunOutcome},
    base::sync::Mutex,
    message::MessageKind,
    runtime::{context::Context, dispatch::HandlerEndpoint},
};

/// The runs that a node remembers.
const RUNS_MAX: usize = 4096;
/// The failed runs that a node remembers beyond those.
const FAILED_MAX: usize = 1024;
/// The most runs in one answer.
const ANSWER_MAX: usize = 256;

/// A run as a node remembers it.
struct RecentRun {
    id: Uuid,
    causation: Option<Uuid>,
    correlation: Uuid,
    /// The place of the handler among those of the node.
    handler: usize,
    kind: MessageKind,
    attempt: u32,
    stored_unix_us: Option<u64>,
    began_unix_us: u64,
    took_us: u64,
    outcome: RunOutcome,
}

/// The last runs of a node's handlers, and those that failed for longer.
#[derive(Default)]
pub(crate) struct RecentRuns(Mutex<RunLists>);

#[derive(Default)]
struct RunLists {
    all: VecDeque<RecentRun>,
    /// Failed runs that were pushed out of the others.
    failed: VecDeque<RecentRun>,
}

impl RunLists {
    fn push(&mut self, run: RecentRun) {
        if self.all.len() == RUNS_MAX
            && let Some(oldest) = self.all.pop_front()
            && oldest.outcome == RunOutcome::Failed
        {
            if self.failed.len() == FAILED_MAX {
                self.failed.pop_front();
            }
            self.failed.push_back(oldest);
        }
        self.all.push_back(run);
    }
}

impl RecentRuns {
    /// Remembers a run that ended just now.
    pub(crate) fn push(&self, cx: &Context, took: Duration, outcome: RunOutcome) {
        let run = RecentRun {
            id: cx.id(),
            causation: cx.causation_id(),
            correlation: cx.correlation_id(),
            handler: cx.endpoint().place,
            kind: cx.kind(),
            attempt: cx.attempt(),
            stored_unix_us: cx.stored().map(unix_us),
            began_unix_us: unix_us(SystemTime::now() - took),
            took_us: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            outcome,
        };
        self.0.lock().push(run);
    }

    /// The newest runs of a message and of all that followed from it, oldest first.
    pub(crate) fn of(&self, message: Uuid, node: &str, handlers: &[Arc<HandlerEndpoint>]) -> Vec<MessageRun> {
        let lists = self.0.lock();
        let runs = lists.failed.iter().chain(&lists.all).rev();
        let of_chain = |run: &&RecentRun| [run.id, run.correlation].contains(&message);
        let mut found: Vec<_> = runs.filter(of_chain).take(ANSWER_MAX).collect();
        found.reverse();
        let shown = found.into_iter().map(|run| run.shown(node, &handlers[run.handler]));
        shown.collect()
    }

    /// The newest chain. Queries and what a schedule began count when there is nothing else.
    pub(crate) fn latest_chain(&self, handlers: &[Arc<HandlerEndpoint>]) -> Option<MessageChain> {
        let is_scheduled = |run: &RecentRun| handlers[run.handler].info.options.schedule.is_some();
        let lists = self.0.lock();
        let newest = lists.all.iter().rev().find(|run| run.kind != MessageKind::Query && !is_scheduled(run));
        let newest = newest.or(lists.all.back())?;
        Some(MessageChain { first: newest.correlation, latest_unix_us: newest.began_unix_us })
    }
}

impl RecentRun {
    fn shown(&self, node: &str, endpoint: &HandlerEndpoint) -> MessageRun {
        MessageRun {
            id: self.id,
            causation: self.causation,
            correlation: self.correlation,
            message: endpoint.info.name.to_owned(),
            kind: self.kind,
            handler: endpoint.info.title.clone(),
            node: node.to_owned(),
            attempt: self.attempt,
            stored_unix_us: self.stored_unix_us,
            began_unix_us: self.began_unix_us,
            took_us: self.took_us,
            outcome: self.outcome,
        }
    }
}

fn unix_us(at: SystemTime) -> u64 {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(number: u128, outcome: RunOutcome) -> RecentRun {
        let id = Uuid::from_u128(number);
        RecentRun {
            id,
            causation: None,
            correlation: id,
            handler: 0,
            kind: MessageKind::Command,
            attempt: 1,
            stored_unix_us: None,
            began_unix_us: 0,
            took_us: 0,
            outcome,
        }
    }

    #[test]
    fn failed_runs_are_remembered_longer_than_others_and_not_for_ever() {
        let mut lists = RunLists::default();
        let runs = (RUNS_MAX + FAILED_MAX) as u128 * 3;
        for number in 0..runs {
            lists.push(run(number, if number % 2 == 0 { RunOutcome::Failed } else { RunOutcome::Ok }));
        }
        assert_eq!((lists.all.len(), lists.failed.len()), (RUNS_MAX, FAILED_MAX));
        let oldest = runs - (RUNS_MAX + 2 * FAILED_MAX) as u128;
        assert_eq!(lists.failed[0].id, Uuid::from_u128(oldest));
    }
}
