use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use convoke_core::report::{Backlog, Backlogs, DurationCounts};
use serde::Serialize;

use super::{
    history::{HandlerCounts, NodeHistory},
    letter_summary::DeadLetterGroup,
};

/// A handler whose oldest message is older than this is listed with those in trouble, however idle it looks.
const BEHIND_AFTER: Duration = Duration::from_secs(60);

/// The nodes of a service, by their ids.
pub(super) type NodeHistories = BTreeMap<String, NodeHistory>;

/// The service in the last minute.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct ServiceFigures {
    pub(super) nodes: usize,
    /// Messages per second.
    pub(super) rate: f64,
    /// Messages per second since the update before: the newest point of the chart.
    pub(super) rate_now: f64,
    /// The time from sent to handled that 99 of 100 did not exceed. `None`: nothing was handled.
    pub(super) p99_ms: Option<f64>,
    /// Messages that wait to be handled. `None`: the broker does not say.
    pub(super) waiting: Option<u64>,
    /// The age of the oldest message in the outbox. `None`: there is no outbox.
    pub(super) outbox_ms: Option<u64>,
}

/// One handler on all nodes, in the last minute.
#[derive(Debug, Clone, Serialize)]
pub(super) struct HandlerFigures {
    pub(super) handler: String,
    pub(super) message: String,
    pub(super) rate: f64,
    pub(super) rate_now: f64,
    pub(super) p99_ms: Option<f64>,
    /// The number of runs that failed.
    pub(super) failed: u64,
    /// The number of its dead letters, however old they are.
    pub(super) dead: u64,
    /// The stored messages that it has not finished, on the slowest node. `None`: unknown, or it has no backlog.
    pub(super) backlog: Option<u64>,
    /// The age of the oldest of them. `None`: there is none.
    pub(super) oldest_ms: Option<u128>,
}

#[derive(Default)]
struct HandlerSum {
    rate: f64,
    rate_now: f64,
    counts: HandlerCounts,
    backlog: Option<Backlog>,
}

impl ServiceFigures {
    /// Sums the nodes' reports, in total and by handler. Handlers in trouble come first, then the busiest. Internal
    /// handlers are listed only if they are in trouble.
    pub(super) fn of(
        nodes: &NodeHistories,
        backlog: Option<u64>,
        backlogs: Option<&Backlogs>,
        letters: &[DeadLetterGroup],
    ) -> (Self, Vec<HandlerFigures>) {
        let mut sums: HashMap<(&str, &str), HandlerSum> = HashMap::new();
        let mut queued = 0u64;
        let all = nodes.iter().flat_map(|(id, node)| node.handlers().map(move |handler| (id, handler)));
        for (node, (handler, recent)) in all {
            let sum = sums.entry((&handler.handler, &handler.message)).or_default();
            if let Some(here) = backlogs.and_then(|backlogs| backlogs.of(handler, node)) {
                sum.backlog = Some(here.slowest(sum.backlog.unwrap_or_default()));
            }
            sum.rate += recent.rate;
            sum.rate_now += recent.rate_now;
            sum.counts.failed = sum.counts.failed.saturating_add(recent.counts.failed);
            sum.counts.latencies.merge(&recent.counts.latencies);
            queued = queued.saturating_add(handler.queued);
        }
        let mut times = DurationCounts::default();
        sums.values().for_each(|sum| times.merge(&sum.counts.latencies));
        let figures = Self {
            nodes: nodes.len(),
            rate: rounded(sums.values().map(|sum| sum.rate).sum()),
            rate_now: rounded(sums.values().map(|sum| sum.rate_now).sum()),
            p99_ms: p99_ms(&times),
            waiting: backlog.map(|backlog| backlog.saturating_add(queued)),
            outbox_ms: nodes.values().filter_map(|node| node.report.outbox_behind_ms).max(),
        };
        let mut handlers: Vec<_> = sums
            .into_iter()
            .map(|((handler, message), sum)| sum.figures(handler, message, letters))
            .filter(|one| one.is_in_trouble() || !is_internal(&one.handler, &one.message))
            .collect();
        handlers.sort_by(|a, b| {
            let place = |one: &HandlerFigures| (one.dead, one.failed, one.is_behind());
            let busier = b.rate.total_cmp(&a.rate);
            place(b).cmp(&place(a)).then(busier).then_with(|| a.handler.cmp(&b.handler))
        });
        (figures, handlers)
    }
}

impl HandlerSum {
    fn figures(self, handler: &str, message: &str, letters: &[DeadLetterGroup]) -> HandlerFigures {
        let own = letters.iter().filter(|group| group.handler == handler && group.message == message);
        HandlerFigures {
            handler: handler.to_owned(),
            message: message.to_owned(),
            rate: rounded(self.rate),
            rate_now: rounded(self.rate_now),
            p99_ms: p99_ms(&self.counts.latencies),
            failed: self.counts.failed,
            dead: own.map(|group| group.count).sum(),
            backlog: self.backlog.map(|backlog| backlog.messages),
            oldest_ms: self
                .backlog
                .filter(|backlog| backlog.messages > 0)
                .map(|backlog| backlog.oldest.as_millis()),
        }
    }
}

impl HandlerFigures {
    pub(super) fn is_in_trouble(&self) -> bool {
        self.failed > 0 || self.dead > 0 || self.is_behind()
    }

    fn is_behind(&self) -> bool {
        self.oldest_ms.is_some_and(|oldest| oldest > BEHIND_AFTER.as_millis())
    }
}

/// Returns whether this is one of the handlers that `App::awaits` registers. Node reports do not mark them, so they are
/// recognized by name: their titles end in a wire name, where an application's end in a method name.
pub(super) fn is_internal(handler: &str, message: &str) -> bool {
    match handler.split_once("::") {
        Some(("Waits", event)) => event == message,
        Some(("WaitsOver", _)) => message.starts_with("convoke."),
        _ => false,
    }
}

fn p99_ms(times: &DurationCounts) -> Option<f64> {
    times.percentile(0.99).map(|time| rounded(time.as_secs_f64() * 1000.0))
}

/// Rounds to two decimals: more of them would only make each update longer.
pub(super) fn rounded(number: f64) -> f64 {
    (number * 100.0).round() / 100.0
}
