//! Reports gaps in the event stream: in the log, in health and as a metric.
use std::{sync::Arc, time::Duration};

use tracing::error;

use crate::{
    backend::transport::{StreamGap, Subscription},
    base::recent_problems::Shown,
    runtime::{
        metrics,
        problems::{NodeProblems, ProblemCode, Subject},
    },
};

/// How long health shows a gap.
const SHOWN_FOR: Duration = Duration::from_hours(1);
/// Reports within this time are one gap. Each of a group's consumers finds it separately.
const MERGED_WITHIN: Duration = Duration::from_secs(10);

const EXPIRED: &str = "expired";
const REWOUND: &str = "rewound";
const NOT_KEPT: &str = "not_kept";
const CHECKPOINT_BEHIND: &str = "checkpoint_behind";

/// Shows the latest gap of each subscription and kind.
#[derive(Debug)]
pub(crate) struct StreamGaps(pub(crate) Arc<NodeProblems>);

impl StreamGaps {
    /// Exports the subscription's counters as 0, so that an alert sees the first gap.
    pub(crate) fn register(node: &str, subscription: &Subscription) {
        for kind in [EXPIRED, REWOUND, CHECKPOINT_BEHIND] {
            metrics::count_event_gaps(node, &label(subscription), kind, 0);
        }
    }

    pub(crate) fn report(&self, node: &str, subscription: &Subscription, gap: StreamGap) {
        self.record(node, label(subscription), describe(gap, subscription));
    }

    /// Reports that the history went on without some events. `keeper` names the projection that writes it.
    pub(crate) fn report_lost(&self, node: &str, keeper: &str, problem: &str) {
        self.record(node, keeper.to_owned(), (NOT_KEPT, format!("the history is incomplete: {problem}")));
    }

    /// Exports a keeper's counter as 0.
    pub(crate) fn register_keeper(node: &str, keeper: &str) {
        metrics::count_event_gaps(node, keeper, NOT_KEPT, 0);
    }

    fn record(&self, node: &str, subscription: String, (kind, problem): (&'static str, String)) {
        let subject = Subject::Gap { subscription: subscription.clone(), kind };
        let gap = (ProblemCode::EventGap, format!("{subscription}: {problem}"));
        if self.0.report_unless(subject, gap, Shown::For(SHOWN_FOR), |_, age| age < MERGED_WITHIN) {
            error!(node, subscription, kind, problem, "found a gap in the event stream");
            metrics::count_event_gaps(node, &subscription, kind, 1);
        }
    }
}

fn label(subscription: &Subscription) -> String {
    match subscription {
        Subscription::Node => "node handlers".to_owned(),
        Subscription::Group(group) => format!("group {group}"),
        Subscription::View => "views".to_owned(),
        Subscription::Jobs => "jobs".to_owned(),
    }
}

fn describe(gap: StreamGap, subscription: &Subscription) -> (&'static str, String) {
    match gap {
        StreamGap::Expired { first, last } => (
            EXPIRED,
            format!(
                "the stream dropped events {first} to {last} before they were read, so any that had a handler here are lost; \
                 raise `events.max_age` or `events.stream_bytes_max`"
            ),
        ),
        StreamGap::Rewound { from } => (
            REWOUND,
            format!(
                "the stream lost its events from {from} on, because it was restored, recreated or lost power; \
                 reading continues at {from}"
            ),
        ),
        // Each of a group's consumers goes back to its own position.
        StreamGap::CheckpointBehind { .. } if matches!(subscription, Subscription::Group(_)) => (
            CHECKPOINT_BEHIND,
            "the store was restored or lost writes, so the events that it no longer records are handled again; \
             if its last work is older than `retention`, the last 2 s of that work can be done twice".to_owned(),
        ),
        StreamGap::CheckpointBehind { from } => (
            CHECKPOINT_BEHIND,
            format!("the store lost the checkpoint's progress, so events from {from} on are handled again"),
        ),
    }
}
