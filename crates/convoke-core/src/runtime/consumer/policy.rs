//! How the kinds of subscription differ in ordering and in what follows a failure.
use std::{fmt::Display, time::Duration};

use super::work::ArrivedMessage;
use crate::runtime::{dispatch::EndpointServer, node::EventFate};

/// The rules for the messages of one subscription.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    pub(super) ordering: KeyRule,
    pub(super) on_give_up: GiveUp,
    /// True if a dead letter shows in the node's health. Jobs do not, because their senders can make them fail.
    pub(super) reports_health: bool,
    /// True for enqueued commands. Each has a job state, and the broker deletes it when it is acknowledged.
    pub(super) is_job: bool,
    /// True if the claims of a job count its crashes, because its queue counts no deliveries.
    pub(super) counts_job_crashes: bool,
    /// How long a claim must last, if messages wait in the database's table.
    pub(super) table_retention: Option<Duration>,
}

/// Decides which messages are handled one after another.
#[derive(Clone, Copy)]
pub(super) enum KeyRule {
    /// Messages with the same key, whatever their types.
    Key,
    /// Messages with the same key and type, so that a failing type does not hold up another.
    KeyAndType,
    /// All messages.
    Stream,
}

/// What happens to a message that is unreadable, or whose retries are exhausted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GiveUp {
    DeadLetter,
    /// It is logged and skipped. A view reads its stream at every start, and would dead-letter it each time.
    Skip,
}

impl Policy {
    /// For a node's own handlers, and for groups.
    pub(super) const EVENTS: Self = Self {
        ordering: KeyRule::Key,
        on_give_up: GiveUp::DeadLetter,
        reports_health: true,
        is_job: false,
        counts_job_crashes: false,
        table_retention: None,
    };
    pub(super) const VIEWS: Self =
        Self { ordering: KeyRule::Stream, on_give_up: GiveUp::Skip, ..Self::EVENTS };
    pub(super) const JOBS: Self =
        Self { ordering: KeyRule::KeyAndType, reports_health: false, is_job: true, ..Self::EVENTS };

    /// The fate that health shows for a message that is not tried again.
    pub(super) fn final_fate(self) -> EventFate {
        match self.on_give_up {
            GiveUp::DeadLetter => EventFate::DeadLettered,
            GiveUp::Skip => EventFate::Missing,
        }
    }

    /// Shows a handler's failure in the node's health, if this subscription reports failures.
    pub(super) fn report(self, by: &EndpointServer, on: &ArrivedMessage, fate: EventFate, why: &dyn Display) {
        if fate == EventFate::Missing {
            by.node.view_gaps.note_skipped();
        }
        if self.reports_health {
            by.node.failing.failed(&by.endpoint.info.title, &on.shown(), fate, &why.to_string());
        }
    }
}
