//! The handlers whose messages wait because of a pause or an outage.
use std::collections::BTreeMap;

use convoke_core::report::ProblemKind;
use serde::Serialize;
use tokio::time::Instant;

use super::figures::{HandlerFigures, NodeHistories};

/// The most held handlers that are sent.
const HELD_MAX: usize = 256;

/// One handler, over all nodes that respond.
#[derive(Debug, Default, Serialize)]
pub(super) struct HeldHandler {
    pub(super) handler: String,
    pub(super) paused_since: Option<String>,
    /// The start of its earliest outage on any node.
    pub(super) failing_since: Option<String>,
    pub(super) is_expiring: bool,
    /// Its backlog. `None`: unknown.
    pub(super) waiting: Option<u64>,
    /// The number of nodes that have the handler.
    nodes: usize,
    /// The number of those that have applied its pause.
    paused_nodes: usize,
}

impl HeldHandler {
    pub(super) fn all(nodes: &NodeHistories, handlers: &[HandlerFigures], now: Instant) -> Vec<Self> {
        let reports = || nodes.values().filter(|node| !node.is_silent(now)).map(|node| &node.report);
        let mut held = BTreeMap::<&str, Self>::new();
        for report in reports() {
            for problem in &report.problems {
                match problem.kind() {
                    ProblemKind::Pause { handler, since } => {
                        let one = held.entry(handler).or_default();
                        one.paused_since = Some(since.to_owned());
                        one.paused_nodes +=
                            usize::from(report.handlers.iter().any(|own| own.handler == handler));
                    }
                    ProblemKind::Outage { handler, since } => {
                        let known = &mut held.entry(handler).or_default().failing_since;
                        *known = Some(known.as_deref().map_or(since, |known| known.min(since)).to_owned());
                    }
                    ProblemKind::ExpiringBacklog(handler) => {
                        held.entry(handler).or_default().is_expiring = true
                    }
                    _ => {}
                }
            }
        }
        let complete = |(name, one): (&str, Self)| Self {
            handler: name.to_owned(),
            waiting: (handlers.iter().filter(|one| one.handler == name).filter_map(|one| one.backlog))
                .reduce(u64::saturating_add),
            nodes: reports().filter(|report| report.handlers.iter().any(|own| own.handler == name)).count(),
            ..one
        };
        held.into_iter().take(HELD_MAX).map(complete).collect()
    }
}
