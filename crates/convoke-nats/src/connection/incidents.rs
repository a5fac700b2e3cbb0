//! Incidents that the client handled. They are counted, and the node's health shows the latest of each kind.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use convoke_core::backend::{RecentProblems, Shown};

/// How long health shows an incident.
const SHOWN_FOR: Duration = Duration::from_secs(60);
const KINDS: usize = 7;

/// Counts of incidents since the transport was created, for a metrics exporter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Messages that the client dropped because they were not read fast enough. Under heavy load this may
    /// undercount.
    pub messages_dropped: u64,
    /// Messages that were rejected because a stream, account or server was full.
    pub no_room: u64,
    /// Pull requests that the server rejected because of a limit.
    pub pulls_refused: u64,
    /// Times that this process was paused or its runtime was blocked.
    pub stalls: u64,
    /// Requests that were rejected because they expired in a buffer during such a stall.
    pub stale_requests: u64,
    /// Times that this node left a queue group because its handlers were stuck.
    pub stuck: u64,
    /// Requests that were rejected because their reply subject was not an inbox.
    pub foreign_replies: u64,
}

impl Counters {
    /// Each count with the name of its field.
    pub(crate) fn by_kind(&self) -> [(&'static str, u64); KINDS] {
        [
            ("messages_dropped", self.messages_dropped),
            ("no_room", self.no_room),
            ("pulls_refused", self.pulls_refused),
            ("stalls", self.stalls),
            ("stale_requests", self.stale_requests),
            ("stuck", self.stuck),
            ("foreign_replies", self.foreign_replies),
        ]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IncidentKind {
    Dropped,
    NoRoom,
    PullRefused,
    Stall,
    StaleRequest,
    Stuck,
    ForeignReply,
}

#[derive(Debug, Default)]
pub(crate) struct RecentIncidents {
    counts: [AtomicU64; KINDS],
    recent: RecentProblems<IncidentKind, String>,
}

impl RecentIncidents {
    pub(crate) fn count(&self, trouble: IncidentKind) {
        self.counts[trouble as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an incident and shows it in health. The sentence says what happened and what to do.
    pub(crate) fn tell(&self, trouble: IncidentKind, sentence: impl Into<String>) {
        self.count(trouble);
        self.recent.report(trouble, sentence.into(), Shown::For(SHOWN_FOR));
    }

    /// The incidents that health shows now.
    pub(crate) fn lately(&self) -> Vec<String> {
        self.recent.shown(|_, sentence| sentence.clone())
    }

    pub(crate) fn counters(&self) -> Counters {
        let count = |trouble: IncidentKind| self.counts[trouble as usize].load(Ordering::Relaxed);
        Counters {
            messages_dropped: count(IncidentKind::Dropped),
            no_room: count(IncidentKind::NoRoom),
            pulls_refused: count(IncidentKind::PullRefused),
            stalls: count(IncidentKind::Stall),
            stale_requests: count(IncidentKind::StaleRequest),
            stuck: count(IncidentKind::Stuck),
            foreign_replies: count(IncidentKind::ForeignReply),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_incident_is_shown_for_a_minute_and_stays_counted() {
        let troubles = RecentIncidents::default();
        troubles.tell(IncidentKind::NoRoom, "the stream is full");
        troubles.tell(IncidentKind::NoRoom, "the stream is still full");
        assert_eq!(troubles.lately(), ["the stream is still full"]);
        tokio::time::advance(SHOWN_FOR).await;
        assert_eq!(troubles.lately(), Vec::<String>::new());
        assert_eq!(troubles.counters(), Counters { no_room: 2, ..Counters::default() });
    }
}
